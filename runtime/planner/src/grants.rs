//! Grants of plugins: the interfaces of the host that a plugin may import, and the resources that each interface may
//! access. A pipeline defines them. A source or sink is also granted the topics that it names.

mod http;
mod tcp;
mod tls_options;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use millstream_base::bucket::S3Url;

pub use self::http::{HostGrant, HostGrantError};
pub use self::tcp::TcpGrant;
pub use self::tls_options::TlsOptionError;

pub use self::http::{Origin, OriginHost, Scheme};
pub use self::tls_options::{TlsMode, TlsOptions};

/// Maximum number of grants of one plugin, of all kinds together.
const GRANTS_MAX: usize = 100;
const GRANT_BYTES_MAX: usize = 4096;

/// The resources that a pipeline grants to a plugin. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Grants {
    /// Names of secrets.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
    /// Paths of files, by the names that the plugin uses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// Paths of directories that the plugin may list and read, by the names that it uses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub read: BTreeMap<String, String>,
    /// The same for directories that it may change, too.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub write: BTreeMap<String, String>,
    /// Hosts to which the plugin may send requests.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub http: BTreeSet<HostGrant>,
    /// Hosts and ports to which the plugin may connect.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tcp: BTreeSet<TcpGrant>,
    /// Folders in S3 for which the node signs the plugin's requests.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub s3: BTreeSet<S3Url>,
    /// Subjects that the plugin may read if the registry has access control. `*` at the end stands for any text.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub subjects: BTreeSet<String>,
}

/// The access that a plugin has to a granted directory. Writing includes reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

impl Access {
    /// Returns the key of the grant, which is a verb.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

/// Grants that exceed the limits or are malformed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantsError {
    #[error("{0} grants are more than the {GRANTS_MAX} that a plugin may have")]
    Count(usize),
    #[error("a grant is empty, has more than {GRANT_BYTES_MAX} bytes, or control characters in it")]
    Text,
    #[error("directory {0:?} is in \"read\" and in \"write\": give the two different names")]
    Twice(String),
    #[error("{0} is granted twice with different options: join them with \"&\"")]
    Options(String),
}

impl Grants {
    /// Returns the kind and the text of each grant.
    fn each(&self) -> impl Iterator<Item = (&'static str, String)> {
        let Self { secrets, files, http, tcp, s3, subjects, read: _, write: _ } = self;
        let secrets = secrets.iter().map(|name| ("secret", name.clone()));
        let files = files.iter().map(|(name, path)| ("file", format!("{name}={path}")));
        let http = http.iter().map(|host| ("host", host.to_string()));
        let tcp = tcp.iter().map(|host| ("host", host.to_string()));
        let s3 = s3.iter().map(|folder| ("folder", folder.to_string()));
        let subjects = subjects.iter().map(|name| ("subject", name.clone()));
        let directories =
            self.directories().map(|(access, name, path)| (access.verb(), format!("{name}={path}")));
        secrets.chain(files).chain(directories).chain(http).chain(tcp).chain(s3).chain(subjects)
    }

    /// Returns the access, the name and the path of each granted directory.
    pub fn directories(&self) -> impl Iterator<Item = (Access, &str, &str)> {
        let both = [(Access::Read, &self.read), (Access::Write, &self.write)].into_iter();
        both.flat_map(|(access, paths)| {
            paths.iter().map(move |(name, path)| (access, name.as_str(), path.as_str()))
        })
    }

    /// Returns the secrets that the plugin may read, and those that only the host reads, for TLS.
    pub fn used_secrets(&self) -> BTreeSet<&String> {
        self.secrets.iter().chain(self.tcp.iter().flat_map(|grant| grant.options.secrets())).collect()
    }

    /// True if a source or sink may send HTTP requests.
    pub fn allows_requests(&self) -> bool {
        !self.http.is_empty() || !self.s3.is_empty()
    }

    /// True if the subject is granted.
    pub fn has_subject(&self, subject: &str) -> bool {
        let mut prefixes = self.subjects.iter().filter_map(|granted| granted.strip_suffix('*'));
        self.subjects.contains(subject) || prefixes.any(|prefix| subject.starts_with(prefix))
    }

    /// Returns the grants as texts for people, such as "secret token".
    pub fn texts(&self) -> Vec<String> {
        self.each().map(|(kind, what)| format!("{kind} {what}")).collect()
    }

