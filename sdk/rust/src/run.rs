//! Producer and consumer plugins: functions that run until the host stops them.
//!
//! ```
//! use std::time::Duration;
//!
//! use millstream_sdk::prelude::*;
//!
//! #[sink]
//! fn count_errors(sink: &mut Sink) -> Result<()> {
//!     loop {
//!         for message in sink.poll(500, Duration::from_secs(1))? {
//!             if message.value().starts_with(b"ERROR") {
//!                 sink.send(Outgoing::new("seen").key(message.key().unwrap_or_default()))?;
//!             }
//!         }
//!         sink.commit()?;
//!     }
//! }
//! ```
//!
//! When the host stops the plugin, calls that wait or read more records return
//! [`Error::Stopping`](crate::Error::Stopping). `?` then ends the function, which is not a failure. Records that were
//! polled and not committed are delivered again. After an [`Error::Retry`](crate::Error::Retry), the host runs the
//! plugin again later, in a new instance. After any other error, the plugin stays stopped until the cause is fixed.

pub mod connector;
pub mod copies;
pub mod directory;
mod file;
pub mod http;
mod job;
mod outgoing;
mod sink;
mod source;
pub mod tcp;

#[cfg(not(target_family = "wasm"))]
pub(crate) mod memory;

#[cfg(target_family = "wasm")]
pub(crate) use crate::guest::run as host;
#[cfg(not(target_family = "wasm"))]
pub(crate) use memory as host;

pub use file::File;
pub use job::Job;
pub use outgoing::Outgoing;
pub use sink::{Message, Partition, SeekTo, Sink};
pub use source::Source;

/// Reads the configuration from the host. The error is for the author of the configuration.
#[doc(hidden)]
pub fn __config<C: serde::de::DeserializeOwned>(text: &str) -> Result<C, String> {
    crate::instance::config(text).map_err(|error| error.reason().to_owned())
}

/// Returns a granted secret. Transforms can call this, too. From then on the secret is in the plugin's memory. The log
/// does not show it.
pub fn secret(name: &str) -> crate::Result<Vec<u8>> {
    host::secret(name)
}

/// Returns a text that stands for a granted secret in the headers of [requests](http). The host replaces it with the
/// secret, so the plugin never has the secret itself. The text is valid as long as the instance.
pub fn secret_reference(name: &str) -> crate::Result<String> {
    host::secret_reference(name)
}

/// Reads at most `max` bytes of a granted file, from `offset` on. Returns no bytes at its end. To read a file again and
/// again, use [`File`], which stays the same file when another one takes its name.
pub fn read_file(name: &str, offset: u64, max: u32) -> crate::Result<Vec<u8>> {
    File::open(name)?.read(offset, max)
}
