//! The frames of PostgreSQL's protocol on a TCP connection.

use std::ops::Range;
use std::time::Duration;

use millstream_sdk::run::tcp::{self, TcpError};

use crate::{Failure, Kind, Result, Settings};

pub(crate) const TOO_LARGE: &str = "too large";

/// A tag, and a length that counts itself.
const HEAD_BYTES: usize = 5;
const READ_BYTES: u32 = 256 << 10;
/// Small parts are gathered up to this size before they are written.
const WRITE_BYTES: usize = 64 << 10;
/// The largest message during the login. The answer of another kind of server looks like a larger one.
const LOGIN_BYTES_MAX: usize = 64 << 10;
const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();

pub(crate) struct Wire {
    pub(crate) socket: tcp::Connection,
    input: Vec<u8>,
    /// The place of the last message's body in `input`. The next message follows it.
    body: Range<usize>,
    output: Vec<u8>,
    pub(crate) timeout: Duration,
    /// `None` during the login.
    pub(crate) message_bytes_max: Option<usize>,
}

impl Wire {
    pub(crate) fn connect(settings: &Settings) -> Result<Self> {
        let timeout = settings.timeout();
        let socket = tcp::Connection::open(&settings.host, settings.port, timeout)?;
        Ok(Self {
            socket,
            input: Vec::new(),
            body: 0..0,
            output: Vec::new(),
            timeout,
            message_bytes_max: None,
        })
    }

    /// Encrypts the connection. Returns the hash of the server's certificate.
    pub(crate) fn start_tls(&mut self) -> Result<Option<Vec<u8>>> {
        self.put_untagged(&[&SSL_REQUEST])?;
        self.flush()?;
        // Exactly one byte is read, so that no unencrypted byte can pass for an encrypted one.
        match self.socket.read(1, self.timeout)?[..] {
            [] => return Err(self.silence()),
            [b'S'] => self.socket.start_tls(self.timeout)?,
            [b'N'] => {
                let reason = "the server has no TLS: set `ssl = on` there, or `tls: false` in `connection` with a \
                              grant without `tls://`";
                return Err(Failure::stop(reason));
            }
            [b'E'] => return Err(Failure::new(Kind::Retry, "the server takes no connection at the moment")),
            _ => return Err(Failure::malformed()),
        }
        Ok(self.socket.channel_binding())
    }

    /// Queues a message.
    pub(crate) fn put(&mut self, tag: u8, parts: &[&[u8]]) -> Result {
        self.output.push(tag);
        self.put_untagged(parts)
    }

    pub(crate) fn put_untagged(&mut self, parts: &[&[u8]]) -> Result {
        let length = 4 + parts.iter().map(|part| part.len()).sum::<usize>();
        let length = i32::try_from(length).map_err(|_| Failure::stop("a message has more than 2 GiB"))?;
        self.output.extend(length.to_be_bytes());
        for part in parts {
            if self.output.len() + part.len() <= WRITE_BYTES {
                self.output.extend_from_slice(part);
            } else {
                self.flush()?;
                self.socket.write(part, self.timeout)?;
            }
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result {
        let written =
            if self.output.is_empty() { Ok(()) } else { self.socket.write(&self.output, self.timeout) };
        self.output.clear();
        Ok(written?)
    }

    /// Returns the tag of the next message, or `None` if no byte arrives for `wait`.
    #[inline]
    pub(crate) fn poll(&mut self, wait: Duration) -> Result<Option<u8>> {
        loop {
            let at = self.body.end;
            if let Some(&[tag, ref length @ ..]) = self.input[at..].first_chunk::<HEAD_BYTES>() {
                let length = u32::from_be_bytes(*length) as usize;
                if length < 4 || length > self.message_bytes_max.unwrap_or(LOGIN_BYTES_MAX) {
                    return Err(self.refuse(length));
                }
                if length < self.input.len() - at {
                    self.body = at + HEAD_BYTES..at + 1 + length;
                    return Ok(Some(tag));
                }
            }
            if !self.fill(wait)? {
                return Ok(None);
            }
        }
    }

    /// Returns the tag of the next message.
    pub(crate) fn receive(&mut self) -> Result<u8> {
        self.poll(self.timeout)?.ok_or_else(|| self.silence())
    }

    /// Returns the body of the message whose tag was returned last.
    #[inline]
    pub(crate) fn body(&self) -> &[u8] {
        &self.input[self.body.clone()]
    }

    pub(crate) fn silence(&self) -> Failure {
        Failure::new(
            Kind::Retry,
            format!("PostgreSQL has not answered for {:?} (`timeout_ms`)", self.timeout),
        )
    }

    /// Sends Terminate. A failure does not matter, because the connection is closed anyway.
    pub(crate) fn close(&mut self) {
        let _ = self.socket.write(b"X\0\0\0\x04", Duration::from_millis(100));
    }

    fn fill(&mut self, wait: Duration) -> Result<bool> {
        self.input.drain(..self.body.end);
        self.body = 0..0;
        let bytes = self.socket.read(READ_BYTES, wait)?;
        let has_read = !bytes.is_empty();
        if self.input.is_empty() {
            self.input = bytes;
        } else {
            self.input.extend_from_slice(&bytes);
        }
        Ok(has_read)
    }

    fn refuse(&self, length: usize) -> Failure {
        match self.message_bytes_max {
            Some(max) if length > max => Failure {
                code: TOO_LARGE.to_owned(),
                ..Failure::stop(format!("PostgreSQL sends {length} bytes at once, and the limit is {max}"))
            },
            _ => Failure::malformed(),
        }
    }
}

impl From<TcpError> for Failure {
    fn from(error: TcpError) -> Self {
        millstream_sdk::Error::from(error).into()
    }
}
