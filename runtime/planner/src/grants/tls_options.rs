//! The options of a grant that demands TLS: `tls://db:5432?sslmode=verify-ca&sslrootcert=db-ca`. They have the names of
//! libpq, but name secrets where libpq names files.

use std::fmt;
use std::str::FromStr;

use tokio_rustls::rustls::pki_types::ServerName;

/// The checks of a server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    /// Any certificate is accepted.
    Require,
    /// A configured authority has signed it.
    VerifyCa,
    /// A trusted authority has signed it, and it has the server's name.
    VerifyFull,
}

impl TlsMode {
    fn name(self) -> &'static str {
        match self {
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsOptions {
    mode: Option<TlsMode>,
    /// Replaces the host in the handshake (SNI) and in the check of the certificate.
    pub server_name: Option<String>,
    /// This and the following are names of secrets.
    pub authorities: Option<String>,
    pub certificate: Option<String>,
    pub key: Option<String>,
    pub key_password: Option<String>,
}

/// The reason why the options of a grant are not valid. It shows no value, which may be a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsOptionError {
    #[error("a grant with options must begin with \"tls://\"")]
    Scheme,
    #[error(
        "{0:?} is not an option: there are sslmode, servername, sslrootcert, sslcert, sslkey and sslpassword"
    )]
    Unknown(String),
    #[error("the option {0} needs exactly one value")]
    Count(String),
    #[error(
        "sslmode must be verify-full, verify-ca or require; a grant without \"tls://\" and options allows \
         connections without TLS"
    )]
    Mode,
    #[error("servername is neither a DNS name nor an IP address")]
    ServerName,
    #[error("{0} names a secret, not a path: copy the file into plugin.secrets.dir, and write {0}=FILE_NAME")]
    Path(String),
    #[error("leave out sslrootcert=system: the public authorities are trusted by default")]
    System,
    #[error("sslkey and sslpassword need sslcert=SECRET, the client's certificate")]
    NoCertificate,
}

impl TlsOptions {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn mode(&self) -> TlsMode {
        match self.mode {
            // As in libpq, named authorities are never ignored.
            Some(TlsMode::Require) if self.authorities.is_some() => TlsMode::VerifyCa,
            mode => mode.unwrap_or(TlsMode::VerifyFull),
        }
    }

    /// True if a server needs neither the host's name nor a certificate of an authority that the node has configured.
    pub(crate) fn accepts_strangers(&self) -> bool {
        match self.mode() {
            TlsMode::Require => true,
            TlsMode::VerifyCa => false,
            TlsMode::VerifyFull => self.server_name.is_some() && self.authorities.is_none(),
        }
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &String> {
        [&self.authorities, &self.certificate, &self.key, &self.key_password].into_iter().flatten()
    }
}

impl FromStr for TlsOptions {
    type Err = TlsOptionError;

    /// Parses the text behind the question mark.
    fn from_str(query: &str) -> Result<Self, TlsOptionError> {
        let mut options = Self::default();
        let mut mode = None;
        for option in query.split('&') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let field = match name {
                "sslmode" => &mut mode,
                "servername" if ServerName::try_from(value).is_err() => {
                    return Err(TlsOptionError::ServerName);
                }
                "servername" => &mut options.server_name,
                "sslrootcert" | "sslcert" | "sslkey" if value.contains('/') => {
                    return Err(TlsOptionError::Path(name.to_owned()));
                }
                "sslrootcert" if value == "system" => return Err(TlsOptionError::System),
                "sslrootcert" => &mut options.authorities,
                "sslcert" => &mut options.certificate,
                "sslkey" => &mut options.key,
                "sslpassword" => &mut options.key_password,
                _ => return Err(TlsOptionError::Unknown(name.to_owned())),
            };
            if value.is_empty() || field.replace(value.to_owned()).is_some() {
                return Err(TlsOptionError::Count(name.to_owned()));
            }
        }
        if let Some(name) = mode {
            let mut modes = [TlsMode::Require, TlsMode::VerifyCa, TlsMode::VerifyFull].into_iter();
            options.mode = Some(modes.find(|mode| mode.name() == name).ok_or(TlsOptionError::Mode)?);
        }
        if options.certificate.is_none() && (options.key.is_some() || options.key_password.is_some()) {
            return Err(TlsOptionError::NoCertificate);
        }
        Ok(options)
    }
}

/// Writes the question mark too, unless there are no options.
impl fmt::Display for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            ("sslmode", self.mode.map(TlsMode::name)),
            ("servername", self.server_name.as_deref()),
            ("sslrootcert", self.authorities.as_deref()),
            ("sslcert", self.certificate.as_deref()),
            ("sslkey", self.key.as_deref()),
            ("sslpassword", self.key_password.as_deref()),
        ];
        let mut separator = '?';
        for (name, value) in all {
            let Some(value) = value else { continue };
            write!(f, "{separator}{name}={value}")?;
            separator = '&';
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_displayed_in_one_order() {
        let text = "sslpassword=d&sslkey=c&sslcert=b&sslrootcert=a&servername=db&sslmode=require";
        let options: TlsOptions = text.parse().unwrap();
        let usual = "?sslmode=require&servername=db&sslrootcert=a&sslcert=b&sslkey=c&sslpassword=d";
        assert_eq!(options.to_string(), usual);
        assert_eq!(options.secrets().collect::<Vec<_>>(), ["a", "b", "c", "d"]);
        assert_eq!(options.mode(), TlsMode::VerifyCa);
    }

    #[test]
    fn no_option_is_ignored() {
        for (text, error) in [
            ("sslcrl=a", TlsOptionError::Unknown("sslcrl".into())),
            ("sslcert", TlsOptionError::Count("sslcert".into())),
            ("sslmode=verify-ca&sslmode=require", TlsOptionError::Count("sslmode".into())),
            ("sslmode=prefer", TlsOptionError::Mode),
            ("servername=a b", TlsOptionError::ServerName),
            ("sslcert=/etc/a.crt", TlsOptionError::Path("sslcert".into())),
            ("sslrootcert=system", TlsOptionError::System),
            ("sslkey=a", TlsOptionError::NoCertificate),
        ] {
            assert_eq!(text.parse::<TlsOptions>(), Err(error));
        }
    }
}
