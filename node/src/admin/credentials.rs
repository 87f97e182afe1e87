//! The Authorization header of a request: a user with a password (Basic), or a token (Bearer).

use axum::http::HeaderValue;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use zeroize::Zeroizing;

pub(super) enum Credentials {
    Password { user: String, password: Zeroizing<String> },
    Token(Zeroizing<String>),
}

impl Credentials {
    /// Returns None if the header is malformed or has another scheme.
    pub(super) fn read(header: &HeaderValue) -> Option<Self> {
        let (scheme, value) = header.to_str().ok()?.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Token(value.trim().to_owned().into()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let decoded = Zeroizing::new(BASE64_STANDARD.decode(value.trim()).ok()?);
        // A user's name has no colon, a password may have some (RFC 7617).
        let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self::Password { user: user.to_owned(), password: password.to_owned().into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `user password` or `token`.
    fn read(header: &str) -> Option<String> {
        let text = match Credentials::read(&header.parse().unwrap())? {
            Credentials::Password { user, password } => format!("{user} {}", *password),
            Credentials::Token(token) => token.to_string(),
        };
        Some(text)
    }

    #[test]
    fn both_schemes_are_read() {
        let basic = |text: &str| read(&format!("basic {}", BASE64_STANDARD.encode(text)));
        assert_eq!(basic("alice:a:b c").as_deref(), Some("alice a:b c"));
        assert_eq!(basic("größe:ß").as_deref(), Some("größe ß"));
        assert_eq!(read("Bearer  mst_x ").as_deref(), Some("mst_x"));
        assert_eq!(basic("alice"), None);
        for wrong in ["", "Basic", "Basic %%%", "Basic /w==", "Digest username=a", "YWxpY2U6eA=="] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
