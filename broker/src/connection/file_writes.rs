//! Writes responses with parts of segment files. The kernel takes those from its page cache, without a copy.
//!
//! It may have to read them from disk first. So a thread that may block writes, until the socket takes no more. A
//! network thread waits until it does again.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use bytes::Buf;
use millstream_wire::Chunk;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use tokio::io::{AsyncWrite, Interest, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

use crate::blocking::blocking;
use crate::gathered_writes::{Pace, StallLimits};
use crate::log::stored_bytes::{FilePart, StoredBytes};

const WRITE_SLICES_MAX: usize = 64;

/// The writing half of a connection.
pub(crate) trait ResponseWriter: AsyncWrite + Unpin {
    /// Returns the socket, if it sends what is written as it is. Then the kernel can send parts of files to it.
    fn plain_socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl ResponseWriter for OwnedWriteHalf {
    fn plain_socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

/// With TLS, or inside a connection between brokers.
impl<S: AsyncWrite> ResponseWriter for WriteHalf<S> {}

/// Writes a whole response. If the future is dropped, a write that has begun goes on. So the connection must end, too.
pub(super) async fn write(
    socket: &TcpStream,
    chunks: Vec<Chunk>,
    limits: &StallLimits<'_>,
) -> io::Result<()> {
    let mut pace = Pace::begin(limits, chunks.iter().map(Chunk::len).sum());
    let mut pieces: VecDeque<StoredBytes> = chunks.into_iter().map(stored).collect();
    loop {
        let target = socket.as_fd().try_clone_to_owned()?;
        let written = blocking(move || write_until_full(target.as_fd(), &mut pieces).map(|()| pieces));
        pieces = written.await?;
        if pieces.is_empty() {
            return Ok(());
        }
        pace.taken();
        let is_ready = || is_writable(socket.as_fd());
        while pace.wait(socket.async_io(Interest::WRITABLE, is_ready)).await?.is_none() {}
    }
}

fn stored(chunk: Chunk) -> StoredBytes {
    match chunk {
        Chunk::Memory(bytes) => StoredBytes::Memory(bytes),
        Chunk::Opaque(opaque) => {
            let part = opaque.into_owner::<FilePart>().expect("only a Fetch has opaque chunks");
            StoredBytes::File(Arc::unwrap_or_clone(part))
        }
    }
}

/// Writes until nothing is left, or until the socket takes no more. Removes what was written.
fn write_until_full(socket: BorrowedFd<'_>, pieces: &mut VecDeque<StoredBytes>) -> io::Result<()> {
    while let Some(first) = pieces.front_mut() {
        let written = match first {
            StoredBytes::Memory(_) => write_memory(socket, pieces),
            StoredBytes::File(part) if part.len() == 0 => {
                pieces.pop_front();
                continue;
            }
            StoredBytes::File(part) => match part.send_some(socket) {
                Err(error) if is_unsupported(&error) => {
                    part.read().map(|bytes| *first = StoredBytes::Memory(bytes))
                }
                sent => sent.map(drop),
            },
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            written => written?,
        }
    }
    Ok(())
}

/// True if the file system can't hand its pages to a socket.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP))
}

/// Writes the pieces in memory that come first.
fn write_memory(socket: BorrowedFd<'_>, pieces: &mut VecDeque<StoredBytes>) -> io::Result<()> {
    let in_memory = pieces.iter().map_while(|piece| match piece {
        StoredBytes::Memory(bytes) => Some(IoSlice::new(bytes)),
        StoredBytes::File(_) => None,
    });
    let slices: Vec<IoSlice<'_>> = in_memory.take(WRITE_SLICES_MAX).collect();
    // The peer needn't wake up for the few bytes before a part of a file.
    let has_more = slices.len() < pieces.len();
    let mut written = millstream_os::socket::send(socket, &slices, has_more)?;
    while let Some(StoredBytes::Memory(first)) = pieces.front_mut() {
        if written < first.len() {
            first.advance(written);
            break;
        }
        written -= first.len();
        pieces.pop_front();
    }
    Ok(())
}

/// Returns an error if the socket takes nothing. tokio needs that error to wait for it.
fn is_writable(socket: BorrowedFd<'_>) -> io::Result<()> {
    let mut sockets = [PollFd::from_borrowed_fd(socket, PollFlags::OUT)];
    match poll(&mut sockets, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
