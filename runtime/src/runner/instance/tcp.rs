//! The interface of `sdk/wit/0.5/tcp`: checks the grants of connections, and ends their waits when the plugin must stop.
//! `crate::http` connects.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use wasmtime::component::Resource;

use super::RunnerState;
use crate::grants::{Origin, RunnerKind, TcpGrant, TlsOptions};
use crate::http::{TcpConnection, TcpError};
use crate::outputs::cut;

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.5/tcp",
        world: "tcp-user",
        imports: { default: async },
        with: { "millstream:tcp/tcp.connection": super::Connection },
    });
}

pub(super) use bindings::millstream::tcp::tcp::add_to_linker;
use bindings::millstream::tcp::tcp::{Error, Host, HostConnection};

/// Connections that an instance may have at the same time.
pub(super) const CONNECTIONS_MAX: usize = 16;

type Result<T = ()> = std::result::Result<T, Error>;

/// A connection that a plugin has opened.
#[expect(unreachable_pub, reason = "the generated code exports it again")]
pub struct Connection {
    tcp: TcpConnection,
    tls_options: TlsOptions,
}

impl From<TcpError> for Error {
    fn from(error: TcpError) -> Self {
        match error {
            TcpError::NotGranted(text) => Self::NotGranted(text),
            TcpError::Invalid(text) => Self::Invalid(text),
            TcpError::TimedOut(text) => Self::TimedOut(text),
            TcpError::Closed(text) => Self::Closed(text),
            TcpError::Tls(text) => Self::Tls(text),
            TcpError::Unavailable(text) => Self::Unavailable(text),
        }
    }
}

impl Host for RunnerState {
    async fn connect(&mut self, host: String, port: u16, timeout_ms: u32) -> Result<Resource<Connection>> {
        self.begin_call().await;
        if !self.http.requests.has_begun {
            return Err(Error::Unavailable(
                "connections can only be opened in `run`, not in `init`".to_owned(),
            ));
        }
        let (origin, tls_options) = self.granted_origin(&host, port)?;
        let slot = Arc::clone(&self.connections).try_acquire_owned();
        let slot =
            slot.map_err(|_| Error::Invalid(format!("{CONNECTIONS_MAX} connections are open already")))?;
        let client = self.host.capabilities.environment.http.clone();
        let connecting =
            client.connect_tcp(origin, Arc::clone(&self.http.requests.share), slot, millis(timeout_ms));
        self.begin_wait().await;
        let connected = until(&self.end_of_reading(), connecting).await;
        self.end_wait();
        self.is_unreachable = matches!(connected, Err(Error::Unavailable(_) | Error::TimedOut(_)));
        let connection = Connection { tcp: connected?, tls_options };
        self.host.table.push(connection).map_err(|error| Error::Invalid(error.to_string()))
    }
}

impl HostConnection for RunnerState {
    async fn read(&mut self, of: Resource<Connection>, max_bytes: u32, timeout_ms: u32) -> Result<Vec<u8>> {
        self.begin_wait().await;
        let end = self.end_of_reading();
        let read = until(&end, self.connection(&of)?.tcp.read(max_bytes, millis(timeout_ms))).await;
        self.end_wait();
        read
    }

    async fn write(&mut self, of: Resource<Connection>, bytes: Vec<u8>, timeout_ms: u32) -> Result {
        self.begin_wait().await;
        let end = self.session.shutdown.cut_off.clone();
        let written = until(&end, self.connection(&of)?.tcp.write(&bytes, millis(timeout_ms))).await;
        self.end_wait();
        written.inspect(|()| self.session.rounds.progress())
    }

    async fn start_tls(&mut self, of: Resource<Connection>, timeout_ms: u32) -> Result {
        self.begin_short_call().await;
        let options = self.connection(&of)?.tls_options.clone();
        let tls = match self.host.capabilities.environment.tls_connector(&options) {
            Ok(tls) => tls,
            Err(error) => {
                self.connection(&of)?.tcp.close();
                return Err(Error::Tls(error.to_string()));
            }
        };
        self.begin_wait().await;
        let end = self.end_of_reading();
        let name = options.server_name.as_deref();
        let started = until(&end, self.connection(&of)?.tcp.start_tls(&tls, name, millis(timeout_ms))).await;
        self.end_wait();
        started
    }

    async fn requires_tls(&mut self, of: Resource<Connection>) -> bool {
        self.begin_short_call().await;
        self.connection(&of).is_ok_and(|connection| connection.tcp.requires_tls())
    }

    async fn channel_binding(&mut self, of: Resource<Connection>) -> Option<Vec<u8>> {
        self.begin_short_call().await;
        self.connection(&of).ok()?.tcp.channel_binding()
    }

    async fn drop(&mut self, of: Resource<Connection>) -> wasmtime::Result<()> {
        self.host.table.delete(of)?;
        Ok(())
    }
}

impl RunnerState {
    /// Returns the target of a connection, with the scheme and the options of its grant.
    fn granted_origin(&self, host: &str, port: u16) -> Result<(Origin, TlsOptions)> {
        let malformed = || Error::Invalid(format!("{:?} with port {port} is not a valid address", cut(host)));
        let plain = Origin::of_tcp(host, port).ok_or_else(malformed)?;
        let grants = &self.host.capabilities.grants.tcp;
        TcpGrant::choose(grants, &plain).ok_or_else(|| {
            let target = format!("{}:{port}", plain.host);
            Error::NotGranted(format!(
                "the pipeline grants no connection to {target}: add \"grants: {{tcp: [\"{target}\"]}}\" to the plugin"
            ))
        })
    }

    /// Returns the token that ends the waits for a server. A source spends its idle time in them, so it must learn of a
    /// stop at once. A sink learns of it when it polls.
    fn end_of_reading(&self) -> CancellationToken {
        let shutdown = &self.session.shutdown;
        match self.session.kind() == RunnerKind::Source && !shutdown.is_extended() {
            true => self.session.stop.clone(),
            false => shutdown.cut_off.clone(),
        }
    }

    fn connection(&mut self, of: &Resource<Connection>) -> Result<&mut Connection> {
        self.host.table.get_mut(of).map_err(|error| Error::Invalid(error.to_string()))
    }

    /// Ends the turn, because waiting for a server is not computing.
    async fn begin_wait(&mut self) {
        self.end_turn(false);
        self.pay_cpu_debt().await;
    }

    fn end_wait(&mut self) {
        self.host.begin_time();
        self.turn.begin(0);
    }
}

fn millis(milliseconds: u32) -> Duration {
    Duration::from_millis(milliseconds.into())
}

async fn until<T>(
    end: &CancellationToken,
    work: impl Future<Output = std::result::Result<T, TcpError>>,
) -> Result<T> {
    tokio::select! {
        biased;
        () = end.cancelled() => Err(Error::Stopping),
        done = work => Ok(done?),
    }
}
