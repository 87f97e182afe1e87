//! Keeps the outputs of a call within the default limits of a plugin.

use millstream_sdk::Output;

/// The outputs that a call may have, and those that it may have in addition for each of its records and timers.
const OF_CALL: usize = 1024;
const OF_RECORD: usize = 64;
/// The bytes after which a call writes no more. Outputs also take the instance's memory.
const BYTES_MAX: usize = 4 << 20;

/// The outputs so far.
#[derive(Default)]
pub(crate) struct Room {
    of_call: usize,
    of_record: usize,
}

impl Room {
    pub(crate) fn begin_record(&mut self, out: &Output<'_>) {
        self.of_record = 0;
        if out.bytes() == 0 {
            self.of_call = 0;
        }
    }

    /// Counts an output. Returns false if it has to wait for a later call.
    pub(crate) fn take(&mut self, out: &Output<'_>) -> bool {
        let has_room = (self.of_call < OF_CALL || self.of_record < OF_RECORD) && out.bytes() < BYTES_MAX;
        self.of_call += usize::from(has_room);
        self.of_record += usize::from(has_room);
        has_room
    }
}
