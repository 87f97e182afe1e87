//! Runs a producer or consumer plugin under plain `cargo test`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::registry::memory::Registry;
use crate::run::connector::{Check, Figure};
use crate::run::directory::DirectoryResult;
use crate::run::http::{Request, Response};
use crate::run::memory::{self, Files, Host};
use crate::run::{Message, Outgoing, Partition, Sink, Source};
use crate::{Error, Result};

/// The environment of a run. When there is nothing left to poll, or no wait is left, the plugin is stopped.
///
/// ```
/// # use std::time::Duration;
/// # use millstream_sdk::prelude::*;
/// use millstream_sdk::testing::RunTest;
/// # #[sink]
/// # fn copy(sink: &mut Sink) -> Result<()> {
/// #     loop {
/// #         for message in sink.poll(10, Duration::ZERO)? {
/// #             sink.send(Outgoing::new(message.value()))?;
/// #         }
/// #         sink.commit()?;
/// #     }
/// # }
/// let done = RunTest::new().message("in", 0, 7, "hello").sink(copy);
/// assert_eq!(done.result, Ok(()));
/// assert_eq!(done.written[0].value(), b"hello");
/// assert_eq!(done.committed("in", 0), Some(8));
/// ```
#[derive(Default)]
pub struct RunTest(Host);

/// The result of a run.
#[derive(Debug)]
pub struct RunDone {
    /// The function's result. It is `Ok` if the host stopped the plugin.
    pub result: Result<()>,
    /// The written messages, in the order in which they were sent. Messages that a sink sent after its last commit are
    /// not included.
    pub written: Vec<Outgoing>,
    /// The position that a source has saved.
    pub position: Option<Vec<u8>>,
    /// The counters.
    pub counters: BTreeMap<String, u64>,
    /// The gauges, with their last values.
    pub gauges: BTreeMap<String, f64>,
    /// The histograms: all values, in their order.
    pub histograms: BTreeMap<String, Vec<f64>>,
    /// The times for which the plugin has asked to sleep, in their order.
    pub waits: Vec<Duration>,
    /// The text and the figures of the last status that the plugin has set.
    pub status: Option<(String, Vec<Figure>)>,
    committed: BTreeMap<Partition, i64>,
    rejected: BTreeMap<(Partition, i64), String>,
}

impl RunTest {
    /// Returns an empty environment.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a message to poll.
    #[must_use]
    pub fn message(mut self, topic: &str, partition: u32, offset: i64, value: impl Into<Vec<u8>>) -> Self {
        let (topic, value) = (topic.to_owned(), Some(value.into()));
        self.0.input.push_back(Message { topic, partition, offset, value, ..Message::default() });
        self
    }

    /// Adds a header to the last message.
    #[must_use]
    pub fn header(mut self, key: &str, value: impl Into<Vec<u8>>) -> Self {
        if let Some(message) = self.0.input.back_mut() {
            message.headers.push((key.to_owned(), Some(value.into())));
        }
        self
    }

    /// Sets the position that a source has saved before.
    #[must_use]
    pub fn position(mut self, position: impl Into<Vec<u8>>) -> Self {
        self.0.position = Some(position.into());
        self
    }

    /// The same as [`position`](Self::position), under its name in a file of test cases.
    #[must_use]
    pub fn found_position(self, position: impl Into<Vec<u8>>) -> Self {
        self.position(position)
    }

    /// Adds waits that end before the plugin is stopped, beside those with [changes](Self::then).
    #[must_use]
    pub fn sleeps(mut self, count: u32) -> Self {
        self.0.sleeps_left += count;
        self
    }

    /// Grants a secret.
    #[must_use]
    pub fn secret(mut self, name: &str, secret: impl Into<Vec<u8>>) -> Self {
        self.0.secrets.insert(name.to_owned(), secret.into());
        self
    }

    /// Grants a file.
    #[must_use]
    pub fn file(mut self, name: &str, content: impl Into<Vec<u8>>) -> Self {
        self.0.files.create(name, content);
        self
    }

    /// Grants to read a real directory.
    #[must_use]
    pub fn read_directory(mut self, name: &str, path: impl Into<PathBuf>) -> Self {
        self.0.directories.insert(name.to_owned(), (path.into(), false));
        self
    }

    /// Grants to read and write a real directory.
    #[must_use]
    pub fn write_directory(mut self, name: &str, path: impl Into<PathBuf>) -> Self {
        self.0.directories.insert(name.to_owned(), (path.into(), true));
        self
    }

    /// Calls `before` with the path of each call that changes or syncs a directory. If it returns an error, the call
    /// fails with it: so a test can fill the disk, or end the plugin's writes at any step.
    #[must_use]
    pub fn before_write(mut self, before: impl FnMut(&str) -> DirectoryResult + 'static) -> Self {
        self.0.before_write = Some(Box::new(before));
        self
    }

