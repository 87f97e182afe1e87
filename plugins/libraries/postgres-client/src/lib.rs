//! The connection to PostgreSQL that its source and its sink share.
//!
//! All values travel as text. Each transaction has the same settings, so the text of a value does not depend on the
//! settings of the server, the database or the user.

mod connection;
mod epoch;
mod failure;
mod form;
mod login;
mod row;
mod settings;
mod wire;

pub use connection::{Connection, Data};
pub use epoch::Epoch;
pub use failure::{Failure, Kind, Result};
pub use form::{Form, Types};
pub use postgres_protocol::escape::escape_identifier as identifier;
/// Quotes a text as a constant of SQL. A statement with a zero byte is refused when it is sent.
pub use postgres_protocol::escape::escape_literal as literal;
pub use row::{Reader, Row};
pub use server_login::connection as read_settings;
pub use settings::Settings;

/// Stands for a large value that an UPDATE has not changed, and that PostgreSQL therefore does not send. The text is
/// the same as Debezium's.
pub const UNAVAILABLE: &str = "__debezium_unavailable_value";

/// The header that names the table, as `SCHEMA.TABLE`, in records whose value does not.
pub const TABLE_HEADER: &str = "postgres.table";
/// The same in an envelope. A stage that drops the envelope makes a tombstone with its headers.
pub const CHANGED_TABLE_HEADER: &str = "cdc.table";

/// The header of a record that has [`UNAVAILABLE`] because its row no longer exists. The row's delete follows.
pub const GONE_HEADER: &str = "postgres.gone";

/// The header of the records of an UPDATE that has changed the key. They have the same value in it.
pub const MOVED_HEADER: &str = "postgres.moved";

/// The header of a delete from a partitioned table. PostgreSQL also sends one for a row that moves to another partition.
pub const PARTITIONED_HEADER: &str = "postgres.partitioned";
