//! The host's side of a source: sending, waiting, and the position.

use std::time::Duration;

use super::{Outgoing, host};
use crate::Result;

/// A producer with a saved position. The host passes the only one to the function with `#[source]`.
#[derive(Debug)]
pub struct Source(pub(crate) ());

impl Source {
    #[doc(hidden)]
    #[must_use]
    pub const fn __new() -> Self {
        Self(())
    }

    /// Queues a message for the pipeline's `to:`. It is written with the next `save_position` or `flush`, and before
    /// `sleep` waits.
    pub fn send(&mut self, message: Outgoing) -> Result<()> {
        host::send(message)
    }

    /// Writes the queued messages.
    pub fn flush(&mut self) -> Result<()> {
        host::flush()
    }

    /// Returns the last saved position, also after a restart. Returns `None` if there is none.
    pub fn load_position(&mut self) -> Result<Option<Vec<u8>>> {
        host::load_position()
    }

    /// Writes the sent messages, and after them the position, in one commit. After a crash, the plugin gets this
    /// position or a later one, and sends the later messages again.
    ///
    /// Save one before `output_bytes_max` are queued. Beyond that, a source that is interrupted stops, to repeat nothing.
    pub fn save_position(&mut self, position: impl AsRef<[u8]>) -> Result<()> {
        host::save_position(position.as_ref())
    }

    /// Says that all data that existed at the start is sent, and its position saved. Call it whenever that holds, and
    /// describe the source with [`catches_up`](crate::description::Description::catches_up).
    pub fn caught_up(&mut self) -> Result<()> {
        crate::metrics::gauge(crate::description::CAUGHT_UP_GAUGE, 1.0)
    }

    /// Waits for `time`.
    pub fn sleep(&mut self, time: Duration) -> Result<()> {
        host::sleep(time)
    }
}
