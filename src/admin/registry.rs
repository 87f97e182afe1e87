//! The schema registry of a command, which is that of a node or any other one: its login, and its errors in words.

use std::env;
use std::time::Duration;

use millstream_auth::{ExpectedName, Trust, certificates};
pub(crate) use millstream_codecs::registry_client::path_of;
use millstream_codecs::registry_client::{Cause, Client, Refusal, authorization};
use millstream_http::{tls_config, usual_trust};
use millstream_registry::Reference;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ureq::http::{Method, Uri};
use zeroize::Zeroizing;

use crate::admin::client::AdminClient;
use crate::admin::credentials::{StoredCredentials, authority_of_environment};
use crate::input::url::UrlParts;
use crate::terminal::failure::Failure;

/// The variable with the login for `--registry`.
pub(crate) const REGISTRY_LOGIN: &str = "MILLSTREAM_REGISTRY_LOGIN";

/// A schema, as the registry takes and returns it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definition {
    #[serde(rename = "schemaType", default = "avro")]
    pub(crate) format: String,
    pub(crate) schema: String,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Value>,
    /// Confluent's data rules, which serializers run.
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub(crate) rules: Option<Value>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: u32,
    #[serde(flatten)]
    pub(crate) definition: Definition,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) guid: Option<String>,
}

fn avro() -> String {
    "AVRO".to_owned()
}

fn null_as_empty<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Reference>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

pub(crate) enum RegistryClient {
    Node(AdminClient),
    /// The URL has no login in it, so messages may show it.
    Other {
        client: Client,
        variable: &'static str,
    },
}

impl RegistryClient {
    /// Creates the client of the registry at a URL. It logs in with the first of: `login`, the login in the URL, that in
    /// the environment `variable`, and that of `millstream login` for this address. It never sends `MILLSTREAM_TOKEN`.
    pub(crate) fn at(
        url: &str,
        login: Option<Zeroizing<String>>,
        variable: &'static str,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (origin, path, login_in_url) = split_url(url).map_err(Failure::usage)?;
        let stored = StoredCredentials::read()?.0.remove(&origin);
        let login = login
            .or(login_in_url)
            .or_else(|| env::var(variable).ok().filter(|login| !login.is_empty()).map(Zeroizing::new))
            .or_else(|| stored.as_ref().map(|stored| Zeroizing::new(stored.token.clone())));
        let invalid = || Failure::usage("the registry's login is neither USER:PASSWORD nor a token");
        let header = |login: &str| authorization(login.trim_end_matches(['\r', '\n'])).ok_or_else(invalid);
        let login = login.map(|login| header(&login)).transpose()?;
        let mut trust = Trust::default();
        if origin.starts_with("https:") {
            let texts = [authority_of_environment()?, stored.and_then(|stored| stored.authority.clone())];
            let named = texts.iter().flatten().flat_map(|text| certificates(text.as_bytes(), ""));
            trust = usual_trust(named.flatten().collect());
        }
        let config = millstream_http::config(timeout).proxy(None);
        let agent = millstream_http::agent(config, tls_config(trust, ExpectedName::Host, None));
        Ok(Self::Other { client: Client::new(agent, vec![origin + &path], login), variable })
    }

    pub(crate) fn address(&self) -> &str {
        match self {
            Self::Node(client) => client.address(),
            Self::Other { client, .. } => client.url(),
        }
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.send(Method::GET, path, &())
    }

