//! Resolves the names and types of a query, and makes a tree of it. It refuses each clause that it would otherwise ignore.

mod aggregates;
mod as_of;
mod from;
mod names;
mod order;
mod query;
mod scope;
mod select;
mod subqueries;
mod windows;

use std::rc::Rc;

use millstream_sql_program::{Formula, Named, Sort};
use millstream_sql_scalar::{Place, Session, SqlError};
use sqlparser::ast;

use self::names::Item;
use crate::catalog::{Catalog, Purpose};
use crate::options::Options;
use crate::query::Finish;
use crate::syntax::{Result, START};
use crate::tree::{Id, IdSet, Ids, Node, Op, TOP_ROWS_MAX, Tree};

/// Each use of a WITH query counts, so these bound a query that doubles at each step.
const STEPS_MAX: usize = 50_000;
const STEPS_OF_QUERY: usize = 200;

struct Binder<'a> {
    catalog: &'a Catalog,
    purpose: Purpose,
    /// False if only calls with the same text share a total, which is then named by that text.
    shares_totals: bool,
    session: Session,
    ids: Ids,
    /// The WITH queries that can be used. Each can use those before it.
    defined: Vec<Rc<ast::Cte>>,
    /// The columns of all queries around the present one, for messages.
    enclosing: Vec<Item>,
    /// The primary key of each table, and all of its columns.
    tables: Vec<[IdSet; 2]>,
    /// The columns that identify each kind of session, and its end.
    sessions: Vec<(IdSet, Id)>,
    /// The ORDER BY of each subquery that chooses no rows by it.
    unlimited_orders: Vec<(Vec<Sort>, Place)>,
    steps: usize,
    warnings: Vec<SqlError>,
}

/// Rows, and the names of their columns.
#[derive(Default)]
struct Relation {
    node: Node,
    items: Vec<Item>,
    /// Joins and groups lose it.
    order: Vec<Sort>,
}

/// A query whose limit is not applied yet.
#[derive(Default)]
struct Selection {
    relation: Relation,
    offset: u64,
    limit: Option<u64>,
    /// The parts of its WHERE that use columns of the query around it.
    correlated: Vec<Formula>,
    place: Place,
}

impl Selection {
    /// True if it has an ORDER BY that chooses no rows.
    fn has_idle_order(&self, query: &ast::Query) -> bool {
        query.order_by.is_some() && self.limit.is_none() && !matches!(self.relation.node.op, Op::Top(_))
    }
}

pub(crate) fn bind(
    query: &ast::Query,
    catalog: &Catalog,
    options: &Options,
    shares_totals: bool,
) -> Result<Tree> {
    let now_ms = if let Purpose::Once { now_ms } = options.purpose { Some(now_ms) } else { None };
    let mut binder = Binder {
        catalog,
        purpose: options.purpose,
        shares_totals,
        session: Session::new(options.zone.as_deref(), now_ms)
            .map_err(|reason| SqlError::new(START, reason))?,
        ids: Ids::default(),
        defined: Vec::new(),
        enclosing: Vec::new(),
        tables: Vec::new(),
        sessions: Vec::new(),
        unlimited_orders: Vec::new(),
        steps: 0,
        warnings: Vec::new(),
    };
    let mut selection = binder.query(query, &[])?;
    let place = selection.place;
    let mut finish = Finish::default();
    let mut sort = Vec::new();
    if options.purpose != Purpose::Stage {
        sort.clone_from(&selection.relation.order);
        finish = Finish {
            is_sorted: !sort.is_empty(),
            offset: selection.offset,
            limit: selection.limit,
            ..finish
        };
        let rows = selection.limit.map(|limit| limit.saturating_add(selection.offset));
        selection.limit = rows.filter(|rows| finish.is_sorted && *rows <= TOP_ROWS_MAX);
        selection.offset = 0;
    } else if selection.has_idle_order(query) {
        binder
            .warnings
            .push(SqlError::new(place, "ORDER BY has no effect without LIMIT: a topic is not sorted"));
    }
    let Relation { node, items, .. } = binder.limited(selection)?;
    binder.warn_of_lost_orders(&node, &sort);
    let mut columns: Vec<Named> = Vec::new();
    for Item { mut name, ty, id, .. } in items {
        if columns.iter().any(|column| column.name == name) && options.purpose == Purpose::Stage {
            let error = SqlError::new(place, format!("the result has two columns with the name {name:?}"));
            return Err(error.remedy("rename one with AS"));
        }
        while columns.iter().any(|column| column.name == name) {
            name = format!("{name}_{}", columns.len() + 1);
        }
        columns.push(Named { name, ty, column: id });
    }
    Ok(Tree { root: node, ids: binder.ids, columns, sort, finish, place, warnings: binder.warnings })
}

impl Binder<'_> {
    fn count(&mut self, steps: usize, place: Place) -> Result<()> {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            return Err(SqlError::new(place, "the query is too large").remedy("split it into several stages"));
        }
        Ok(())
    }
}
