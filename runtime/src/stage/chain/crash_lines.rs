//! Logs the lines of a crash only once. A batch that crashes a plugin is tried again, as a whole and in parts, and a
//! sink's plugin runs again. Each attempt writes the same lines.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::batch::InputBatch;
use crate::plugin::{LogLevel, PluginLog};

/// The number of lines before a crash that are taken for its message. A panic has a few.
const LINES_MAX: usize = 8;

/// A filter in front of a plugin's log.
pub(crate) struct CrashLines {
    log: Arc<dyn PluginLog>,
    attempts: Mutex<Attempts>,
}

/// The attempts at one batch, or the runs of a sink or source since it last made progress.
#[derive(Default)]
struct Attempts {
    batch: Option<BatchId>,
    /// The last lines of the current attempt.
    written: VecDeque<String>,
    /// The lines before earlier crashes.
    known: Vec<String>,
    /// Lines of earlier crashes that the current attempt has not repeated yet.
    expected: Vec<String>,
}

/// Identifies a batch. Each part of the batch has the same identifier.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BatchId {
    topic: Arc<str>,
    partition: i32,
    base_offset: i64,
    /// A batch that a producer sends has no offset yet, so its timestamp identifies it.
    base_timestamp: i64,
}

impl CrashLines {
    pub(crate) fn new(log: Arc<dyn PluginLog>) -> Self {
        Self { log, attempts: Mutex::default() }
    }

    /// Begins an attempt: the plugin is called with this batch.
    pub(in crate::stage) fn begin(&self, input: &InputBatch) {
        let InputBatch { topic, partition, base_offset, base_timestamp, .. } = input;
        let (topic, partition) = (Arc::clone(topic), *partition);
        let batch = BatchId { topic, partition, base_offset: *base_offset, base_timestamp: *base_timestamp };
        let mut attempts = self.attempts.lock();
        if attempts.batch.as_ref() != Some(&batch) {
            *attempts = Attempts { batch: Some(batch), ..Attempts::default() };
        }
        attempts.begin();
    }

    /// Begins another run of a sink or source.
    pub(crate) fn begin_run(&self) {
        self.attempts.lock().begin();
    }

    pub(crate) fn crashed(&self) {
        let mut attempts = self.attempts.lock();
        let Attempts { written, known, .. } = &mut *attempts;
        written.retain(|line| !known.contains(line));
        known.extend(written.drain(..));
    }

    /// Forgets the lines of earlier crashes, because they do not concern the next lines.
    pub(crate) fn forget(&self) {
        *self.attempts.lock() = Attempts::default();
    }
}

impl Attempts {
    fn begin(&mut self) {
        self.written.clear();
        self.expected.clone_from(&self.known);
    }

    /// Notes a line. Returns true if an earlier crash has logged it already.
    fn take(&mut self, line: &str) -> bool {
        if self.written.len() == LINES_MAX {
            self.written.pop_front();
        }
        self.written.push_back(line.to_owned());
        let place = self.expected.iter().position(|expected| expected == line);
        place.map(|place| self.expected.swap_remove(place)).is_some()
    }
}

impl PluginLog for CrashLines {
    fn line(&self, level: LogLevel, line: &str) {
        // Standard error is logged at this level.
        if level < LogLevel::Warn || !self.attempts.lock().take(line) {
            self.log.line(level, line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::tests::sample;

    #[derive(Default)]
    struct Lines(Mutex<Vec<String>>);

    impl PluginLog for Lines {
        fn line(&self, _: LogLevel, line: &str) {
            self.0.lock().push(line.to_owned());
        }
    }

    /// Symptom: the log showed one panic four times. Cause: a batch is tried several times. Fix: the lines of a crash
    /// are logged once for each batch.
    #[test]
    fn a_crash_is_logged_once_for_all_attempts_at_a_batch() {
        let lines = Arc::new(Lines::default());
        let log = CrashLines::new(Arc::clone(&lines) as Arc<dyn PluginLog>);
        let batch = sample(5);
        let next = InputBatch { base_offset: 1000, ..sample(5) };
        for (input, crashes) in
            [(&batch, true), (&batch.slice(0..2), true), (&batch.slice(2..5), true), (&next, false)]
        {
            log.begin(input);
            log.line(LogLevel::Info, "begins");
            log.line(LogLevel::Warn, "boom");
            if crashes {
                log.crashed();
            }
        }
        log.line(LogLevel::Warn, "boom");
        let expected = ["begins", "boom", "begins", "begins", "begins", "boom", "boom"];
        assert_eq!(*lines.0.lock(), expected, "what is written without a crash is written");
    }

    #[test]
    fn lines_that_a_plugin_repeats_without_a_crash_are_logged() {
        let lines = Arc::new(Lines::default());
        let log = CrashLines::new(Arc::clone(&lines) as Arc<dyn PluginLog>);
        for _ in 0..3 {
            log.begin_run();
            log.line(LogLevel::Warn, "boom");
            log.crashed();
        }
        log.begin_run();
        (0..3).for_each(|_| log.line(LogLevel::Warn, "boom"));
        assert_eq!(*lines.0.lock(), ["boom"; 3], "the first crash, and two that are no crash");
    }
}
