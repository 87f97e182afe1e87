//! `builtin:stdin`: a thread that writes the lines of stdin to a topic. All go to its first partition, which keeps their
//! order.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millstream_base::clock::SystemClock;
use millstream_client::{ClientPort, PortConfig};
use millstream_csv::OneLineArray;
use millstream_record::{BatchBuilder, Header};
use millstream_runtime::pipeline::StdioPart;
use millstream_runtime::stage::{Commit, OutputBatch, StagePort as _, TopicInfo};
use tokio::runtime::Handle;

use super::offsets::{CLIENT_ID, Kafka};
use crate::input::lines::{Format, Line, LineSource, read_lines};
use crate::terminal::failure::Failure;

/// The size of a batch, unless a single line is longer.
const BATCH_BYTES: usize = 256 * 1024;
/// The most bytes that are gathered for one write.
const WRITE_BYTES: usize = 2 * 1024 * 1024;
/// The bytes that may be written after each call of [`Stdin::allow_more`].
pub(super) const CREDIT_BYTES: u64 = 16 * 1024 * 1024;
/// The longest time until the thread notices that it is stopped.
const WAIT: Duration = Duration::from_millis(100);

pub(super) struct Stdin {
    shared: Arc<Shared>,
    /// None after it was joined.
    thread: Option<JoinHandle<Result<(), Failure>>>,
}

#[derive(Default)]
struct Shared {
    lines: AtomicU64,
    bytes: AtomicU64,
    /// The thread waits while it has written this many bytes.
    bytes_allowed: AtomicU64,
    is_stopped: AtomicBool,
}