    /// Changes the files during the plugin's first wait. Each further call changes them during the next wait.
    #[must_use]
    pub fn then(mut self, change: impl FnOnce(&mut Files) + 'static) -> Self {
        self.0.file_changes.push_back(Box::new(change));
        self.0.sleeps_left += 1;
        self
    }

    /// Answers the plugin's HTTP requests with `server`.
    #[must_use]
    pub fn http(mut self, server: impl FnMut(&Request) -> Result<Response> + 'static) -> Self {
        self.0.server = Some(Box::new(server));
        self
    }

    /// Sets the schema registry that the plugin reads.
    #[must_use]
    pub fn registry(mut self, registry: Registry) -> Self {
        self.0.registry = registry;
        self
    }

    /// Stops the plugin after this many TCP reads have found no data.
    #[must_use]
    pub fn idle_reads(mut self, count: u32) -> Self {
        self.0.idle_reads_left = Some(count);
        self
    }

    /// Gives the sink other [progress keys](Sink::progress_key), as a reset of its offsets does.
    #[must_use]
    pub fn reset(mut self) -> Self {
        self.0.resets += 1;
        self
    }

    /// Runs a plugin's check of its connection.
    pub fn check(self, check: impl FnOnce(&mut Check) -> Result<()>) -> Check {
        memory::with(self.0, || Check::run(check)).0
    }

    /// Runs a consumer plugin.
    pub fn sink(mut self, run: impl FnOnce(&mut Sink) -> Result<()>) -> RunDone {
        self.0.is_sink = true;
        self.done(|| run(&mut Sink(())), false)
    }

    /// Runs a producer plugin.
    pub fn source(self, run: impl FnOnce(&mut Source) -> Result<()>) -> RunDone {
        self.done(|| run(&mut Source(())), true)
    }

    fn done(self, run: impl FnOnce() -> Result<()>, writes_rest: bool) -> RunDone {
        let (result, mut host) = memory::with(self.0, run);
        if writes_rest {
            host.written.append(&mut host.sent);
        }
        let result = if result == Err(Error::Stopping) { Ok(()) } else { result };
        RunDone {
            result,
            written: host.written,
            position: host.position,
            counters: host.counters,
            gauges: host.gauges,
            histograms: host.histograms,
            waits: host.waits,
            status: host.status,
            committed: host.committed,
            rejected: host.rejected,
        }
    }
}

impl RunDone {
    /// Returns the reason why a sink has rejected this record, or `None` if it has not.
    pub fn rejected(&self, topic: &str, partition: u32, offset: i64) -> Option<&str> {
        let partition = Partition { topic: topic.to_owned(), partition };
        self.rejected.get(&(partition, offset)).map(String::as_str)
    }

    /// Returns the offset that a sink has committed for a partition, which is the next one to be read.
    pub fn committed(&self, topic: &str, partition: u32) -> Option<i64> {
        self.committed.get(&Partition { topic: topic.to_owned(), partition }).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picky(sink: &mut Sink) -> Result<()> {
        sink.subscribe(&["in"])?;
        loop {
            for message in sink.poll(1, Duration::ZERO)? {
                match message.text() {
                    Ok(_) => sink.send(Outgoing::new(message.value()))?,
                    Err(error) => sink.reject(&message, error.reason())?,
                }
            }
            sink.commit()?;
        }
    }

    #[test]
    fn a_rejected_record_is_committed_and_reported() {
        let test = RunTest::new().message("in", 0, 5, "a").message("in", 0, 6, b"\xff".to_vec());
        let done = test.message("other", 0, 1, "not asked for").message("in", 0, 7, "b").sink(picky);
        assert_eq!(done.result, Ok(()));
        assert_eq!(done.written.iter().map(Outgoing::value).collect::<Vec<_>>(), [b"a", b"b"]);
        assert_eq!((done.committed("in", 0), done.committed("other", 0)), (Some(8), None));
        assert!(done.rejected("in", 0, 6).is_some_and(|reason| reason.contains("UTF-8")), "{done:?}");
        assert_eq!(done.rejected("in", 0, 5), None);
    }

    #[test]
    fn a_committed_record_cannot_be_rejected() {
        let late = |sink: &mut Sink| {
            let messages = sink.poll(10, Duration::ZERO)?;
            sink.commit()?;
            sink.reject(&messages[0], "too late")
        };
        let done = RunTest::new().message("in", 0, 5, "a").sink(late);
        assert!(done.result.is_err() && done.rejected("in", 0, 5).is_none(), "{done:?}");
    }
}
