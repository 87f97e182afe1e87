//! Tests of TCP connections.

use millstream_base::testing::patience;
use sha2::{Digest as _, Sha384};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::*;
use crate::http::{Share, TcpConnection, TcpError};

async fn connect(client: &HttpClient, host: &str, port: u16) -> Result<TcpConnection, TcpError> {
    let slot = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    let origin = Origin { scheme: Scheme::Tls, ..Origin::of_tcp(host, port).unwrap() };
    client.connect_tcp(origin, Arc::new(Share::new(1)), slot, patience()).await
}

#[tokio::test]
async fn tls_needs_a_trusted_certificate_and_gives_its_hash() {
    let (address, pem) = tls_server();
    let mut stranger = connect(&HttpClient::default(), "localhost", address.port()).await.unwrap();
    let refused = stranger.start_tls(&HttpClient::default().tls.usual, None, patience()).await;
    assert!(
        matches!(&refused, Err(TcpError::Tls(text)) if text.contains("plugin.http.ca.file")),
        "{refused:?}"
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &pem).unwrap();
    let client = HttpClient::new(Some(file.path()), false).unwrap();
    let mut connection = connect(&client, "localhost", address.port()).await.unwrap();
    let request = b"GET /longer-than-the-limit-without-tls HTTP/1.1\r\n\r\n";
    assert!(matches!(connection.write(request, patience()).await, Err(TcpError::NotGranted(_))));
    connection.start_tls(&client.tls.usual, None, patience()).await.unwrap();
    connection.write(request, patience()).await.unwrap();
    assert_eq!(connection.read(4, patience()).await.unwrap(), b"HTTP");
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    assert_eq!(connection.channel_binding(), Some(Sha384::digest(certificate.as_ref()).to_vec()));
}

#[tokio::test]
async fn a_name_must_not_stand_for_this_machine() {
    let port = answers("").port();
    let client = HttpClient { resolver: FakeResolver::new(&[&["127.0.0.1"]]), ..HttpClient::default() };
    let refused = connect(&client, "db.test", port).await.err();
    assert!(
        matches!(&refused, Some(TcpError::NotGranted(text)) if text.contains("not a public")),
        "{refused:?}"
    );
}
