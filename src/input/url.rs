//! Splits a URL that a user has written, and that may have a login in it.

use percent_encoding::percent_decode_str;

/// The parts of a URL. None of them is checked.
pub(crate) struct UrlParts<'a> {
    /// In lower case.
    pub(crate) scheme: Option<String>,
    /// The text before the last `@`, still encoded.
    login: Option<&'a str>,
    /// The host and all that follows it.
    pub(crate) rest: &'a str,
}

impl<'a> UrlParts<'a> {
    pub(crate) fn of(url: &'a str) -> Self {
        let (scheme, rest) = url.split_once("://").map_or((None, url), |(scheme, rest)| (Some(scheme), rest));
        // Secrets of Confluent Cloud have slashes, which people don't escape.
        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        Self { scheme: scheme.map(str::to_ascii_lowercase), login, rest }
    }

    pub(crate) fn decoded_login(&self) -> Option<String> {
        self.login.map(|login| percent_decode_str(login).decode_utf8_lossy().into_owned())
    }
}
