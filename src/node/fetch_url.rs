//! Fetches what an address of the configuration has: the keys that tokens are checked with.

use std::time::Duration;

use millstream_broker::security::{ExpectedName, Trust};
use tokio_rustls::rustls::pki_types::CertificateDer;
use ureq::Agent;

use crate::https;

const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: u64 = 1024 * 1024;

/// Blocks until the whole content is there. A server's certificate must be of one of `authorities`, or of a public one.
pub(super) fn fetch_url(url: &str, authorities: Vec<CertificateDer<'static>>) -> Result<Vec<u8>, String> {
    // A redirect must not leave HTTPS.
    let is_https = url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
    let fetch = |trust: Trust| {
        let config = Agent::config_builder().timeout_global(Some(TIME_MAX)).https_only(is_https);
        let agent = https::agent(config.build(), https::tls_config(trust, ExpectedName::Host, None));
        agent.get(url).call()?.into_body().with_config().limit(BYTES_MAX).read_to_vec()
    };
    let own = Trust::new(authorities, "the truststore").unwrap_or_default();
    let fetched = fetch(own).or_else(|error| match is_https {
        true => fetch(Trust::public(webpki_roots::TLS_SERVER_ROOTS)).map_err(|_| error),
        false => Err(error),
    });
    fetched.map_err(|error| error.to_string().replace(url, "the URL"))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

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
}
