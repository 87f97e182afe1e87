//! The sources of keys: variables, a file, and the three services that issue those of a role.

use std::fs::File;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::{Request, Response};
use jiff::Timestamp;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use serde_json::Value;
use ureq::Agent;
use url::{Host, Url, form_urlencoded};

use crate::failure::{RequestError, element, error_code};
use crate::settings::{Settings, SettingsError, Tls, aws_url, wrong};

const NAMES: [&str; 5] = ["environment", "file", "instance", "web-identity", "container"];

const INSTANCE_URL: &str = "http://169.254.169.254";
const INSTANCE_URL_V6: &str = "http://[fd00:ec2::254]";
const ECS_URL: &str = "http://169.254.170.2";
/// The agents of ECS and of EKS Pod Identity.
const AGENT_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
const TEXT_BYTES_MAX: u64 = 1024 * 1024;

pub(crate) struct Keys {
    pub(crate) credential: AwsCredential,
    pub(super) expires: Option<Timestamp>,
}

impl Keys {
    /// `names` are those of the id, the secret and the token.
    fn of<'a>(names: [&str; 3], field: &dyn Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let [id, secret, token] =
            names.map(|name| field(name).filter(|text| !text.is_empty()).map(str::to_owned));
        let expires = field("Expiration").and_then(|time| time.parse().ok());
        Some(Self { credential: AwsCredential { key_id: id?, secret_key: secret?, token }, expires })
    }

    fn of_json(server: &str, text: &str) -> Result<Self, RequestError> {
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        Self::of(["AccessKeyId", "SecretAccessKey", "Token"], &|name| json[name].as_str())
            .ok_or_else(|| RequestError::Passing(format!("{server} has sent no credentials")))
    }
}

/// The names in the environment, and in any case in a file.
const STATIC_NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

pub(super) enum Source {
    Environment(Settings),
    File {
        path: PathBuf,
        profile: String,
    },
    /// IMDSv2 of EC2.
    Instance {
        url: String,
        agent: Agent,
    },
    /// IRSA of EKS.
    WebIdentity {
        sts: Box<Sts>,
        token_file: PathBuf,
    },
    /// ECS, and Pod Identity of EKS.
    Container {
        url: String,
        agent: Agent,
        token: Option<String>,
        token_file: Option<PathBuf>,
    },
}

impl Source {
    pub(super) fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let name = settings.choice("aws.credentials", &NAMES)?.unwrap_or(NAMES[0]);
        let lacks = |variable| wrong("aws.credentials", format!("is {name}, which needs {variable}"));
        let needed = |variable| settings.get(variable).ok_or_else(|| lacks(variable));
        // A proxy would answer with its own role.
        let local_agent = || {
            let config = millstream_http::config(REQUEST_TIME_MAX).proxy(None).max_idle_connections(0);
            Ok(millstream_http::agent(config, settings.tls()?.config()))
        };
        if name != "file" && settings.get("aws.credentials.file").is_some() {
            return Err(wrong("aws.credentials.file", "has no effect: set aws.credentials to file"));
        }
        Ok(match name {
            "file" => {
                let named = settings.first(&["aws.credentials.file", "AWS_SHARED_CREDENTIALS_FILE"]);
                let usual = settings.get("HOME").map(|home| Path::new(home).join(".aws/credentials"));
                let path = named.map(|(_, path)| path.into()).or(usual);
                Self::File {
                    path: path.ok_or_else(|| lacks("aws.credentials.file"))?,
                    profile: settings.get("AWS_PROFILE").unwrap_or("default").to_owned(),
                }
            }
            "instance" => Self::Instance { url: instance_url(settings)?, agent: local_agent()? },
            "web-identity" => Self::WebIdentity {
                sts: Box::new(Sts::new(needed("AWS_ROLE_ARN")?, settings)?),
                token_file: needed("AWS_WEB_IDENTITY_TOKEN_FILE")?.into(),
            },
            "container" => Self::Container {
                url: container_url(settings)?.ok_or_else(|| lacks("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?,
                agent: local_agent()?,
                token: settings.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
                token_file: settings.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from),
            },
            _ => Self::Environment(settings.clone()),
        })
    }

