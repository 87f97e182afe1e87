//! The cryptography of all TLS connections.

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// Returns ring's algorithms. They include no post-quantum key exchange.
#[expect(
    deprecated,
    reason = "the other provider, aws-lc-rs, would add a third library of cryptography to the build"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}
