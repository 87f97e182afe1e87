//! Reads the settings of the login OAUTHBEARER, with the names of Java's clients or of librdkafka.

mod tokens;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millstream_auth::{Property, Trust, parse_jaas, read_truststore};
use millstream_client::{Login, TokenError};
use millstream_http::usual_trust;
use zeroize::Zeroizing;

use self::tokens::{AsyncTokens, ClientCredentials, Issuer, Tokens};
use super::tls;

const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";

/// Begins the options of the login module that are sent with the token.
const EXTENSION: &str = "extension_";

/// The other options of the login module that take effect.
const OPTIONS: [&str; 6] = [
    "clientId",
    "clientSecret",
    "scope",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The properties of a file, and the options in its `sasl.jaas.config`.
struct Written<'a> {
    properties: &'a [Property],
    options: BTreeMap<String, String>,
}

/// A login with tokens. Clones share the tokens.
#[derive(Clone)]
pub(super) struct OAuth {
    tokens: Arc<Tokens>,
    /// Names and values that are sent with each token.
    pub(super) extensions: Vec<(String, String)>,
}

impl fmt::Debug for OAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OAuth")
    }
}

impl OAuth {
    /// Returns a token that is valid now. Blocks if it needs a new one.
    pub(super) fn token(&self) -> Result<Zeroizing<String>, TokenError> {
        self.tokens.current()
    }

    /// Returns the login for Millstream's own client.
    pub(super) fn login(&self) -> Login {
        let source = AsyncTokens { tokens: Arc::clone(&self.tokens), turn: tokio::sync::Mutex::new(()) };
        Login::Token { source: Box::new(source), extensions: self.extensions.clone() }
    }
}

/// Returns true for a setting that this module reads. librdkafka is built without these settings.
pub(super) fn is_setting(name: &str) -> bool {
    name.starts_with("sasl.oauthbearer.") || name.starts_with("https.ca.")
}

/// Returns the login that the properties describe, or the reason why they describe none. It has no secret.
pub(super) fn read(properties: &[Property]) -> Result<OAuth, String> {
    let mut written = Written { properties, options: BTreeMap::new() };
    if let Some(text) = written.property("sasl.jaas.config") {
        written.options = parse_jaas(text).map_err(|error| format!("sasl.jaas.config: {error}"))?.options;
    }
    let is_known = |name: &str| OPTIONS.contains(&name) || name.starts_with(EXTENSION);
    if let Some(unknown) = written.options.keys().find(|name| !is_known(name)) {
        return Err(format!(
            "sasl.jaas.config: this client can't honour the option {unknown}: it has {}",
            OPTIONS.join(", ")
        ));
    }
    Ok(OAuth { tokens: Arc::new(Tokens::new(written.issuer()?)), extensions: written.extensions()? })
}

impl<'a> Written<'a> {
    fn property(&self, key: &str) -> Option<&'a str> {
        let found = self.properties.iter().rfind(|property| property.key == key);
        found.map(|property| property.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns the value of the first of these properties, or else of the login module's option.
    fn value(&self, keys: &[&str], option: &str) -> Option<&str> {
        keys.iter()
            .find_map(|key| self.property(key))
            .or_else(|| self.options.get(option).map(String::as_str))
    }

    fn issuer(&self) -> Result<Issuer, String> {
        let url = self.property(ENDPOINT).map(str::trim);
        let url = url.ok_or_else(|| {
            format!("OAUTHBEARER needs the address at which it gets tokens: set {ENDPOINT}")
        })?;
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            return Ok(Issuer::File(PathBuf::from(path)));
        }
        if !url.starts_with("https://") && !url.starts_with("http://") {
            return Err(format!("{ENDPOINT} must begin with https://, http:// or file:"));
        }
        let credential = |name: &str, option: &str| {
            let of_librdkafka = format!("sasl.oauthbearer.client.{name}");
            let of_java = format!("sasl.oauthbearer.client.credentials.client.{name}");
            let missing = || {
                format!(
                    "OAUTHBEARER needs the client's {name}: set {of_librdkafka}, or {option} in sasl.jaas.config"
                )
            };
            self.value(&[&of_java, &of_librdkafka], option).ok_or_else(missing)
        };
        let is_encoded = self
            .property("sasl.oauthbearer.header.urlencode")
            .is_some_and(|is| is.eq_ignore_ascii_case("true"));
        let credentials = ClientCredentials {
            url: url.to_owned(),
            id: credential("id", "clientId")?.to_owned(),
            secret: Zeroizing::new(credential("secret", "clientSecret")?.to_owned()),
            is_encoded,
            scope: self.value(&["sasl.oauthbearer.scope"], "scope").map(str::to_owned),
        };
        Ok(Issuer::endpoint(credentials, self.trust()?))
    }

    /// Returns the authorities of the token endpoint: those that the file names, or else the public ones and those of
    /// this machine.
    fn trust(&self) -> Result<Trust, String> {
        let path =
            self.value(&["https.ca.location"], "ssl.truststore.location").filter(|path| *path != "probe");
        let (file, place) = match (self.property("https.ca.pem"), path) {
            (Some(text), _) => (Zeroizing::new(text.as_bytes().to_vec()), "https.ca.pem".to_owned()),
            (None, Some(path)) => tls::read(Path::new(path)).map_err(|failure| failure.to_string())?,
            (None, None) => return Ok(usual_trust(Vec::new())),
        };
        let password = self.options.get("ssl.truststore.password").map(String::as_str);
        let trust = read_truststore(&file, password, &place).and_then(|found| Trust::new(found, &place));
        trust.map_err(|error| error.to_string())
    }

    fn extensions(&self) -> Result<Vec<(String, String)>, String> {
        let of_java = self
            .options
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(EXTENSION)?, value.as_str())));
        let of_librdkafka =
            self.property("sasl.oauthbearer.extensions").into_iter().flat_map(|list| list.split(','));
        let of_librdkafka = of_librdkafka.map(|pair| pair.trim().split_once('=').unwrap_or(("", "")));
        let checked = |(name, value): (&str, &str)| {
            let is_name =
                !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            match is_name && !value.contains(char::is_control) {
                true => Ok((name.to_owned(), value.to_owned())),
                false => {
                    Err("an extension of OAUTHBEARER is invalid: write NAME=VALUE, with a name of letters"
                        .to_owned())
                }
            }
        };
        of_java.chain(of_librdkafka).map(checked).collect()
    }
}
