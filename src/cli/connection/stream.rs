//! Connections for requests that librdkafka's binding for Rust lacks: a socket, with TLS and a login if the user's
//! settings ask for them.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use millstream_broker::security::refusal_text;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, StreamOwned};

use super::first_contact::Problem;
use super::login::log_in;
use super::settings::ClientSettings;
use super::{DEFAULT_PORT, connect, tls, without_protocol};
use crate::cli::failure::Failure;

/// How long a broker may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long each read and each write may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to a broker.
pub(crate) trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// The reason why a connection can't be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OpenError {
    /// The broker may answer the next time.
    NoAnswer,
    /// The next attempt would fail, too.
    Problem(Problem),
}

/// Connects to a broker, and logs in. Returns none if the broker does not answer.
pub(super) fn open(settings: &ClientSettings, address: &str) -> Result<Option<Box<dyn Stream>>, Failure> {
    let config = settings.protocol.has_tls().then(|| tls::client_config(settings)).transpose()?;
    match open_with(config, settings, address) {
        Ok(stream) => Ok(Some(stream)),
        Err(OpenError::NoAnswer) => Ok(None),
        Err(OpenError::Problem(problem)) => {
            Err(Failure::Client { action: format!("connect to {address}"), reason: problem.to_string() })
        }
    }
}

fn open_with(
    config: Option<ClientConfig>,
    settings: &ClientSettings,
    address: &str,
) -> Result<Box<dyn Stream>, OpenError> {
    let socket = connect(address, DEFAULT_PORT, CONNECT_TIMEOUT).map_err(|_| OpenError::NoAnswer)?;
    socket.set_read_timeout(Some(TIMEOUT)).map_err(|_| OpenError::NoAnswer)?;
    socket.set_write_timeout(Some(TIMEOUT)).map_err(|_| OpenError::NoAnswer)?;
    let mut stream: Box<dyn Stream> = match config {
        Some(config) => Box::new(encrypt(socket, host_of(address), config)?),
        None => Box::new(socket),
    };
    if settings.protocol.has_sasl() {
        log_in(stream.as_mut(), settings)?;
    }
    Ok(stream)
}

/// Makes the TLS handshake, in which the broker's certificate is verified.
fn encrypt(
    mut socket: TcpStream,
    host: &str,
    config: ClientConfig,
) -> Result<StreamOwned<ClientConnection, TcpStream>, OpenError> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| OpenError::Problem(Problem::Address(format!("{host:?} is not a host name"))))?;
    let mut connection = ClientConnection::new(Arc::new(config), name)
        .map_err(|error| OpenError::Problem(Problem::Handshake(error.to_string())))?;
    match connection.complete_io(&mut socket) {
        Ok(_) if !connection.is_handshaking() => Ok(StreamOwned::new(connection, socket)),
        // The broker took too long.
        Ok(_) => Err(OpenError::NoAnswer),
        Err(error) => Err(handshake_error(&error)),
    }
}

fn handshake_error(error: &io::Error) -> OpenError {
    match error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(reason)) => {
            OpenError::Problem(Problem::InvalidCertificate(refusal_text(reason)))
        }
        Some(other) => OpenError::Problem(Problem::Handshake(other.to_string())),
        None => OpenError::NoAnswer,
    }
}

/// Returns the host in an address. An IPv6 address may have brackets.
fn host_of(address: &str) -> &str {
    let address = without_protocol(address);
    let host = match address.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => address,
    };
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use millstream_broker::security::{Authority, CertificateUsage, certificates, private_key};
    use tokio_rustls::rustls::crypto::ring;
    use tokio_rustls::rustls::{ServerConfig, ServerConnection};

    use super::super::settings::Setting;
    use super::*;

    /// Starts a server that makes one TLS handshake. Its certificate is for `name`. Returns its address.
    fn serve(authority: &Authority, name: &str) -> String {
        let identity = authority.issue("broker", &[name.to_owned()], CertificateUsage::Broker).unwrap();
        let (text, place) = (identity.as_bytes(), "the test");
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(certificates(text, place).unwrap(), private_key(text, None, place).unwrap())
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut connection = ServerConnection::new(Arc::new(config)).unwrap();
            // It fails if the client refuses the certificate.
            let _ = connection.complete_io(&mut client);
        });
        address
    }

    #[test]
    fn only_a_trusted_certificate_for_this_host_is_accepted() {
        let (ours, other) = (Authority::create("ours"), Authority::create("other"));
        // Returns the message of the failure, or an empty text.
        let try_open = |name: &str, trusted: &Authority, algorithm: &str| {
            let address = serve(&ours, name);
            let chosen = vec![
                Setting::new("security.protocol", "SSL"),
                Setting::new("ssl.ca.pem", &trusted.certificate_pem()),
                Setting::new("ssl.endpoint.identification.algorithm", algorithm),
            ];
            let settings = ClientSettings::new(Some(&address), Vec::new(), chosen).unwrap();
            match open(&settings, &address) {
                Ok(stream) => {
                    assert!(stream.is_some(), "the server answers");
                    String::new()
                }
                Err(failure) => failure.to_string(),
            }
        };
        assert_eq!(try_open("127.0.0.1", &ours, "https"), "");
        assert_eq!(try_open("elsewhere.example", &ours, "none"), "");
        for (name, trusted, algorithm) in [
            ("127.0.0.1", &other, "https"),
            ("127.0.0.1", &other, "none"),
            ("elsewhere.example", &ours, "https"),
        ] {
            let failure = try_open(name, trusted, algorithm);
            assert!(failure.contains("its certificate can't be verified"), "{name}, {algorithm}: {failure}");
        }
    }

    #[test]
    fn nothing_is_sent_without_tls_if_the_settings_ask_for_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("SSL://{}", listener.local_addr().unwrap());
        let broker = thread::spawn(move || {
            let mut first = [0];
            listener.accept().unwrap().0.read_exact(&mut first).unwrap();
            first[0]
        });
        let chosen = vec![Setting::new("ssl.ca.pem", &Authority::create("ours").certificate_pem())];
        let settings = ClientSettings::new(Some(&address), Vec::new(), chosen).unwrap();
        assert!(open(&settings, &address).unwrap().is_none());
        assert_eq!(broker.join().unwrap(), 0x16, "the first byte of a TLS handshake");
    }

    #[test]
    fn the_host_is_found_in_each_form_of_an_address() {
        for (address, host) in [
            ("a.example:9092", "a.example"),
            ("SASL_SSL://a.example:9092", "a.example"),
            ("a.example", "a.example"),
            ("127.0.0.1:9092", "127.0.0.1"),
            ("[::1]:9092", "::1"),
            // As brokers advertise it.
            ("::1:9092", "::1"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}
