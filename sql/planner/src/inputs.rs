//! Finds the topics of a query, before their columns are known.

use millstream_sql_scalar::{Place, folded};
use sqlparser::ast::{self, Expr, JoinConstraint, JoinOperator, SetExpr, TableFactor};

use crate::syntax::{Result, as_of, input_name, object_name, plain_arguments, with_query};

/// Returns each input once, with its first place.
pub fn inputs(text: &str) -> Result<Vec<(String, Place)>> {
    with_query(text, |query| {
        let mut search = Search::default();
        search.query(query);
        Ok(search.found)
    })
}

#[derive(Default)]
struct Search {
    found: Vec<(String, Place)>,
    /// The names that WITH has defined.
    defined: Vec<String>,
}

impl Search {
    fn add(&mut self, input: (String, Place)) {
        if !self.defined.contains(&input.0) && self.found.iter().all(|known| known.0 != input.0) {
            self.found.push(input);
        }
    }

    fn query(&mut self, query: &ast::Query) {
        let before = self.defined.len();
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            let name = folded(&cte.alias.name);
            self.defined.extend(query.with.iter().filter(|with| with.recursive).map(|_| name.clone()));
            self.query(&cte.query);
            self.defined.push(name);
        }
        self.body(&query.body);
        self.defined.truncate(before);
    }

    fn body(&mut self, body: &SetExpr) {
        match body {
            SetExpr::Query(query) => self.query(query),
            SetExpr::SetOperation { left, right, .. } => {
                [left, right].into_iter().for_each(|side| self.body(side))
            }
            SetExpr::Select(select) => {
                select.from.iter().for_each(|joined| self.joined(joined));
                select.selection.iter().chain(&select.having).for_each(|expr| self.expr(expr));
                for item in &select.projection {
                    if let ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } =
                        item
                    {
                        self.expr(expr);
                    }
                }
            }
            _ => {}
        }
    }

    fn joined(&mut self, joined: &ast::TableWithJoins) {
        self.factor(&joined.relation);
        for join in &joined.joins {
            self.factor(&join.relation);
            if let JoinOperator::Join(JoinConstraint::On(on)) | JoinOperator::Inner(JoinConstraint::On(on)) =
                &join.join_operator
            {
                self.expr(on);
            }
        }
    }

    fn factor(&mut self, factor: &TableFactor) {
        match factor {
            TableFactor::Table { name, args: Some(arguments), .. } if as_of(arguments).is_none() => {
                let is_window = ["tumble", "hop", "session"].contains(&&*object_name(name).0);
                for first in plain_arguments(&arguments.args).into_iter().flatten().take(is_window.into()) {
                    match input_name(first) {
                        Some(input) => self.add(input),
                        None => self.expr(first),
                    }
                }
            }
            TableFactor::Table { name, .. } => self.add(object_name(name)),
            TableFactor::Derived { subquery, .. } => self.query(subquery),
            TableFactor::NestedJoin { table_with_joins, .. } => self.joined(table_with_joins),
            _ => {}
        }
    }

    /// A subquery in any other place is refused when its topic is bound.
    fn expr(&mut self, expr: &Expr) {
        let inner: Vec<&Expr> = match expr {
            Expr::Subquery(subquery) | Expr::Exists { subquery, .. } => return self.query(subquery),
            Expr::In { expr, target: ast::InTarget::Subquery(subquery), .. } => {
                self.query(subquery);
                vec![expr]
            }
            Expr::In { expr, target: ast::InTarget::List(list), .. } => {
                list.iter().chain([&**expr]).collect()
            }
            Expr::BinaryOp { left, right, .. }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => {
                vec![left, right]
            }
            Expr::Between { expr, low, high, .. } => vec![expr, low, high],
            Expr::Like { expr, pattern, .. } | Expr::ILike { expr, pattern, .. } => vec![expr, pattern],
            Expr::Nested(expr)
            | Expr::UnaryOp { expr, .. }
            | Expr::Cast { expr, .. }
            | Expr::Extract { expr, .. }
            | Expr::Ceil { expr, .. }
            | Expr::Floor { expr, .. }
            | Expr::IsNull(expr)
            | Expr::IsNotNull(expr)
            | Expr::IsTrue(expr)
            | Expr::IsNotTrue(expr)
            | Expr::IsFalse(expr)
            | Expr::IsNotFalse(expr)
            | Expr::IsUnknown(expr)
            | Expr::IsNotUnknown(expr) => vec![expr],
            Expr::Case { operand, conditions, else_result, .. } => {
                let branches = conditions.iter().flat_map(|branch| [&branch.condition, &branch.result]);
                branches.chain(operand.as_deref()).chain(else_result.as_deref()).collect()
            }
            Expr::Function(call) => match &call.args {
                ast::FunctionArguments::List(list) => {
                    plain_arguments(&list.args).into_iter().flatten().chain(call.filter.as_deref()).collect()
                }
                _ => return,
            },
            _ => return,
        };
        inner.into_iter().for_each(|expr| self.expr(expr));
    }
}
