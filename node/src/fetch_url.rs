//! Fetches what an address of the configuration has: the keys that tokens are checked with.

use std::time::Duration;

use millstream_broker::security::ExpectedName;
use millstream_http::{REDIRECTS_MAX, agent, tls_config, usual_trust};
use tokio_rustls::rustls::pki_types::CertificateDer;

const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: u64 = 1024 * 1024;

/// Blocks until the whole content is there. A server's certificate must be of one of `authorities`, of one that this
/// machine trusts, or of a public one.
pub(super) fn fetch_url(url: &str, authorities: Vec<CertificateDer<'static>>) -> Result<Vec<u8>, String> {
    let trust = usual_trust(authorities);
    // A redirect must not leave HTTPS.
    let is_https = url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
    let config = millstream_http::config(TIME_MAX).max_redirects(REDIRECTS_MAX).https_only(is_https);
    let config = config.http_status_as_error(true);
    let response = agent(config, tls_config(trust, ExpectedName::Host, None)).get(url).call();
    let read =
        response.and_then(|response| response.into_body().with_config().limit(BYTES_MAX).read_to_vec());
    read.map_err(|error| error.to_string().replace(url, "the URL"))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::thread;

    use tokio_rustls::rustls::pki_types::PrivateKeyDer;
    use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

    use super::*;

    #[test]
    fn the_content_or_the_reason_is_returned() {
        for (status, expected) in [("200 OK", Ok(b"{}".to_vec())), ("404 Not Found", Err(()))] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("http://{}/keys", listener.local_addr().unwrap());
            let server = thread::spawn(move || {
                let (mut client, _) = listener.accept().unwrap();
                assert!(client.read(&mut [0; 4096]).unwrap() > 0);
                write!(client, "HTTP/1.1 {status}\r\nContent-Length: 2\r\n\r\n{{}}").unwrap();
            });
            assert_eq!(fetch_url(&url, Vec::new()).map_err(drop), expected, "{status}");
            server.join().unwrap();
        }
    }

    /// Symptom: a node got no keys from a server of its own company. Cause: it trusted public authorities only.
    #[test]
    fn a_server_is_trusted_if_the_configuration_has_its_certificate() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate =
            rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
        let certificate = certificate.der().clone();
        let tls = ServerConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        let tls = Arc::new(tls.unwrap());
        for (authorities, is_trusted) in [(vec![certificate], true), (Vec::new(), false)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("https://{}/keys", listener.local_addr().unwrap());
            let connection = ServerConnection::new(Arc::clone(&tls)).unwrap();
            let server = thread::spawn(move || {
                let mut client = StreamOwned::new(connection, listener.accept().unwrap().0);
                if client.read(&mut [0; 4096]).is_ok() {
                    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").unwrap();
                }
            });
            assert_eq!(fetch_url(&url, authorities).is_ok(), is_trusted);
            server.join().unwrap();
        }
    }
}
