//! The records of an uncompressed section, read in place.
//!
//! A record is checked to its last byte when it is read, headers included. So nothing can fail later, when a host
//! copies its body into another batch, or a guest reads its headers.

mod body;
mod headers;
mod iter;
mod parse;

pub use body::{NewBody, RecordBody};
pub use headers::{Header, Headers};
pub use iter::{Record, RecordIter};
pub use parse::{RecordError, RecordFault};
