//! Writes the log: one line for each event, whatever text clients put into it.

use std::io::{self, Write};

/// Escapes the line breaks within an event. Clients choose the names of consumer groups and transactions, and could
/// otherwise write lines of their own into the log.
pub(crate) struct LogLines<W>(pub(crate) W);

impl<W: Write> Write for LogLines<W> {
    /// Writes a whole event, which ends with a line break.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = event.strip_suffix(b"\n").unwrap_or(event);
        let mut line = Vec::with_capacity(event.len());
        for byte in text {
            match byte {
                b'\n' => line.extend(b"\\n"),
                b'\r' => line.extend(b"\\r"),
                other => line.push(*other),
            }
        }
        line.extend(&event[text.len()..]);
        self.0.write_all(&line)?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the name of a consumer group could look like a line of the audit log.
    #[test]
    fn an_event_is_one_line() {
        let mut log = LogLines(Vec::new());
        log.write_all(b"INFO group=a\r\nINFO millstream::audit: done\n").unwrap();
        log.write_all(b"INFO ready\n").unwrap();
        assert_eq!(log.0, b"INFO group=a\\r\\nINFO millstream::audit: done\nINFO ready\n");
    }
}
