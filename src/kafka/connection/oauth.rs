//! Reads the settings of the login OAUTHBEARER, with the names of Java's clients or of librdkafka.

mod tokens;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millstream_auth::{Property, Trust, parse_jaas, read_truststore};
use millstream_base::gather::Gather as _;
use millstream_client::{Login, TokenError};
use millstream_http::usual_trust;
use zeroize::Zeroizing;

use self::tokens::{AsyncTokens, ClientCredentials, Issuer, Tokens};
use super::{msk, tls};

const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const CA_LOCATION: &str = "https.ca.location";
const CA_PEM: &str = "https.ca.pem";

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
    /// The settings of `-X`. Each overrides the file, whichever name the file uses for it.
    chosen: &'a [Property],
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
/// `chosen` are the settings of `-X`.
pub(super) fn read(
    properties: &[Property],
    chosen: &[Property],
    bootstrap: &str,
    is_msk: bool,
) -> Result<OAuth, String> {
    let written = Written::new(properties, chosen)?;
    if is_msk || msk::HANDLER_KEYS.iter().filter_map(|key| written.property(key)).any(msk::is_handler) {
        let issuer = Issuer::Msk(Box::new(msk::tokens(bootstrap, &written.options)?));
        return Ok(OAuth { tokens: Arc::new(Tokens::new(issuer)), extensions: Vec::new() });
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
    fn new(properties: &'a [Property], chosen: &'a [Property]) -> Result<Self, String> {
        let mut written = Self { properties, options: BTreeMap::new(), chosen };
        if let Some(text) = written.property("sasl.jaas.config") {
            written.options = parse_jaas(text).map_err(|error| format!("sasl.jaas.config: {error}"))?.options;
        }
        Ok(written)
    }

    fn last_chosen(&self, keys: &[&str]) -> Option<&'a Property> {
        self.chosen.iter().rfind(|property| keys.contains(&property.key.as_str()))
    }

    fn property(&self, key: &str) -> Option<&'a str> {
        let found = self.properties.iter().chain(self.chosen).rfind(|property| property.key == key);
        found.map(|property| property.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns the value of `-X`, or of the first of these properties, or else of the login module's option.
    fn value(&self, keys: &[&str], option: &str) -> Option<&str> {
        if let Some(chosen) = self.last_chosen(keys) {
            return self.property(&chosen.key);
        }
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
        let path = self.value(&[CA_LOCATION], "ssl.truststore.location").filter(|path| *path != "probe");
        let is_path_chosen = self
            .last_chosen(&[CA_LOCATION, CA_PEM])
            .is_some_and(|of| of.key == CA_LOCATION && !of.value.is_empty());
        let (file, place) = match (self.property(CA_PEM).filter(|_| !is_path_chosen), path) {
            (Some(text), _) => (Zeroizing::new(text.as_bytes().to_vec()), CA_PEM.to_owned()),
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
            .filter(|_| self.last_chosen(&[EXTENSIONS]).is_none())
            .filter_map(|(name, value)| Some((name.strip_prefix(EXTENSION)?, value.as_str())));
        let of_librdkafka = self.property(EXTENSIONS).into_iter().flat_map(|list| list.split(','));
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
        // The last value of a repeated name takes effect.
        let by_name: BTreeMap<&str, &str> = of_java.chain(of_librdkafka).gather();
        by_name.into_iter().map(checked).collect()
    }
}

#[cfg(test)]
mod tests {
    use millstream_auth::parse_properties;

    use super::*;

    const FILE: &str = r#"sasl.oauthbearer.token.endpoint.url=https://login.invalid/token
sasl.oauthbearer.client.credentials.client.id=file
sasl.oauthbearer.client.credentials.client.secret=file
sasl.oauthbearer.extensions=pool=list
sasl.jaas.config=a.OAuthBearerLoginModule required scope="jaas" extension_cluster="jaas" extension_pool="jaas";
https.ca.pem=invalid"#;

    #[test]
    fn a_chosen_setting_overrides_the_file_under_any_name() {
        let file = parse_properties(FILE).unwrap();
        let chosen = "sasl.oauthbearer.client.id=id\nsasl.oauthbearer.client.secret=secret\n\
            sasl.oauthbearer.scope=\nsasl.oauthbearer.extensions=pool=chosen\nhttps.ca.location=probe";
        let chosen = parse_properties(chosen).unwrap();
        assert!(Written::new(&file, &[]).unwrap().trust().is_err());
        let written = Written::new(&file, &chosen).unwrap();
        let Issuer::Endpoint(credentials, _) = written.issuer().unwrap() else {
            panic!("the URL is not a file")
        };
        assert_eq!(credentials.id, "id");
        assert_eq!(credentials.secret.as_str(), "secret");
        assert_eq!(credentials.scope, None);
        assert_eq!(written.extensions().unwrap(), [("pool".to_owned(), "chosen".to_owned())]);
    }

    #[test]
    fn an_extension_is_sent_once() {
        let file = parse_properties(FILE).unwrap();
        let expected = [("cluster".to_owned(), "jaas".to_owned()), ("pool".to_owned(), "list".to_owned())];
        assert_eq!(Written::new(&file, &[]).unwrap().extensions().unwrap(), expected);
    }
}