    pub(super) fn file(&self) -> Option<&Path> {
        match self {
            Self::Environment(_) | Self::Instance { .. } => None,
            Self::File { path, .. } | Self::WebIdentity { token_file: path, .. } => Some(path),
            Self::Container { token_file, .. } => token_file.as_deref(),
        }
    }

    pub(super) fn role_addresses(&self) -> Option<Vec<SocketAddr>> {
        match self {
            Self::Environment(_) | Self::File { .. } => None,
            Self::WebIdentity { .. } => Some(Vec::new()),
            Self::Instance { url, .. } | Self::Container { url, .. } => {
                Some(Url::parse(url).ok().and_then(|url| url.socket_addrs(|| None).ok()).unwrap_or_default())
            }
        }
    }

    /// Files are read each time, because Kubernetes replaces them.
    pub(super) fn fetch(&self) -> Result<Keys, RequestError> {
        match self {
            Self::Environment(settings) => Keys::of(STATIC_NAMES, &|name| settings.get(name)).ok_or_else(|| {
                RequestError::Lasting(format!(
                    "there are no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or set \
                     aws.credentials (MILLSTREAM_CONFIG_AWS_CREDENTIALS) to one of {}",
                    NAMES[1..].join(", ")
                ))
            }),
            Self::File { path, profile } => profile_keys(&read(path)?, profile).ok_or_else(|| {
                let path = path.display();
                RequestError::Lasting(format!(
                    "{path} has no aws_access_key_id and aws_secret_access_key below [{profile}]"
                ))
            }),
            Self::Instance { url, agent } => instance_keys(url, agent),
            Self::WebIdentity { sts, token_file } => {
                let token = read(token_file)?;
                sts.call(&[("Action", "AssumeRoleWithWebIdentity"), ("WebIdentityToken", &token)], None)
            }
            Self::Container { url, agent, token, token_file } => {
                const SERVER: &str = "the container's credentials agent";
                let mut request = agent.get(url);
                if let Some(token) = token_file.as_deref().map(read).transpose()?.or_else(|| token.clone()) {
                    request = request.header("authorization", token);
                }
                Keys::of_json(SERVER, &text(SERVER, "check the role of the pod or task", request.call())?)
            }
        }
    }
}

fn instance_url(settings: &Settings) -> Result<String, SettingsError> {
    if settings.choice("AWS_EC2_METADATA_DISABLED", &["true", "false"])? == Some("true") {
        return Err(wrong("aws.credentials", "is instance, but AWS_EC2_METADATA_DISABLED is true"));
    }
    let usual = match settings.choice("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", &["IPv4", "IPv6"])? {
        Some("IPv6") => INSTANCE_URL_V6,
        _ => INSTANCE_URL,
    };
    Ok(settings.url(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"])?.unwrap_or_else(|| usual.to_owned()))
}

fn container_url(settings: &Settings) -> Result<Option<String>, SettingsError> {
    const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    if let Some(path) = settings.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(Some(format!("{ECS_URL}/{}", path.trim_start_matches('/'))));
    }
    let Some(text) = settings.get(FULL) else { return Ok(None) };
    let is_local = |url: &Url| match url.host() {
        Some(Host::Ipv4(address)) if address.is_loopback() => true,
        Some(Host::Ipv6(address)) if address.is_loopback() => true,
        _ => url.host_str().is_some_and(|host| host == "localhost" || AGENT_HOSTS.contains(&host)),
    };
    match Url::parse(text) {
        Ok(url) if url.scheme() == "https" || is_local(&url) => Ok(Some(url.into())),
        _ => Err(wrong(FULL, "must begin with https://, or name this machine or the agent of ECS or EKS")),
    }
}

fn read(path: &Path) -> Result<String, RequestError> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| RequestError::Lasting(format!("can't read {}: {error}", path.display())))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

