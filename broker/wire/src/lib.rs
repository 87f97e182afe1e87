//! Kafka's protocol messages, generated from its field tables.
//!
//! `messages/*.json` list the fields of each version of a message. The build script generates a module for each
//! message, with its structs, their defaults, and the code that reads and writes every version. A new API needs only
//! its two tables (`messages/reduce.py` makes them, and `tests/golden/Golden.java` makes the bytes to compare with).
//! The rest is written by hand. [`Reader`] borrows from a received frame, and limits the memory that a frame can make
//! it allocate. [`FrameWriter`] collects a [`Frame`] without copying [`Records`].
//!
//! **Invariants**: No input causes a panic. The length of a frame limits the memory of the decoded message. Strings and
//! bytes are borrowed, so decoding allocates memory for arrays only.
//!
//! As in Kafka, bytes after a message are ignored, unknown tagged fields are skipped, and any non-zero byte is `true`,
//! because clients may depend on this. Unlike in Kafka, a negative length is an error unless it means null, and so is a
//! wrong size of a tagged field.

mod api_key;
mod chunk;
mod codec;
mod decode_error;
mod encode_error;
mod error_code;
mod frame;
mod message;
mod reader;
mod records;
mod writer;

pub use chunk::{Chunk, Opaque};
pub use codec::{
    coordinator_record_type, decode_coordinator_key, decode_request_header, decode_response_header,
    decode_versioned, decode_versioned_forward, encode_coordinator_key, encode_request, encode_response,
    encode_response_chunks, encode_versioned,
};
pub use decode_error::DecodeError;
pub use encode_error::EncodeError;
pub use error_code::ErrorCode;
pub use frame::Frame;
pub use generated::*;
pub use message::{Api, CoordinatorKey, ErrorResponse, Message, Request, Response};
pub use reader::{DECODED_BYTES_MIN, DECODED_BYTES_PER_FRAME_BYTE, Reader};
pub use records::Records;
pub use writer::{FrameWriter, SPLICE_BYTES_MIN, TaggedMark};

/// As the `log_start_offset` of a Fetch, it asks a view to fail at a rejected record. Kafka reads that field only for followers.
pub const STRICT_LOG_START: i64 = -27;

/// As the `error_message` of a successful Produce, it says that consumers will get the same records. Only the transactions of a
/// cluster's own pipelines get it.
pub const STORED_AS_SENT: &str = "stored as sent";

#[allow(
    unused_variables,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated: what makes the translation of a table uniform reads badly as a text"
)]
#[macro_use]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

#[cfg(test)]
mod tests;