impl Stdin {
    pub(super) fn start(part: &StdioPart, kafka: &Kafka) -> Result<Self, Failure> {
        let topic: Arc<str> = part.topics[0].0.as_str().into();
        let port = kafka.open_port(PortConfig::new(CLIENT_ID, "", Vec::new()));
        let described = kafka.runtime.block_on(port.describe_topics(std::slice::from_ref(&topic)));
        let info = described.map_err(|error| not_written(&topic, error))?.pop().flatten();
        let info = TopicInfo::require(&topic, info).map_err(|error| not_written(&topic, error))?;
        let one_line = if part.keeps_array {
            OneLineArray::Keep
        } else if Path::new("/dev/stdin").is_file() {
            OneLineArray::SplitIfObjects
        } else {
            OneLineArray::SplitIfUnended
        };
        let key_separator = part.config.key_separator.as_deref();
        let format =
            Format::new(part.config.csv == Some(true), part.config.json, key_separator.is_some(), one_line);
        let lines = read_lines(None, key_separator, format)?;
        let shared = Arc::new(Shared { bytes_allowed: CREDIT_BYTES.into(), ..Shared::default() });
        let mut writer = Writer {
            port,
            runtime: kafka.runtime.clone(),
            shared: Arc::clone(&shared),
            topic,
            batch_bytes_max: info.rules.batch_bytes_max,
            open: None,
            closed: Vec::new(),
            lines: 0,
        };
        let thread = thread::spawn(move || {
            let copied = writer.copy(&lines);
            // The lines before a bad one are written, too.
            copied.and(writer.write())
        });
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Returns the number of lines that were written.
    pub(super) fn lines(&self) -> u64 {
        self.shared.lines.load(Ordering::Relaxed)
    }

    /// Returns the size of their batches.
    pub(super) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// True if half of the credit is used.
    pub(super) fn wants_more(&self) -> bool {
        !self.has_ended()
            && self.bytes() + CREDIT_BYTES / 2 > self.shared.bytes_allowed.load(Ordering::Relaxed)
    }

    pub(super) fn allow_more(&self) {
        self.shared.bytes_allowed.store(self.bytes() + CREDIT_BYTES, Ordering::Relaxed);
        self.thread.iter().for_each(|thread| thread.thread().unpark());
    }

    pub(super) fn stop(&self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the result of the thread, once, after it has ended.
    pub(super) fn take_result(&mut self) -> Option<Result<(), Failure>> {
        let thread = self.thread.take_if(|thread| thread.is_finished())?;
        Some(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }

    /// True after the result was taken.
    pub(super) fn has_ended(&self) -> bool {
        self.thread.is_none()
    }
}

struct Writer {
    port: ClientPort,
    runtime: Handle,
    shared: Arc<Shared>,
    topic: Arc<str>,
    /// The limit of the topic.
    batch_bytes_max: usize,
    open: Option<BatchBuilder>,
    closed: Vec<OutputBatch>,
    /// The number of lines that were read.
    lines: u64,
}

impl Writer {
    fn copy(&mut self, source: &LineSource) -> Result<(), Failure> {
        let clock = SystemClock::shared();
        while self.may_continue() {
            // Lines that have arrived are written at once if no more are there.
            let is_empty = self.open.is_none() && self.closed.is_empty();
            match source.recv_timeout(if is_empty { WAIT } else { Duration::ZERO }) {
                Ok(chunk) => {
                    let now_ms = clock.wall_ms();
                    chunk?.lines().try_for_each(|line| self.append(&line, now_ms))?;
                }
                Err(RecvTimeoutError::Timeout) => self.write()?,
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Ok(())
    }

    /// Waits for credit. Returns false if the thread is stopped.
    fn may_continue(&self) -> bool {
        let Shared { bytes, bytes_allowed, is_stopped, .. } = &*self.shared;
        while !is_stopped.load(Ordering::Relaxed) {
            if bytes.load(Ordering::Relaxed) < bytes_allowed.load(Ordering::Relaxed) {
                return true;
            }
            thread::park_timeout(WAIT);
        }
        false
    }

    fn append(&mut self, line: &Line<'_>, now_ms: i64) -> Result<(), Failure> {
        self.lines += 1;
        if line.is_skipped {
            return Ok(());
        }
        let headers = line.headers().map(|(key, value)| Header { key: key.as_bytes(), value: Some(value) });
        let append = |batch: &mut BatchBuilder| {
            batch.append(now_ms, line.key, Some(line.value), headers.clone()).is_ok()
        };
        if self.open.as_mut().is_some_and(append) {
            return Ok(());
        }
        self.close();
        if self.closed.iter().map(|batch| batch.bytes.len()).sum::<usize>() >= WRITE_BYTES {
            self.write()?;
        }
        for bytes_max in [BATCH_BYTES.min(self.batch_bytes_max), self.batch_bytes_max] {
            let mut batch = BatchBuilder::new(bytes_max);
            if append(&mut batch) {
                self.open = Some(batch);
                if bytes_max > BATCH_BYTES {
                    self.close();
                }
                return Ok(());
            }
        }
        Err(Failure::Incomplete(format!(
            "line {} of stdin has {} bytes, and topic {} takes records of up to {}: raise max.message.bytes in its \
             \"config\" under \"topics\", or split the line",
            self.lines,
            line.value.len(),
            self.topic,
            self.batch_bytes_max
        )))
    }

    fn close(&mut self) {
        let Some(batch) = self.open.take() else { return };
        let records = batch.records_count().unsigned_abs();
        let bytes = batch.finish().expect("an open batch has a record and no codec").into();
        self.closed.push(OutputBatch { topic: Arc::clone(&self.topic), partition: 0, records, bytes });
    }

    fn write(&mut self) -> Result<(), Failure> {
        self.close();
        let outputs = std::mem::take(&mut self.closed);
        if outputs.is_empty() {
            return Ok(());
        }
        let lines = outputs.iter().map(|batch| u64::from(batch.records)).sum();
        let bytes = outputs.iter().map(|batch| batch.bytes.len() as u64).sum();
        let written = self.runtime.block_on(self.port.commit(Commit { outputs, ..Commit::default() }));
        written.map_err(|error| not_written(&self.topic, error))?;
        self.shared.lines.fetch_add(lines, Ordering::Relaxed);
        self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

fn not_written(topic: &str, reason: impl ToString) -> Failure {
    Failure::client(format!("write the lines of stdin to {topic}"), reason)
}
