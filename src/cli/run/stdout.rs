//! `builtin:stdout`: a thread that prints the records of topics, one in each line. It commits their offsets afterwards.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millstream_client::{ClientPort, PortConfig};
use millstream_record::{BatchError, RecordBatch, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::pipeline::StdioPart;
use millstream_runtime::stage::{Commit, CommittedOffset, FetchedPartition, PortError, StagePort as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::offsets::{CLIENT_ID, Kafka};
use crate::input::escapes::unescape;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::output::written;

const POLL_WAIT: Duration = Duration::from_secs(1);
/// How long a stop waits for a thread that is blocked because nobody reads its output.
const STOP_SECONDS_MAX: f64 = 2.0;

/// Keeps the lines of several sinks apart.
static WRITING: Mutex<()> = Mutex::new(());

pub(super) struct Stdout {
    pub(super) pipeline: String,
    pub(super) part: StdioPart,
    lines: Arc<AtomicU64>,
    stop: CancellationToken,
    /// None after it was joined.
    thread: Option<JoinHandle<Result<(), Failure>>>,
}

impl Stdout {
    pub(super) fn start(
        pipeline: &str,
        part: &StdioPart,
        kafka: &Kafka,
        is_shared: bool,
    ) -> Result<Self, Failure> {
        let topics = part.topics.iter().map(|(topic, _)| topic.as_str().into()).collect();
        let mut config = PortConfig::new(CLIENT_ID, &part.group, topics);
        // After a crash, the group does not wait for the member that had this id.
        config.group_instance_id = (!is_shared).then(|| CLIENT_ID.to_owned());
        // A write through `io::stdout` would hold its lock while it blocks, and so delay the end of the command.
        let file = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(Failure::Output)?);
        let key_separator = part.config.key_separator.as_deref().map(unescape);
        let lines = Arc::default();
        let printer = Printer { file, key_separator, lines: Arc::clone(&lines) };
        let stop = CancellationToken::new();
        let (port, runtime, stopped) = (kafka.open_port(config), kafka.runtime.clone(), stop.clone());
        let thread = thread::spawn(move || {
            let copied = printer.copy(&port, &runtime, &stopped);
            runtime.block_on(port.close());
            copied
        });
        Ok(Self { pipeline: pipeline.to_owned(), part: part.clone(), lines, stop, thread: Some(thread) })
    }

    /// Returns the number of lines that were printed.
    pub(super) fn lines(&self) -> u64 {
        self.lines.load(Ordering::Relaxed)
    }

    /// Returns the failure with which the thread has ended, once.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) else { return Ok(()) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Lets the thread print and commit what it has fetched, and waits for its end.
    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        self.stop.cancel();
        let waited = Stopwatch::start();
        while self.thread.is_some() && waited.seconds() < STOP_SECONDS_MAX {
            thread::sleep(Duration::from_millis(1));
            self.check()?;
        }
        Ok(())
    }
}

struct Printer {
    file: File,
    key_separator: Option<String>,
    lines: Arc<AtomicU64>,
}

impl Printer {
    fn copy(&self, port: &ClientPort, runtime: &Handle, stop: &CancellationToken) -> Result<(), Failure> {
        while let Some(polled) = runtime.block_on(stop.run_until_cancelled(port.poll(POLL_WAIT))) {
            let fetched = polled.map_err(unreadable)?.fetched;
            let offsets = fetched.iter().map(|fetched| self.print(fetched)).collect::<Result<Vec<_>, _>>()?;
            if offsets.is_empty() {
                continue;
            }
            match runtime.block_on(port.commit(Commit { offsets, ..Commit::default() })) {
                // The group has rebalanced, and the next owner prints these records again.
                Ok(()) | Err(PortError::Fenced(_)) => {}
                Err(error) => return Err(unreadable(error)),
            }
        }
        Ok(())
    }

    /// Prints the records, and returns the offset after them.
    fn print(&self, fetched: &FetchedPartition) -> Result<CommittedOffset, Failure> {
        let mut next_offset = fetched.position;
        for batch in RecordBatch::batches(&fetched.batches) {
            let batch = match batch {
                // The next fetch begins with this batch.
                Err(BatchError::Incomplete { .. }) => break,
                other => other.map_err(unreadable)?,
            };
            if !batch.is_control() {
                self.print_batch(&batch, next_offset)?;
            }
            next_offset = next_offset.max(batch.next_offset());
        }
        let (topic, partition) = (Arc::clone(&fetched.topic), fetched.partition);
        Ok(CommittedOffset { topic, partition, next_offset, metadata: "".into() })
    }

    fn print_batch(&self, batch: &RecordBatch<'_>, from: i64) -> Result<(), Failure> {
        let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(unreadable)?;
        let mut text = Vec::with_capacity(section.len());
        let mut lines = 0;
        for record in RecordIter::new(&section) {
            let record = record.map_err(unreadable)?;
            if batch.offset_of(&record) < from {
                continue;
            }
            if let Some(separator) = &self.key_separator {
                text.extend_from_slice(record.key.unwrap_or_default());
                text.extend_from_slice(separator.as_bytes());
            }
            text.extend_from_slice(record.value.unwrap_or_default());
            text.push(b'\n');
            lines += 1;
        }
        let _writing = WRITING.lock();
        written((&self.file).write_all(&text))?;
        self.lines.fetch_add(lines, Ordering::Relaxed);
        Ok(())
    }
}

fn unreadable(reason: impl ToString) -> Failure {
    Failure::client("read the records for stdout", reason)
}
