//! TCP connections in a component.

use std::time::Duration;

use super::bindings::tcp_user::millstream::tcp::tcp as host;
use crate::run::tcp::{TcpError, TcpResult};

pub(crate) use host::Connection;

/// Bytes of one call of the host, which limits the size of a call's arguments.
const WRITE_BYTES_MAX: usize = 1024 * 1024;

fn failed(error: host::Error) -> TcpError {
    match error {
        host::Error::Stopping => TcpError::Stopping,
        host::Error::NotGranted(text) => TcpError::NotGranted(text),
        host::Error::Invalid(text) => TcpError::Invalid(text),
        host::Error::TimedOut(text) => TcpError::TimedOut(text),
        host::Error::Closed(text) => TcpError::Closed(text),
        host::Error::Tls(text) => TcpError::Tls(text),
        host::Error::Unavailable(text) => TcpError::Unavailable(text),
    }
}

pub(super) fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}

pub(crate) fn connect(name: &str, port: u16, timeout: Duration) -> TcpResult<Connection> {
    host::connect(name, port, millis(timeout)).map_err(failed)
}

pub(crate) fn read(connection: &mut Connection, max_bytes: u32, timeout: Duration) -> TcpResult<Vec<u8>> {
    connection.read(max_bytes, millis(timeout)).map_err(failed)
}

/// Each piece gets the whole timeout, so a large write may take longer while it makes progress.
pub(crate) fn write(connection: &mut Connection, bytes: &[u8], timeout: Duration) -> TcpResult {
    bytes
        .chunks(WRITE_BYTES_MAX)
        .try_for_each(|piece| connection.write(piece, millis(timeout)).map_err(failed))
}

pub(crate) fn start_tls(connection: &mut Connection, timeout: Duration) -> TcpResult {
    connection.start_tls(millis(timeout)).map_err(failed)
}
