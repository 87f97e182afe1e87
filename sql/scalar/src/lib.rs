//! Finds the types and functions of SQL expressions by PostgreSQL's rules, and folds constants.
//!
//! [`bind`] turns syntax into an expression that can be evaluated. Syntax that it can't answer exactly is an error.
//!
//! Only this crate and the planner name sqlparser.

mod binder;
mod calls;
mod data_types;
mod error;
mod names;
mod overloads;
mod precedence;
mod session;

pub use binder::{Scope, bind};
pub use data_types::type_of;
pub use error::{Place, SqlError, did_you_mean, place_of};
pub use names::{column_name, folded};
pub use session::{Session, Typed};