    /// Returns the grants that `other` does not have.
    pub fn missing_from(&self, other: &Self) -> Vec<String> {
        let others = other.texts();
        self.texts().into_iter().filter(|text| !others.contains(text)).collect()
    }

    /// Adds the grants of `other`. If both have a file or directory of the same name, or options for the same
    /// host, those of `other` are used.
    pub fn add(&mut self, other: Self) {
        let Self { secrets, files, read, write, http, tcp, s3, subjects } = other;
        self.secrets.extend(secrets);
        self.files.extend(files);
        self.read.retain(|name, _| !write.contains_key(name));
        self.write.retain(|name, _| !read.contains_key(name));
        self.read.extend(read);
        self.write.extend(write);
        self.http.extend(http);
        self.tcp.retain(|own| !tcp.iter().any(|new| new.contradicts(own)));
        self.tcp.extend(tcp);
        self.s3.extend(s3);
        self.subjects.extend(subjects);
    }

    /// Checks the limits of grants from a request before they are stored. The named resources are checked together
    /// with the plugin.
    pub fn validate(&self) -> Result<(), GrantsError> {
        let count = self.each().count();
        if count > GRANTS_MAX {
            return Err(GrantsError::Count(count));
        }
        if let Some(name) = self.read.keys().find(|name| self.write.contains_key(*name)) {
            return Err(GrantsError::Twice(name.clone()));
        }
        if let Some(grant) = self.tcp.iter().find(|one| self.tcp.iter().any(|other| one.contradicts(other))) {
            return Err(GrantsError::Options(grant.host()));
        }
        let is_legal =
            |text: &str| (1..=GRANT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        match self.each().all(|(_, what)| is_legal(&what)) {
            true => Ok(()),
            false => Err(GrantsError::Text),
        }
    }
}

/// The kind of a producer or consumer plugin. Some interfaces are only for one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RunnerKind {
    /// A producer plugin. It is not a member of a consumer group and stores its own position.
    Source,
    /// A consumer plugin, which is a member of a consumer group.
    Sink,
}

impl RunnerKind {
    /// Returns the name of the kind, for messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }
}

/// An interface that not every plugin may import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Capability {
    Consumer,
    Producer,
    Positions,
    Secrets,
    Files,
    Http,
    Directories,
    Tcp,
}

impl Capability {
    /// Returns the capability that an import requires, or `None` if the import needs no grant or cannot be granted.
    pub fn of_import(import: &str) -> Option<Self> {
        const NAMES: &[(&str, Capability)] = &[
            ("millstream:plugin/consumer@", Capability::Consumer),
            ("millstream:queue/", Capability::Consumer),
            ("millstream:plugin/producer@", Capability::Producer),
            ("millstream:plugin/positions@", Capability::Positions),
            ("millstream:plugin/secrets@", Capability::Secrets),
            ("millstream:plugin/files@", Capability::Files),
            ("millstream:plugin/http@", Capability::Http),
            ("millstream:directories/", Capability::Directories),
            ("millstream:tcp/", Capability::Tcp),
            ("wasi:http/types@", Capability::Http),
            ("wasi:http/outgoing-handler@", Capability::Http),
        ];
        NAMES.iter().find(|(name, _)| import.starts_with(name)).map(|(_, capability)| *capability)
    }

