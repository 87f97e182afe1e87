//! The node's keys about AWS, and the standard variables of AWS.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use http::Uri;
use millstream_auth::{ExpectedName, certificates};
use millstream_base::bucket::S3Url;
use millstream_http::rustls::ClientConfig;
use millstream_http::rustls::pki_types::CertificateDer;

/// The keys of a node that this crate reads. None of them has a secret.
pub const KEYS: [&str; 9] = [
    "aws.credentials",
    "aws.credentials.file",
    "plugin.s3.urls",
    "s3.ca.file",
    "s3.checksum",
    "s3.endpoint",
    "s3.path.style",
    "s3.region",
    "s3.sse.kms.key.id",
];

/// Values by the names of keys and of variables.
#[derive(Clone, Default)]
pub struct Settings(BTreeMap<String, String>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} {problem}")]
pub struct SettingsError {
    pub name: &'static str,
    pub problem: String,
}

pub(crate) fn wrong(name: &'static str, problem: impl Into<String>) -> SettingsError {
    SettingsError { name, problem: problem.into() }
}

impl Settings {
    /// `value_of` is called with each of [`KEYS`]. The variables are those of this process.
    pub fn new(value_of: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut settings = Self::default();
        for (name, value) in std::env::vars_os() {
            if let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_") || *name == "HOME") {
                settings.set(name, &value.to_string_lossy());
            }
        }
        for key in KEYS {
            settings.set(key, &value_of(key).unwrap_or_default());
        }
        settings
    }

    /// Takes the keys from variables like `MILLSTREAM_CONFIG_S3_ENDPOINT`.
    pub fn from_environment() -> Self {
        Self::new(&|key| {
            std::env::var(format!("MILLSTREAM_CONFIG_{}", key.to_uppercase().replace('.', "_"))).ok()
        })
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.trim().to_owned());
    }

    /// Returns a value unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the first of these names that has a value, and the value.
    pub(crate) fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|name| Some((*name, self.get(name)?)))
    }

    /// Returns a value that must be one of `valid`.
    pub(crate) fn choice(
        &self,
        name: &'static str,
        valid: &[&'static str],
    ) -> Result<Option<&'static str>, SettingsError> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let found = valid.iter().copied().find(|valid| valid.eq_ignore_ascii_case(value));
        found.map(Some).ok_or_else(|| wrong(name, format!("must be one of {}", valid.join(", "))))
    }

    /// Returns the first of these URLs that is set, without a slash at its end.
    pub(crate) fn url(&self, names: &[&'static str]) -> Result<Option<String>, SettingsError> {
        let Some((name, text)) = self.first(names) else { return Ok(None) };
        let url = url::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.filter(|url| !url.authority().contains('@') && url.as_str().parse::<Uri>().is_ok());
        let url = url.ok_or_else(|| wrong(name, "must be like https://HOST:PORT, without a user"))?;
        Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
    }

    /// Returns the first of these regions that is set.
    pub(crate) fn region(&self, names: &[&'static str]) -> Result<Option<&str>, SettingsError> {
        match self.first(names) {
            Some((name, region)) if !is_word(region) => Err(wrong(name, "must be a name like eu-west-1")),
            found => Ok(found.map(|(_, region)| region)),
        }
    }

    pub(crate) fn plugin_urls(&self) -> Result<Vec<S3Url>, SettingsError> {
        let texts = self.get("plugin.s3.urls").unwrap_or_default().split_terminator(',');
        let invalid = |error| wrong("plugin.s3.urls", format!("has an invalid URL: {error}"));
        texts.map(|text| text.trim().parse().map_err(invalid)).collect()
    }

    pub(crate) fn tls(&self) -> Result<Tls, SettingsError> {
        let Some((name, path)) = self.first(&["s3.ca.file", "AWS_CA_BUNDLE"]) else {
            return Ok(Tls::default());
        };
        let text = std::fs::read(path).map_err(|error| wrong(name, format!("can't be read: {error}")))?;
        let authorities =
            certificates(&text, path).map_err(|error| wrong(name, format!("is invalid: {error}")))?;
        Ok(Tls { authorities, config: OnceLock::new() })
    }
}

/// The trusted authorities. Those of the system are read at the first request, which most nodes never send.
#[derive(Default)]
pub(crate) struct Tls {
    authorities: Vec<CertificateDer<'static>>,
    config: OnceLock<ClientConfig>,
}

impl Tls {
    pub(crate) fn config(&self) -> ClientConfig {
        let trust = || millstream_http::usual_trust(self.authorities.clone());
        self.config.get_or_init(|| millstream_http::tls_config(trust(), ExpectedName::Host, None)).clone()
    }
}

/// Returns true for the name of a region or of an error.
pub(crate) fn is_word(text: &str) -> bool {
    text.len() < 60 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte))
}

/// Returns the URL of a service of AWS.
pub(crate) fn aws_url(service: &str, region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{country}")
}
