//! Turns a SQL query into stages. It is pure.
//!
//! ```text
//! text ──> syntax ──> bind ──> tree ──> rewrite ──> defer ──> cut ──> Query
//!                     names and types   filters, keys         a piece wherever the key changes
//! ```
//!
//! Joins stay in their written order.
//!
//! **Invariants**: it refuses each clause that it would ignore. Only one task writes each key of a result. `apply`
//! stores the pieces, so a running query is never planned again.

mod bind;
mod catalog;
mod cut;
mod declaration;
mod defer;
mod extend;
mod inputs;
mod options;
mod query;
mod rewrite;
mod syntax;
mod text_uses;
mod tree;

pub use catalog::{Catalog, Column, Columns, Input, InputKind, Lags, Purpose, Signature};
pub use declaration::{parse_columns, parse_type};
pub use inputs::inputs;
pub use millstream_sql_program::wire::shown;
pub use millstream_sql_program::{ERROR_HEADER, Late, SORT_HEADER};
pub use millstream_sql_scalar::{Place, SqlError};
pub use millstream_sql_value::{Type, Value, time_type};
pub use options::Options;
pub use query::{Finish, Link, Piece, PieceInput, Query};
pub use text_uses::converts_to_text;

/// Returns the pieces of a query, and warnings.
pub fn plan(text: &str, catalog: &Catalog, options: &Options) -> Result<(Query, Vec<SqlError>), SqlError> {
    syntax::with_query(text, |query| {
        let planned = |defers: bool, shares_totals: bool| {
            let mut tree = bind::bind(query, catalog, options, shares_totals)?;
            tree.root = rewrite::rewrite(std::mem::take(&mut tree.root), &mut tree.ids)?;
            if defers {
                defer::defer(&mut tree.root, &tree.ids, options.purpose);
            }
            cut::cut(tree, catalog, options)
        };
        let continues = |query: &Query| options.applied_states.contains(&query.state_id);
        let deferred = planned(true, true)?;
        if let Some(applied) = &options.applied
            && (options.may_extend_states
                || options.may_amend_states
                || !applied.earlier_state_ids().is_empty())
            && let Some(extended) = [true, false].into_iter().find_map(|defers| {
                let (query, warnings) = planned(defers, false).ok()?;
                Some((extend::extend(query, applied, options)?, warnings))
            })
        {
            return Ok(extended);
        }
        // Release 0.4 deferred nothing. Its plan differs only in the rows that it reports as failed, which is not worth a rebuild.
        if !options.applied_states.is_empty()
            && !continues(&deferred.0)
            && let Ok((eager, mut warnings)) = planned(false, true)
            && continues(&eager)
        {
            let message = "to keep its state, this query still computes a subquery's columns for rows that don't use them";
            let remedy = "if such a row fails, guard the column in the subquery, with CASE or nullif";
            warnings.push(SqlError::new(syntax::START, message).remedy(remedy));
            return Ok((eager, warnings));
        }
        Ok(deferred)
    })
}

#[cfg(test)]
mod tests;