    /// Returns the name of the interface that requires this capability.
    pub fn interface(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Producer => "producer",
            Self::Positions => "positions",
            Self::Secrets => "secrets",
            Self::Files => "files",
            Self::Http => "http",
            Self::Tcp => "tcp",
            Self::Directories => "directories",
        }
    }

    /// Returns the option of `millstream plugin approve` that grants the capability, or `None` if it depends on the
    /// plugin's place in the pipeline.
    pub fn option(self) -> Option<&'static str> {
        match self {
            Self::Consumer | Self::Producer | Self::Positions => None,
            Self::Secrets => Some("--secret NAME"),
            Self::Files => Some("--file NAME=PATH"),
            Self::Http => Some("--http https://HOST"),
            Self::Tcp => Some("--tcp HOST:PORT"),
            Self::Directories => Some("--read NAME=PATH or --write NAME=PATH"),
        }
    }

    /// Returns instructions for granting the capability.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Consumer => "use the plugin in \"sinks\", which read topics",
            Self::Producer => "add \"to: TOPIC\"",
            Self::Positions => {
                "use the plugin in \"sources\": the position of a sink is its committed offsets"
            }
            Self::Secrets => "to allow it, add \"grants: {secrets: [NAME]}\" to the plugin",
            Self::Files => "to allow it, add \"grants: {files: {NAME: PATH}}\" to the plugin",
            Self::Http => "to allow it, add \"grants: {http: [\"https://HOST\"]}\" to the plugin",
            Self::Tcp => "to allow it, add \"grants: {tcp: [\"HOST:PORT\"]}\" to the plugin",
            Self::Directories => {
                "to allow it, add \"grants: {read: {NAME: PATH}}\" or \"grants: {write: {NAME: PATH}}\" to the plugin"
            }
        }
    }

    /// True if the capability is granted to a plugin in a source or sink, or in a transform if `kind` is `None`.
    pub fn is_granted(self, kind: Option<RunnerKind>, writes: bool, grants: &Grants) -> bool {
        match self {
            Self::Consumer => kind == Some(RunnerKind::Sink),
            Self::Producer => kind.is_some() && writes,
            Self::Positions => kind == Some(RunnerKind::Source),
            // A plugin that may reach other hosts may need secrets for authentication. Each secret must still be granted
            // by name.
            Self::Secrets => !grants.secrets.is_empty() || grants.allows_requests() || !grants.tcp.is_empty(),
            Self::Files => !grants.files.is_empty(),
            Self::Http => grants.allows_requests(),
            Self::Tcp => !grants.tcp.is_empty(),
            Self::Directories => grants.directories().next().is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(secrets: &[&str], files: &[(&str, &str)]) -> Grants {
        let secrets = secrets.iter().map(ToString::to_string).collect();
        Grants {
            secrets,
            files: files.iter().map(|(name, path)| (name.to_string(), path.to_string())).collect(),
            ..Grants::default()
        }
    }

    #[test]
    fn grants_are_added_and_compared_one_by_one() {
        let mut all = grants(&["a"], &[("f", "old")]);
        all.add(grants(&["b"], &[("f", "new"), ("g", "x")]));
        assert_eq!(all, grants(&["a", "b"], &[("f", "new"), ("g", "x")]));
        assert_eq!(all.missing_from(&all), [""; 0]);
        assert_eq!(grants(&["a"], &[]).missing_from(&all), [""; 0]);
        // Another path under the same name is another grant.
        assert_eq!(
            all.missing_from(&grants(&["b"], &[("f", "old")])),
            ["secret a", "file f=new", "file g=x"]
        );
        assert_eq!(Grants::default().texts(), [""; 0]);
    }

    #[test]
    fn a_host_has_one_set_of_options() {
        let with = |secrets: &[&str]| Grants {
            tcp: secrets.iter().map(|name| format!("tls://db:1?sslcert={name}").parse().unwrap()).collect(),
            ..Grants::default()
        };
        assert_eq!(with(&["a", "b"]).validate(), Err(GrantsError::Options("tls://db:1".into())));
        let mut all = with(&["a"]);
        all.add(with(&["b"]));
        assert_eq!(all, with(&["b"]));
    }

    #[test]
    fn number_and_length_of_grants_are_limited() {
        assert_eq!(grants(&["a"], &[("f", "x")]).validate(), Ok(()));
        let many: Vec<String> = (0..=GRANTS_MAX).map(|number| number.to_string()).collect();
        let many = Grants { secrets: many.into_iter().collect(), ..Grants::default() };
        assert_eq!(many.validate(), Err(GrantsError::Count(GRANTS_MAX + 1)));
        for bad in ["", "a\nb", &"x".repeat(GRANT_BYTES_MAX + 1)] {
            assert_eq!(grants(&[bad], &[]).validate(), Err(GrantsError::Text));
        }
    }

    #[test]
    fn grants_are_stored_as_short_json_and_unknown_kinds_are_refused() {
        let text = serde_json::to_string(&grants(&["a"], &[])).unwrap();
        assert_eq!(text, r#"{"secrets":["a"]}"#);
        assert_eq!(serde_json::from_str::<Grants>(&text).unwrap(), grants(&["a"], &[]));
        assert_eq!(serde_json::from_str::<Grants>("{}").unwrap(), Grants::default());
        assert!(serde_json::from_str::<Grants>(r#"{"network":[]}"#).is_err());
    }
}
