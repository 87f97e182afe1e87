//! Shows dead letters in a list.

use millstream_api::dead_letters::{DeadLetter, LetterError};
use millstream_dead_letters::letters::{WantedLetters, envelope};
use millstream_pipelines::dead_letters::Error;
use millstream_runtime::limits::REASON_BYTES_MAX;
use millstream_topic_records::select::{Found, Selector, Verdict};

use crate::admin::Refused;
use crate::admin::records::shown::Shown;

/// Selects letters for a list.
pub(super) struct Listed {
    pub(super) wanted: WantedLetters,
    pub(super) shown: Shown,
}

impl Selector for Listed {
    type Item = DeadLetter;

    fn judge(&self, records: &[Found<'_>]) -> Result<Vec<Verdict>, Refused> {
        self.wanted.judge(records)
    }

    fn item(&self, found: &Found<'_>) -> (DeadLetter, usize) {
        let letter = envelope(found);
        let (record, bytes) = self.shown.record(found, letter.headers.len() + letter.unreadable);
        let (incomplete, is_done) = (letter.incomplete().map(str::to_owned), self.wanted.is_done(&letter));
        let error = letter.error.map(|error| {
            let Error { mut reason, stage, plugin, version, topic, partition, offset, .. } = error;
            reason.truncate(reason.floor_char_boundary(2 * REASON_BYTES_MAX));
            LetterError { reason, stage, plugin, version, topic, partition, offset }
        });
        (DeadLetter { record, error, incomplete, is_done }, bytes)
    }
}
