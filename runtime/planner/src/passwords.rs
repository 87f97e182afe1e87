//! Finds and hides passwords in URLs, as in `https://user:password@host`.

use std::borrow::Cow;
use std::ops::Range;

use serde_json::Value;

/// Stands for a password or a secret in a text that people read.
pub const HIDDEN: &str = "[secret]";

/// The characters that end the host and the port of a URL.
pub const AUTHORITY_ENDS: [char; 3] = ['/', '?', '#'];

/// The places of a URL's user and password in a text.
pub struct Login {
    pub user: Range<usize>,
    pub password: Range<usize>,
}

/// Returns the login of each URL in `text` that has a password.
pub fn logins(text: &str) -> impl Iterator<Item = Login> {
    let mut start = 0;
    // Each piece is searched once, so that the time is linear.
    text.split("://").filter_map(move |piece| {
        let at = start;
        start += piece.len() + "://".len();
        let (colon, end) = login_in(piece).filter(|_| at > 0)?;
        Some(Login { user: at..at + colon, password: at + colon + 1..at + end })
    })
}

/// Returns the places of the `:` and the `@` around the password in a URL without its scheme.
fn login_in(rest: &str) -> Option<(usize, usize)> {
    let url = rest.split(|character: char| character.is_whitespace() || character == '"').next()?;
    let authority = url.split(AUTHORITY_ENDS).next()?;
    let (user, after_user) = authority.split_once(':')?;
    // Other characters belong to an IPv6 address, or to a pattern that matches URLs.
    if user.contains(['[', '(', '\\', '*']) {
        return None;
    }
    let end = match authority.rfind('@') {
        Some(end) => end,
        None if after_user.bytes().all(|byte| byte.is_ascii_digit()) => return None,
        // It is not a port, so it is a password with a `/`, `?` or `#` that is not encoded.
        None => url.rfind('@')?,
    };
    (end > user.len() + 1).then_some((user.len(), end))
}

/// Returns true if `text` contains a URL with a password.
pub fn has_password(text: &str) -> bool {
    logins(text).next().is_some()
}

/// Replaces the passwords of all URLs in `text`.
pub fn hide_passwords(text: &str) -> Cow<'_, str> {
    let mut shown = String::new();
    let mut copied = 0;
    for Login { password, .. } in logins(text) {
        shown.extend([&text[copied..password.start], HIDDEN]);
        copied = password.end;
    }
    if copied == 0 { Cow::Borrowed(text) } else { Cow::Owned(shown + &text[copied..]) }
}

/// Returns the configuration of a plugin without the passwords of its URLs.
pub fn hide_passwords_in(config: &Value) -> Value {
    match config {
        Value::String(text) => hide_passwords(text).into(),
        Value::Array(values) => values.iter().map(hide_passwords_in).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (hide_passwords(name), hide_passwords_in(value))).collect()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden() {
        for (text, shown) in [
            ("http://me:pw@host:80/a@b", "http://me:[secret]@host:80/a@b"),
            ("redis://:pw@host", "redis://:[secret]@host"),
            ("https://me@mail.org:p@s:s@[::1]", "https://me@mail.org:[secret]@[::1]"),
            ("jdbc:mysql://me:p/w#\u{e9}@host/db", "jdbc:mysql://me:[secret]@host/db"),
            ("a://b:1@c,d://e:2@f g@h", "a://b:[secret]@c,d://e:[secret]@f g@h"),
        ] {
            assert_eq!(hide_passwords(text), shown);
        }
        let config = serde_json::json!({"urls": ["a://b:c@d", 1]});
        assert_eq!(hide_passwords_in(&config), serde_json::json!({"urls": ["a://b:[secret]@d", 1]}));
    }

    #[test]
    fn other_texts_have_no_password() {
        for text in [
            "me:pw@host",
            "ssh://git@host:22/a",
            "http://me:@host",
            "http://host:8080/users/me@mail.org?at=12:00",
            "http://host/a:b@c",
            "http://[::1]:80/@me",
            "http://host:80 me@mail.org",
            "^https?://[^:]+:[^@]+@",
            "://",
        ] {
            assert!(!has_password(text), "{text}");
        }
    }
}
