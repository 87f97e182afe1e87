//! The settings `headers`, `query` and `basic_auth`. Their errors show no value, because it may be a password.

use std::collections::BTreeMap;

use millstream_sdk::{Result, run};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Headers that control how a message is sent. Only the node sets them.
const NODE_HEADERS: &str = "connection content-length expect host http2-settings keep-alive proxy-authenticate \
                            proxy-authorization proxy-connection te transfer-encoding upgrade";

/// A value in the configuration, or `{secret: NAME, prefix: TEXT}`.
pub(crate) enum Text {
    Plain(String),
    Secret { name: String, prefix: String },
}

/// Headers by their names in lower case.
#[derive(Deserialize, Default)]
#[serde(try_from = "Value")]
pub struct Headers(pub(crate) BTreeMap<String, Text>);

/// Parameters of the URL's query whose values are secrets.
#[derive(Deserialize, Default)]
#[serde(try_from = "Value")]
pub struct Query(pub(crate) BTreeMap<String, Text>);

/// The user and the password of Basic authentication. Some APIs take a key as the user, and no password.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub struct BasicAuth {
    pub(crate) user: Text,
    pub(crate) password: Option<Text>,
}

impl Text {
    fn parse(value: Value, what: &str) -> Result<Self, String> {
        let invalid =
            || format!("{what} must be one line of text, or {{secret: NAME}} with an optional `prefix`");
        let line = |value| match value {
            Value::String(text) if !text.contains(char::is_control) => Ok(text),
            Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
            _ => Err(invalid()),
        };
        let Value::Object(mut fields) = value else { return line(value).map(Self::Plain) };
        let name = line(fields.remove("secret").unwrap_or_default())?;
        let prefix = fields.remove("prefix").map(line).transpose()?.unwrap_or_default();
        if fields.is_empty() { Ok(Self::Secret { name, prefix }) } else { Err(invalid()) }
    }

    fn parse_secret(value: Value, what: &str) -> Result<Self, String> {
        match value {
            Value::Object(_) => Self::parse(value, what),
            _ => Err(format!(
                "{what} must be a secret: write {{secret: NAME}}, and add NAME to `grants.secrets`"
            )),
        }
    }

    /// Returns the text for a header, in which the node replaces the reference by the secret.
    pub(crate) fn reference(&self) -> Result<String> {
        match self {
            Self::Plain(text) => Ok(text.clone()),
            Self::Secret { name, prefix } => Ok(format!("{prefix}{}", run::secret_reference(name)?)),
        }
    }

    /// Returns the text with the secret itself, for the places in which it must be encoded.
    pub(crate) fn reveal(&self) -> Result<Vec<u8>> {
        match self {
            Self::Plain(text) => Ok(text.clone().into_bytes()),
            Self::Secret { name, prefix } => Ok([prefix.as_bytes(), &run::secret(name)?].concat()),
        }
    }
}

impl Headers {
    /// Returns true if there is a header with this name, which must be in lower case.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}

impl TryFrom<Value> for Headers {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let mut headers = BTreeMap::new();
        for (name, value) in mapping(value, "`headers` must be a mapping: {NAME: VALUE}")? {
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
            if name.is_empty() || !name.bytes().all(is_token) {
                return Err("`headers` has an invalid name: use letters, digits and \"-\"".to_owned());
            }
            let lower = name.to_ascii_lowercase();
            if NODE_HEADERS.split(' ').any(|own| own == lower) {
                return Err(format!("only the node can set the header {name}: remove it from `headers`"));
            }
            if headers.insert(lower, Text::parse(value, &format!("the header {name}"))?).is_some() {
                return Err(format!("`headers` has {name} twice: join the values with a comma"));
            }
        }
        Ok(Self(headers))
    }
}

impl TryFrom<Value> for Query {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let parameter = |(name, value): (String, Value)| {
            Text::parse_secret(value, &format!("{name:?} in `query`")).map(|text| (name, text))
        };
        let parameters = mapping(value, "`query` must be a mapping: {PARAMETER: {secret: NAME}}")?;
        parameters.into_iter().map(parameter).collect::<Result<_, _>>().map(Self)
    }
}

impl TryFrom<Value> for BasicAuth {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        const FORM: &str = "`basic_auth` must be {user: USER, password: {secret: NAME}}";
        let mut fields = mapping(value, FORM)?;
        let user = Text::parse(fields.remove("user").ok_or(FORM)?, "the user of `basic_auth`")?;
        let password = fields.remove("password").map(|value| Text::parse_secret(value, "the password"));
        if fields.is_empty() {
            Ok(Self { user, password: password.transpose()? })
        } else {
            Err(FORM.to_owned())
        }
    }
}

fn mapping(value: Value, error: &str) -> Result<Map<String, Value>, String> {
    match value {
        Value::Object(fields) => Ok(fields),
        Value::Null => Ok(Map::new()),
        _ => Err(error.to_owned()),
    }
}