    /// Like `get`, but returns none for a subject, a version, a schema or a setting that does not exist.
    pub(crate) fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        found(self.get(path))
    }

    /// Returns the numbers of a subject's versions; none if there is no such subject.
    pub(crate) fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>, Failure> {
        let path = format!("{}/versions?deleted={deleted}", path_of("/subjects", subject));
        Ok(self.find(&path)?.unwrap_or_default())
    }

    /// Returns a version by its number, even if it is soft-deleted, or the latest one.
    pub(crate) fn version(&self, subject: &str, number: Option<i32>) -> Result<Version, Failure> {
        let version = number.map_or_else(|| "latest".to_owned(), |number| format!("{number}?deleted=true"));
        self.get(&format!("{}/versions/{version}", path_of("/subjects", subject)))
    }

    /// Returns the version of a subject that has this schema.
    pub(crate) fn look_up(
        &self,
        subject: &str,
        definition: &Definition,
        query: &str,
    ) -> Result<Option<Version>, Failure> {
        found(self.send(Method::POST, &format!("{}?{query}", path_of("/subjects", subject)), definition))
    }

    /// Sends a request. Only POST and PUT send the body.
    pub(crate) fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let has_body = method == Method::POST || method == Method::PUT;
        let body =
            has_body.then(|| serde_json::to_string(body).expect("requests are texts, numbers and lists"));
        let answer = match self {
            Self::Node(admin) => {
                let client = Client::new(admin.agent.clone(), vec![admin.url("/registry")?], None);
                client.call::<T>(&method, path, body.as_deref())
            }
            Self::Other { client, .. } => client.call::<T>(&method, path, body.as_deref()),
        };
        answer.map_err(|error| self.explain(error.cause))
    }

    fn explain(&self, cause: Cause) -> Failure {
        let (status, Refusal { error_code, message, error }) = match (self, cause) {
            (_, Cause::Answer(status, refusal)) => (status, refusal),
            (Self::Node(admin), Cause::NoAnswer(error)) => return admin.unreachable(&error),
            (_, Cause::NoAnswer(error) | Cause::Unreadable(error)) => return self.unusable(error),
        };
        let address = self.address().to_owned();
        match (self, status.as_u16()) {
            (Self::Other { variable, .. }, 401) => self.unusable(format_args!(
                "it needs a valid login: set {variable} to USER:PASSWORD, or to a token"
            )),
            (_, 200..=299) => self.unusable(NOT_A_REGISTRY),
            (_, 300..=399) => self.unusable("it answers with a redirect: name the URL that it leads to"),
            (_, 404) if error_code < 40400 => self.unusable(NOT_A_REGISTRY),
            _ if error_code > 0 => Failure::Registry { address, code: error_code, reason: message },
            _ if error.is_empty() => self.unusable(format_args!("it answers {status}")),
            _ => Failure::Admin { address, reason: error },
        }
    }

    fn unusable(&self, reason: impl ToString) -> Failure {
        Failure::client(format!("use the schema registry at {}", self.address()), reason)
    }
}

const NOT_A_REGISTRY: &str =
    "it does not answer like a schema registry: that of a Millstream node is at http://ADMIN/registry";

/// Turns the registry's "not found" into none.
pub(crate) fn found<T>(answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match answer {
        Err(Failure::Registry { code: 40400..=40499, .. }) => Ok(None),
        answer => answer.map(Some),
    }
}

/// Returns the origin of a URL, its path, and the login in it. No error quotes the URL.
fn split_url(url: &str) -> Result<(String, String, Option<Zeroizing<String>>), &'static str> {
    let parts = UrlParts::of(url.trim());
    let (host, path) = parts.rest.split_at(parts.rest.find('/').unwrap_or(parts.rest.len()));
    let origin = format!("{}://{host}", parts.scheme.as_deref().unwrap_or("http"));
    let uri = format!("{origin}{path}").parse::<Uri>().ok();
    let is_valid = uri.is_some_and(|uri| {
        let has_valid_port = uri.port_u16().is_some() || uri.host() == Some(host);
        matches!(uri.scheme_str(), Some("http" | "https")) && has_valid_port && uri.query().is_none()
    });
    if !is_valid {
        return Err(
            "the URL of the schema registry is not valid: write it like https://registry.example:8081",
        );
    }
    Ok((origin, path.trim_end_matches('/').to_owned(), parts.decoded_login().map(Zeroizing::new)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_is_taken_out_of_a_url() {
        let check = |url: &str, expected: &str, login: Option<&str>| {
            let (origin, path, found) = split_url(url).unwrap();
            assert_eq!((origin + &path).as_str(), expected);
            assert_eq!(found.as_ref().map(|login| login.as_str()), login);
        };
        check("host:8081/", "http://host:8081", None);
        check("http://[::1]:1/registry", "http://[::1]:1/registry", None);
        check("HTTPS://key:a/b+c@d%40%+1@host/api/", "https://host/api", Some("key:a/b+c@d@%+1"));
        for invalid in ["", "ftp://host", "http://user:secret", "http://host/?token=secret", "http://a b"] {
            assert!(split_url(invalid).is_err(), "{invalid}");
        }
    }
}
