//! Writes to a socket that does not block.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;

use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};

crate::choose_native!();

/// Sends up to `length` bytes of a file, and returns how many. Returns 0 at the end of the file. Linux sends them from
/// its page cache without a copy.
pub fn send_file(socket: BorrowedFd<'_>, file: &File, offset: u64, length: usize) -> io::Result<usize> {
    native::send_file(socket, file, offset, length)
}

/// Sends some of the bytes, and returns how many. With `has_more`, Linux waits for the next bytes to fill a packet.
pub fn send(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>], has_more: bool) -> io::Result<usize> {
    send_with(socket, slices, native::flags(has_more))
}

fn send_with(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>], flags: SendFlags) -> io::Result<usize> {
    Ok(sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags | SendFlags::DONTWAIT)?)
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{BorrowedFd, File, SendFlags, io};

    pub(super) fn send_file(
        socket: BorrowedFd<'_>,
        file: &File,
        mut offset: u64,
        length: usize,
    ) -> io::Result<usize> {
        Ok(rustix::fs::sendfile(socket, file, Some(&mut offset), length)?)
    }

    pub(super) fn flags(has_more: bool) -> SendFlags {
        SendFlags::NOSIGNAL | if has_more { SendFlags::MORE } else { SendFlags::empty() }
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use std::os::unix::fs::FileExt as _;

    use super::{BorrowedFd, File, IoSlice, SendFlags, io, send_with};

    /// The bytes that the socket does not take are read again, so this is about the size of its buffer.
    const READ_BYTES_MAX: usize = 128 * 1024;

    pub(super) fn send_file(
        socket: BorrowedFd<'_>,
        file: &File,
        offset: u64,
        length: usize,
    ) -> io::Result<usize> {
        let mut bytes = vec![0; length.min(READ_BYTES_MAX)];
        let read = file.read_at(&mut bytes, offset)?;
        send_with(socket, &[IoSlice::new(&bytes[..read])], flags(false))
    }

    /// A closed peer does not end the process without `MSG_NOSIGNAL` either: a Rust program ignores SIGPIPE.
    pub(super) fn flags(_has_more: bool) -> SendFlags {
        SendFlags::empty()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::AsFd as _;

    use super::*;

    /// Returns an end that does not block, and the other end.
    fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        near.set_nonblocking(true).unwrap();
        (near, listener.accept().unwrap().0)
    }

    crate::test_both_forms! {
        #[test]
        fn a_part_of_a_file_arrives_whole_through_a_full_socket() {
            let contents: Vec<u8> = (0..16 << 20).map(|at| (at % 251) as u8).collect();
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&contents).unwrap();
            let (near, mut far) = connected();
            let (start, end) = (5, contents.len() - 7);
            let (mut offset, mut arrived) = (start, Vec::new());
            while offset < end {
                match form::send_file(near.as_fd(), &file, offset as u64, end - offset) {
                    Ok(sent) => offset += sent,
                    Err(error) => {
                        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                        let under_way = offset - start - arrived.len();
                        (&far).take(under_way as u64).read_to_end(&mut arrived).unwrap();
                    }
                }
            }
            assert!(!arrived.is_empty(), "the socket was never full");
            drop(near);
            far.read_to_end(&mut arrived).unwrap();
            assert!(arrived == contents[start..end]);
        }

        #[test]
        fn nothing_is_sent_from_beyond_the_end_of_a_file() {
            let (near, _far) = connected();
            assert_eq!(form::send_file(near.as_fd(), &tempfile::tempfile().unwrap(), 0, 10).unwrap(), 0);
        }

        #[test]
        fn a_closed_socket_is_an_error_and_not_a_signal() {
            let (near, _far) = connected();
            near.shutdown(Shutdown::Write).unwrap();
            let error = send_with(near.as_fd(), &[IoSlice::new(b"x")], form::flags(true)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
        }
    }
}
