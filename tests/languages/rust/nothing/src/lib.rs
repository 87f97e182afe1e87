//! Acknowledges each record, and does nothing else.

use millstream_sdk::prelude::*;

#[sink]
fn nothing(sink: &mut Sink) -> Result<()> {
    sink.each(|_| Ok(()))
}
