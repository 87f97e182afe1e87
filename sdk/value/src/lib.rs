//! The meaning of a field's path, of a number and of a key. The node, the SDK and the built-in plugins share it.

pub mod key;
pub mod key_field;
pub mod nesting;
pub mod scan;
pub mod search;
pub mod twins;

mod decimal;
mod envelope;
mod escapes;
mod number;
mod path;
mod ways;

pub use decimal::Decimal;
pub use envelope::table_in_envelope;
pub use escapes::unescape;
pub use number::Number;
pub use path::FieldPath;
pub use ways::Ways;
