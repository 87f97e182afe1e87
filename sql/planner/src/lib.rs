//! Turns a SQL query into stages. It is pure.
//!
//! ```text
//! text ──> syntax ──> bind ──> tree ──> rewrite ──> cut ──> Query
//!                     names and types   filters, keys   a piece wherever the key changes
//! ```
//!
//! Joins stay in their written order.

mod bind;
mod catalog;
mod cut;
mod declaration;
mod inputs;
mod query;
mod rewrite;
mod syntax;
mod tree;

pub use catalog::{Catalog, Column, Columns, Input, InputKind, Lags, Options, Purpose, Signature};
pub use declaration::{parse_columns, parse_type};
pub use inputs::inputs;
pub use millstream_sql_program::wire::shown;
pub use millstream_sql_program::{ERROR_HEADER, Late, SORT_HEADER};
pub use millstream_sql_scalar::{Place, SqlError};
pub use millstream_sql_value::{Type, Value};
pub use query::{Finish, Link, Piece, PieceInput, Query};

/// Returns the pieces of a query, and warnings.
pub fn plan(text: &str, catalog: &Catalog, options: &Options) -> Result<(Query, Vec<SqlError>), SqlError> {
    syntax::with_query(text, |query| {
        let mut tree = bind::bind(query, catalog, options)?;
        tree.root = rewrite::rewrite(std::mem::take(&mut tree.root), &mut tree.ids)?;
        cut::cut(tree, catalog, options)
    })
}

#[cfg(test)]
mod tests;