fn profile_keys(text: &str, profile: &str) -> Option<Keys> {
    let heading = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| !line.starts_with(&heading)).skip(1);
    let pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    Keys::of(STATIC_NAMES, &|name| {
        pairs.clone().find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    })
}

fn instance_keys(url: &str, agent: &Agent) -> Result<Keys, RequestError> {
    const SERVER: &str = "the instance metadata service";
    let request =
        agent.put(format!("{url}/latest/api/token")).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let token = text(SERVER, "enable IMDSv2", request.send_empty())?;
    let get = |role: &str| {
        let request = agent.get(format!("{url}/latest/meta-data/iam/security-credentials/{role}"));
        text(
            SERVER,
            "attach a role to the instance",
            request.header("x-aws-ec2-metadata-token", token.trim()).call(),
        )
    };
    Keys::of_json(SERVER, &get(get("")?.lines().next().unwrap_or_default())?)
}

/// Returns the body of a successful answer.
fn text(
    server: &str,
    remedy: &str,
    sent: Result<Response<ureq::Body>, ureq::Error>,
) -> Result<String, RequestError> {
    let unanswered = |error| RequestError::unanswered(server, &error);
    let (head, body) = sent.map_err(unanswered)?.into_parts();
    let text = body.into_with_config().limit(TEXT_BYTES_MAX).read_to_string().map_err(unanswered)?;
    let status = head.status.as_u16();
    let said = format!("{server} answers {status} {}", error_code(&text)).trim_end().to_owned();
    match (status, error_code(&text)) {
        (200, _) => Ok(text),
        (429 | 500.., _) | (_, "Throttling" | "IDPCommunicationError") => Err(RequestError::Passing(said)),
        _ => Err(RequestError::Lasting(format!("{said}: {remedy}"))),
    }
}

/// A role, and the Security Token Service that issues its keys.
pub(super) struct Sts {
    url: String,
    region: String,
    role: String,
    /// Never changes, because MSK refuses a connection that logs in again under another name.
    session: String,
    tls: Tls,
}

impl Sts {
    pub(super) fn new(role: &str, settings: &Settings) -> Result<Self, SettingsError> {
        let region =
            settings.region(&["AWS_REGION", "AWS_DEFAULT_REGION", "s3.region"])?.unwrap_or("us-east-1");
        let url = settings.url(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"])?;
        Ok(Self {
            url: url.unwrap_or_else(|| aws_url("sts", region)),
            region: region.to_owned(),
            role: role.to_owned(),
            session: settings.get("AWS_ROLE_SESSION_NAME").unwrap_or("millstream").to_owned(),
            tls: settings.tls()?,
        })
    }

    pub(super) fn assume(&self, keys: &Keys) -> Result<Keys, RequestError> {
        self.call(&[("Action", "AssumeRole")], Some(keys))
    }

    fn call(&self, fields: &[(&str, &str)], signer: Option<&Keys>) -> Result<Keys, RequestError> {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role)
            .append_pair("RoleSessionName", &self.session)
            .finish();
        let request = Request::post(&self.url).header("content-type", "application/x-www-form-urlencoded");
        let malformed = || RequestError::Lasting("can't ask STS: its URL or a key is malformed".to_owned());
        let mut request = request.body(HttpRequestBody::from(form.clone())).map_err(|_| malformed())?;
        if let Some(keys) = signer {
            let signer = AwsAuthorizer::new(&keys.credential, "sts", &self.region);
            signer.try_authorize(&mut request, None).map_err(|_| malformed())?;
        }
        let agent = millstream_http::agent(millstream_http::config(REQUEST_TIME_MAX), self.tls.config());
        let remedy = format!("check the trust policy of {}", self.role);
        let xml = text("STS", &remedy, agent.run(request.map(|_| form)))?;
        Keys::of(["AccessKeyId", "SecretAccessKey", "SessionToken"], &|name| element(&xml, name))
            .ok_or_else(|| RequestError::Passing("STS has sent no credentials".to_owned()))
    }
}
