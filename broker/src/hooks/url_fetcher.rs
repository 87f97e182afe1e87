//! Fetches URLs for the broker, which has no HTTP client.

use futures_util::future::BoxFuture;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::NoHooks;

/// Fetches the keys of an issuer of tokens. By default, every fetch fails.
pub trait UrlFetcher: Send + Sync + 'static {
    /// Returns the content of an `https:` or `http:` address that the configuration names. Public authorities are
    /// trusted, and the given ones. The error must not show the address.
    fn fetch_url(
        &self,
        _url: String,
        _authorities: Vec<CertificateDer<'static>>,
    ) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async { Err("this broker fetches no URLs".to_owned()) })
    }
}

impl UrlFetcher for NoHooks {}
