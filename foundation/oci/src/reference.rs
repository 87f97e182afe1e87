//! Parses references: `oci://HOST/NAME:TAG` and `oci://HOST/NAME@sha256:DIGITS`.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use crate::digest::Digest;

const SCHEME: &str = "oci://";
const DEFAULT_TAG: &str = "latest";
const NAME_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 128;

pub(crate) const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_API: &str = "registry-1.docker.io";
const DOCKER_HUB_ALIASES: [&str; 3] = [DOCKER_HUB_API, "index.docker.io", "registry.hub.docker.com"];

/// A plugin in a registry. If it has a digest, its tag is only a comment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    registry: String,
    pub(crate) repository: String,
    tag: Option<String>,
    pub(crate) digest: Option<Digest>,
}

/// The reason why a text is not a reference. It never quotes the text, which may have a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("the reference does not begin with oci://: write oci://HOST/NAME:TAG")]
    Scheme,
    #[error("the reference has a login: remove it, and use `docker login` or MILLSTREAM_OCI_USERNAME")]
    Login,
    #[error(
        "the reference needs a host and a name: write oci://HOST/NAME:TAG, with docker.io for Docker Hub"
    )]
    Incomplete,
    #[error("the host of the reference is not valid: write it like ghcr.io, localhost:5000 or [::1]:5000")]
    Host,
    #[error(
        "the name in the reference is not valid: use at most {NAME_BYTES_MAX} lowercase letters and digits, with \"/\", \
         \".\", \"_\" or \"-\" between them"
    )]
    Name,
    #[error(
        "the tag of the reference is not valid: use 1 to {TAG_BYTES_MAX} letters, digits, \"_\", \".\" and \"-\", and \
         begin with neither of the last two"
    )]
    Tag,
    #[error("the digest of the reference is not valid: write @sha256: and 64 lowercase hexadecimal digits")]
    Digest,
}

impl Reference {
    /// Returns the host, with its port if it has one.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    pub fn has_digest(&self) -> bool {
        self.digest.is_some()
    }

    /// Returns the last part of the repository's name.
    pub fn short_name(&self) -> &str {
        self.repository.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the reference to a digest in the same repository.
    #[must_use]
    pub fn pinned(&self, digest: &Digest) -> Self {
        Self { tag: None, digest: Some(digest.clone()), ..self.clone() }
    }

    pub(crate) fn tag(&self) -> &str {
        self.tag.as_deref().unwrap_or(DEFAULT_TAG)
    }

    /// Returns the host that serves the registry's API.
    pub(crate) fn api_host(&self) -> &str {
        if self.registry == DOCKER_HUB { DOCKER_HUB_API } else { &self.registry }
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        let rest = text.strip_prefix(SCHEME).ok_or(ReferenceError::Scheme)?;
        let (rest, digest) = match rest.split_once('@') {
            Some((_, after)) if after.contains('/') => return Err(ReferenceError::Login),
            Some((rest, digest)) => (rest, Some(Digest::parse(digest).ok_or(ReferenceError::Digest)?)),
            None => (rest, None),
        };
        let (host, rest) = rest.split_once('/').ok_or(ReferenceError::Incomplete)?;
        let (name, tag) = rest.split_once(':').map_or((rest, None), |(name, tag)| (name, Some(tag)));
        if host.is_empty() || name.is_empty() {
            return Err(ReferenceError::Incomplete);
        }
        if !is_host(host) {
            return Err(ReferenceError::Host);
        }
        if name.len() > NAME_BYTES_MAX || !name.split('/').all(is_name_part) {
            return Err(ReferenceError::Name);
        }
        if !tag.is_none_or(is_tag) {
            return Err(ReferenceError::Tag);
        }
        let registry = registry_name(host);
        let is_official = registry == DOCKER_HUB && !name.contains('/');
        let repository = if is_official { format!("library/{name}") } else { name.to_owned() };
        Ok(Self { registry, repository, tag: tag.map(str::to_owned), digest })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.registry, self.repository)?;
        if self.tag.is_some() || self.digest.is_none() {
            write!(f, ":{}", self.tag())?;
        }
        self.digest.iter().try_for_each(|digest| write!(f, "@{digest}"))
    }
}

/// Returns the name of a registry as references have it. `text` may be a URL, as in Docker's config.json.
pub(crate) fn registry_name(text: &str) -> String {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let host = rest.split('/').next().unwrap_or_default().trim().to_ascii_lowercase();
    if DOCKER_HUB_ALIASES.contains(&host.as_str()) { DOCKER_HUB.to_owned() } else { host }
}

fn is_host(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok_and(|port| port > 0);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.len() <= NAME_BYTES_MAX && host.split('.').all(is_label),
    };
    is_valid && port.is_none_or(is_port)
}

fn is_name_part(part: &str) -> bool {
    let is_plain = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
    let is_separator = |text: &str| [".", "_", "__"].contains(&text) || text.bytes().all(|byte| byte == b'-');
    part.starts_with(is_plain) && part.ends_with(is_plain) && part.split(is_plain).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    (1..=TAG_BYTES_MAX).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_shown_in_full() {
        let digest = Digest::of(b"");
        for (text, shown) in [
            ("GHCR.io/a/b--c__d.e:V1.0_x", "ghcr.io/a/b--c__d.e:V1.0_x"),
            ("localhost:5000/a", "localhost:5000/a:latest"),
            ("[::1]:5000/a:1", "[::1]:5000/a:1"),
            ("[::1]/a:1", "[::1]/a:1"),
            ("docker.io/a", "docker.io/library/a:latest"),
            ("index.docker.io/a/b:1", "docker.io/a/b:1"),
            (&format!("h/a@{digest}"), &format!("h/a@{digest}")),
            (&format!("h:1/a:1@{digest}"), &format!("h:1/a:1@{digest}")),
        ] {
            let reference: Reference = format!("oci://{text}").parse().unwrap();
            assert_eq!(reference.to_string(), format!("oci://{shown}"));
        }
        assert_eq!("oci://docker.io/a".parse::<Reference>().unwrap().api_host(), "registry-1.docker.io");
    }

    #[test]
    fn each_mistake_has_its_error() {
        let long = format!("h/{}", "a".repeat(256));
        let cases: [(ReferenceError, &[&str]); 6] = [
            (ReferenceError::Login, &["me:secret@h/a", "token@h/a", "me:se/cret@h/a"]),
            (ReferenceError::Incomplete, &["", "a:1", "h/", "/a", "h/:1"]),
            (ReferenceError::Host, &["h:x/a", "h:0/a", "h:65536/a", "h:/a", "a b/a", "::1/a", "https://h/a"]),
            (ReferenceError::Name, &["h/A", "h/a//b", "h/../b", "h/a/", "h/a?b", "h/a..b", "h/é", &long]),
            (ReferenceError::Tag, &["h/a:", "h/a:-1", "h/a:1:2", "h/a:1/b", "h/a:1+2", "h/a:1\n"]),
            (ReferenceError::Digest, &["h/a@", "h/a@sha256:12", "h/a@sha512:12", "h/a@latest"]),
        ];
        for (error, texts) in cases {
            for text in texts {
                assert_eq!(format!("oci://{text}").parse::<Reference>(), Err(error), "{text}");
            }
        }
        assert_eq!("h/a:1".parse::<Reference>(), Err(ReferenceError::Scheme));
    }
}
