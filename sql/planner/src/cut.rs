//! Cuts a tree into pieces, wherever rows must meet by another key.
//!
//! On the way down it finds the columns that are needed, so no other one is read, computed, shuffled or stored. On the way up it
//! finds out whether rows change, which columns are unique, and which follow event time.

mod groups;
mod joins;
mod panes;
mod pieces;
mod result;
mod steps;
mod stream;

use millstream_sql_scalar::{Place, SqlError};

use self::pieces::Draft;
pub(crate) use self::pieces::hash;
use self::stream::Stream;
use crate::catalog::{Catalog, Purpose};
use crate::options::Options;
use crate::query::Query;
use crate::syntax::{Result, unsupported};
use crate::tree::{IdSet, Ids, Node, Op, Tree};

/// Only a flush lets so much event time pass.
const NEVER_MS: i64 = 1 << 50;
const PATIENCE_MS: i64 = 5000;

struct Cutter<'a> {
    catalog: &'a Catalog,
    options: &'a Options,
    ids: &'a Ids,
    place: Place,
    /// Those that are complete.
    drafts: Vec<Draft>,
    warnings: Vec<SqlError>,
}

pub(crate) fn cut(tree: Tree, catalog: &Catalog, options: &Options) -> Result<(Query, Vec<SqlError>)> {
    let warnings = tree.warnings.clone();
    let mut cutter =
        Cutter { catalog, options, ids: &tree.ids, place: tree.place, drafts: Vec::new(), warnings };
    Ok((cutter.query(&tree)?, cutter.warnings))
}

impl Cutter<'_> {
    /// Returns the rows of a node. `needed` can have columns of other nodes.
    fn stream(&mut self, node: &Node, needed: &IdSet) -> Result<Stream> {
        let inputs = &node.inputs;
        match &node.op {
            Op::Nothing => Err(unsupported(self.place, "SELECT without FROM in this place")),
            Op::Scan(scan) => self.scan(scan, needed),
            Op::Filter(_) | Op::Compute(..) => self.steps(node, needed),
            Op::Call { function, arguments, answer } => {
                self.call(&inputs[0], (*function, arguments), *answer, needed)
            }
            Op::Hop { hop, window, place } => self.hop(&inputs[0], *hop, (*window, *place), needed),
            Op::Union(columns) => self.union(inputs, columns, needed),
            Op::Sessions(sessions) => self.sessions(&inputs[0], sessions, needed),
            Op::Aggregate(aggregate) => self.aggregate(&inputs[0], aggregate, needed),
            Op::Top(top) => self.top(&inputs[0], top, needed),
            Op::Join(join) => self.join(inputs, join, needed),
        }
    }

    fn is_once(&self) -> bool {
        matches!(self.options.purpose, Purpose::Once { .. })
    }

    fn grace_ms(&self) -> i64 {
        if self.is_once() { NEVER_MS } else { self.options.grace_ms.clamp(0, NEVER_MS) }
    }

    fn patience_ms(&self) -> i64 {
        if self.is_once() { NEVER_MS } else { PATIENCE_MS }
    }
}
