//! TCP connections in tests: real sockets, without TLS.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use super::HOST;
use crate::run::tcp::{TcpError, TcpResult};

const READ_BYTES_MAX: u32 = 1024 * 1024;
/// The standard library refuses a timeout of zero.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Connection {
    /// None after a failure.
    stream: Option<TcpStream>,
    /// The host and the port, for messages.
    target: String,
}

impl Connection {
    pub(crate) fn requires_tls(&self) -> bool {
        false
    }

    pub(crate) fn channel_binding(&self) -> Option<Vec<u8>> {
        None
    }

    /// Calls `work` with the socket, and closes it after an error.
    fn with<T>(&mut self, work: impl FnOnce(&mut TcpStream) -> io::Result<T>) -> TcpResult<T> {
        let closed = || TcpError::Closed(format!("the connection to {} is closed", self.target));
        let mut stream = self.stream.take().ok_or_else(closed)?;
        let done = work(&mut stream).map_err(|error| failed(&self.target, &error))?;
        self.stream = Some(stream);
        Ok(done)
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn failed(target: &str, error: &io::Error) -> TcpError {
    match error.kind() {
        _ if is_timeout(error) => TcpError::TimedOut(format!("{target} did not answer in time")),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            TcpError::Closed(format!("{target} has closed the connection"))
        }
        _ => TcpError::Unavailable(format!("can't reach {target}: {error}")),
    }
}

pub(crate) fn connect(host: &str, port: u16, timeout: Duration) -> TcpResult<Connection> {
    let target = format!("{host}:{port}");
    let mut last = io::Error::other("the name has no address");
    for address in (host, port).to_socket_addrs().map_err(|error| failed(&target, &error))? {
        match TcpStream::connect_timeout(&address, timeout.max(TIMEOUT_MIN)) {
            Ok(stream) => {
                let _ = stream.set_nodelay(true);
                return Ok(Connection { stream: Some(stream), target });
            }
            Err(error) => last = error,
        }
    }
    Err(failed(&target, &last))
}

pub(crate) fn read(connection: &mut Connection, max_bytes: u32, timeout: Duration) -> TcpResult<Vec<u8>> {
    if max_bytes == 0 {
        return Err(TcpError::Invalid("a read needs room for at least 1 byte".to_owned()));
    }
    let mut bytes = vec![0; max_bytes.min(READ_BYTES_MAX) as usize];
    let count = connection.with(|stream| {
        stream.set_read_timeout(Some(timeout.max(TIMEOUT_MIN)))?;
        match stream.read(&mut bytes) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if is_timeout(&error) || error.kind() == ErrorKind::Interrupted => Ok(0),
            read => read,
        }
    })?;
    bytes.truncate(count);
    HOST.with_borrow_mut(|host| {
        if let Some(left) = host.idle_reads_left.as_mut().filter(|_| count == 0) {
            *left = left.checked_sub(1).ok_or(TcpError::Stopping)?;
        }
        Ok(bytes)
    })
}

pub(crate) fn write(connection: &mut Connection, bytes: &[u8], timeout: Duration) -> TcpResult {
    connection.with(|stream| {
        stream.set_write_timeout(Some(timeout.max(TIMEOUT_MIN)))?;
        stream.write_all(bytes)
    })
}

pub(crate) fn start_tls(connection: &mut Connection, _timeout: Duration) -> TcpResult {
    connection.stream = None;
    Err(TcpError::Tls("a test has no TLS: run the plugin on a node".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::run::tcp::Connection;
    use crate::testing::RunTest;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_test_talks_to_a_real_server_and_stops_when_it_is_idle() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let done = RunTest::new().idle_reads(1).source(|_| {
            let mut client = Connection::open("127.0.0.1", port, LONG)?;
            let (mut server, _) = listener.accept().unwrap();
            client.write(b"?", LONG)?;
            let mut asked = [0];
            server.read_exact(&mut asked).unwrap();
            assert_eq!(&asked, b"?");
            assert_eq!(client.read(9, Duration::ZERO), Ok(Vec::new()));
            assert_eq!(client.read(9, Duration::ZERO), Err(TcpError::Stopping));
            server.write_all(b"ab").unwrap();
            drop(server);
            assert_eq!((client.read(1, LONG)?, client.read(9, LONG)?), (b"a".to_vec(), b"b".to_vec()));
            assert!(matches!(client.read(9, LONG), Err(TcpError::Closed(_))));
            Ok(())
        });
        assert_eq!(done.result, Ok(()));
    }
}
