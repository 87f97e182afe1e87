//! Standard output and error of a plugin, which become lines of its log.

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamResult};

use super::log::{GuardedLog, LogLevel};

/// Start of the note that Rust's standard library prints after a panic. It does not apply to plugins.
const BACKTRACE_NOTE: &str = "note: run with `RUST_BACKTRACE";
/// Maximum number of lines that are reported as the reason of a crash.
const LAST_LINES: usize = 6;
/// Parts of the first line that Rust's standard library prints for a panic: the thread, of which there is only one,
/// and the source location, which is in the log.
const PANIC: (&str, &str) = ("thread '", " panicked at ");
/// First line of an exception in Python. componentize-py prints it, and then panics without saying what it was.
const EXCEPTION: &str = "Traceback (most recent call last):";
/// Maximum length of a line that has not ended. The rest is dropped.
const PENDING_BYTES_MAX: usize = 4096;
/// Maximum number of bytes that a guest may write per call.
pub(super) const WRITE_BYTES_MAX: usize = 16 * 1024;

/// Standard output or standard error. Clones share the stream, as WASI requires.
#[derive(Clone)]
pub(super) struct PluginStdio {
    log: Arc<Mutex<GuardedLog>>,
    level: LogLevel,
    lines: Arc<Mutex<Lines>>,
}

#[derive(Default)]
struct Lines {
    pending: Vec<u8>,
    /// The last lines that may explain a crash.
    last: VecDeque<String>,
    /// True if `last` is an exception, which explains the panic that follows.
    is_exception: bool,
}

impl PluginStdio {
    pub(super) fn new(log: Arc<Mutex<GuardedLog>>, level: LogLevel) -> Self {
        Self { log, level, lines: Arc::default() }
    }

    /// Returns the last lines since the previous call, including an incomplete one. They explain why a plugin
    /// crashed. Several lines are needed because some languages print the cause first and a stack trace after it.
    pub(super) fn take_last_lines(&self) -> Option<String> {
        let mut lines = self.lines.lock();
        if !lines.pending.is_empty() {
            self.end_line(&mut lines);
        }
        let last = lines.take_last();
        (!last.is_empty()).then(|| Vec::from(last).join(" "))
    }

    /// Discards the last lines, so that they do not explain a later crash.
    pub(super) fn forget_last_lines(&self) {
        self.lines.lock().take_last();
    }

    pub(super) fn append(&self, mut bytes: &[u8]) {
        let mut lines = self.lines.lock();
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            lines.push(&bytes[..end]);
            self.end_line(&mut lines);
            bytes = &bytes[end + 1..];
        }
        lines.push(bytes);
    }

    fn end_line(&self, lines: &mut Lines) {
        let line = String::from_utf8_lossy(&lines.pending).into_owned();
        lines.pending.clear();
        if line.trim().is_empty() || line.starts_with(BACKTRACE_NOTE) {
            return;
        }
        self.log.lock().line(self.level, &line);
        if line.starts_with(PANIC.0) && line.contains(PANIC.1) {
            // The message follows. Earlier lines do not explain the panic, unless they are an exception.
            if !lines.is_exception {
                lines.last.clear();
            }
            return;
        }
        if line.starts_with(EXCEPTION) {
            lines.last.clear();
            lines.is_exception = true;
            return;
        }
        if lines.last.len() == LAST_LINES {
            lines.last.pop_front();
        }
        lines.last.push_back(line.trim().to_owned());
    }
}

impl Lines {
    fn take_last(&mut self) -> VecDeque<String> {
        self.is_exception = false;
        mem::take(&mut self.last)
    }

    fn push(&mut self, bytes: &[u8]) {
        let room = PENDING_BYTES_MAX.saturating_sub(self.pending.len());
        self.pending.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}

impl IsTerminal for PluginStdio {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for PluginStdio {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

impl OutputStream for PluginStdio {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.append(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_BYTES_MAX)
    }
}

#[async_trait]
impl Pollable for PluginStdio {
    async fn ready(&mut self) {}
}

impl AsyncWrite for PluginStdio {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.append(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use crate::plugin::log::tests::Lines as LogLines;

    fn last_lines(written: &str) -> Option<String> {
        let log = GuardedLog::new(Arc::new(LogLines::default()), SystemClock::shared(), 1000);
        let stdio = PluginStdio::new(Arc::new(Mutex::new(log)), LogLevel::Warn);
        stdio.append(b"said long before\n");
        stdio.forget_last_lines();
        stdio.append(written.as_bytes());
        let lines = stdio.take_last_lines();
        assert_eq!(stdio.take_last_lines(), None, "they are told once");
        lines
    }

    /// Symptom: for a crash in JavaScript the status showed only the last line, a bracket.
    #[test]
    fn an_error_of_several_lines_is_reported_completely() {
        let told = |written: &str, expected: &str| assert_eq!(last_lines(written).as_deref(), Some(expected));
        told("Error: boom\n  at transform (plugin.js:3)\n\n)\n", "Error: boom at transform (plugin.js:3) )");
        told("no end", "no end");
        // Rust prints the location first, which is in the log. Earlier lines do not explain the panic.
        let panic = "working\nthread 'main' (1) panicked at src/lib.rs:3:5:\nboom\nnote: run with `RUST_BACKTRACE=1`\n";
        told(panic, "boom");
        // In Python, the panic does not say which exception it was.
        let raised = "working\nTraceback (most recent call last):\n  File \"plugin.py\", line 3\nValueError: boom\n\
                      thread '<unnamed>' (1) panicked at lib.rs:3:5:\nunexpected exception\n";
        told(raised, "File \"plugin.py\", line 3 ValueError: boom unexpected exception");
        told("1\n2\n3\n4\n5\n6\n7\n", "2 3 4 5 6 7");
        assert_eq!(last_lines("\n \n"), None);
    }
}
