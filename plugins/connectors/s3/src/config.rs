//! The pipeline's `config:`.

use millstream_sdk::prelude::*;
use millstream_sdk::run;
use millstream_sdk::schema::Any;
use path_template::Template;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::columns::{Columns, OTHER};

/// The node sends requests of up to 16 MiB. The rest is for data that grows when it is encoded.
pub(crate) const ROLL_BYTES_MAX: usize = 15 * 1024 * 1024;
const PREFIX_BYTES_MAX: usize = 400;
/// The node signs the requests to this host, and sends them to its own store.
const NODE_STORE: &str = "s3.invalid";

/// The configuration of `builtin:s3`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    /// The name of the bucket, which must exist.
    pub(crate) bucket: String,
    /// The URL of the store without the bucket, like `http://minio:9000`. Default: that of AWS in `region`.
    endpoint: Option<String>,
    /// The region of the bucket. Default: `us-east-1`.
    #[serde(default = "default_region")]
    pub(crate) region: String,
    /// The place of the bucket in URLs. Default: `path` with an `endpoint` or a dot in the bucket's name, otherwise
    /// `virtual-host`.
    style: Option<Style>,
    /// The id of the access key: a text, or {secret: NAME}. Without keys, the sink needs the grant `s3`, and uses
    /// the store, the region and the credentials of the node.
    #[schema(Any)]
    pub(crate) access_key: Option<Credential>,
    /// {secret: NAME}: the secret access key. It is read for each request.
    #[schema(Any)]
    pub(crate) secret_key: Option<Credential>,
    /// {secret: NAME}: the token of temporary credentials. It is read for each request.
    #[schema(Any)]
    pub(crate) session_token: Option<Credential>,
    /// The id or ARN of the KMS key with which the store encrypts the objects (SSE-KMS). Default: the bucket's setting.
    pub(crate) kms_key_id: Option<String>,
    /// The folder of the bucket below which the sink writes everything. Default: the whole bucket.
    #[serde(default)]
    prefix: String,
    /// The folder of a record below `prefix`. It may have {topic}, {partition}, {key}, {value.FIELD}, {header.NAME},
    /// {date}, {year}, {month}, {day}, {hour} and {minute}. Default: `{topic}`.
    #[serde(default = "default_folder")]
    pub(crate) folder: String,
    /// The field with the time for `folder`: ISO 8601, or milliseconds since 1970. Default: the record's timestamp.
    pub(crate) time_field: Option<String>,
    /// The format of the objects. Default: `parquet` with `columns`, otherwise `jsonl`.
    format: Option<Format>,
    /// JSON lines take `gzip` or `none`, and Parquet takes `snappy` or `none`. Default: `none` for JSON lines, `snappy`
    /// for Parquet.
    compression: Option<Compression>,
    /// {FIELD: TYPE}: the columns of Parquet. Default: they are inferred, and widen with the records.
    #[schema(Any)]
    pub(crate) columns: Option<Columns>,
    /// The handling of a field without a column, at any depth. `keep` writes it to the JSON column `_other`. `drop`
    /// leaves it out, and counts `records_with_dropped_fields`. Default: `reject` with `columns`; otherwise the field
    /// gets a column.
    pub(crate) other_fields: Option<OtherFields>,
    /// The handling of a record without a value. `skip` counts it in `tombstones_skipped`. Default: `reject`, except
    /// for the deletes of a captured table.
    pub(crate) tombstones: Option<Tombstones>,
    /// The size of a partition's records, as JSON, at which they are written; at most 15MiB. Default: `8MiB`.
    #[serde(default = "default_roll_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) roll_bytes: usize,
    /// The longest time for which a record waits to be written. Default: `1m`.
    #[serde(default = "default_roll_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) roll_ms: u64,
    /// The memory for the waiting records of all partitions. Raise `memory_bytes_max` by as much as this.
    /// Default: `20MiB`.
    #[serde(default = "default_buffer_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) buffer_bytes: usize,
    /// The timeout of a request. Default: `1m`.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) timeout_ms: u64,
    /// Set it to false for a store without If-None-Match. A former owner of a partition can then cause duplicates.
    /// Default: `true`.
    #[serde(default = "default_conditional_writes")]
    pub(crate) conditional_writes: bool,
}

/// The place of the bucket in URLs.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "kebab-case")]
enum Style {
    /// `HOST/BUCKET/KEY`.
    Path,
    /// `BUCKET.HOST/KEY`.
    VirtualHost,
}

/// The format of the objects.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    /// One JSON value on each line.
    #[serde(alias = "json", alias = "ndjson")]
    Jsonl,
    /// One row for each JSON object.
    Parquet,
}

/// The compression of the objects.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    /// No compression.
    None,
    /// For JSON lines.
    Gzip,
    /// For Parquet.
    Snappy,
}

/// The handling of a field that has no column.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OtherFields {
    /// The record goes to the sink's `on_error`.
    #[default]
    Reject,
    /// The field is written to the JSON column `_other`.
    Keep,
    /// The field is left out, and counted.
    Drop,
}

/// The handling of a record without a value.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Tombstones {
    /// The record goes to the sink's `on_error`.
    Reject,
    /// The record is left out, and counted.
    Skip,
}

/// A text, or `{secret: NAME}`.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "a key must be a text, or {secret: NAME}")]
pub(crate) enum Credential {
    Plain(String),
    Secret { secret: String },
}

/// The place of the bucket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) scheme: &'static str,
    /// With its port, unless that is the scheme's.
    pub(crate) host: String,
    /// Empty, or `/BUCKET`.
    pub(crate) path: String,
}

impl Credential {
    /// Secrets are read for each request, so that a changed one takes effect at once.
    pub(crate) fn reveal(&self) -> Result<String> {
        let text = match self {
            Self::Plain(text) => text.clone(),
            Self::Secret { secret } => String::from_utf8(run::secret(secret)?)
                .map_err(|_| Error::stop(format!("the secret {secret:?} is not UTF-8")))?,
        };
        Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `remote = "Self"` has derived this function.
        let config = Self::deserialize(deserializer)?;
        config.check_store().and_then(|()| config.check_objects()).map_err(D::Error::custom)?;
        Ok(config)
    }
}

impl Config {
    pub(crate) fn format(&self) -> Format {
        self.format.unwrap_or(if self.columns.is_some() { Format::Parquet } else { Format::Jsonl })
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.compression.map_or(self.format() == Format::Parquet, |chosen| chosen != Compression::None)
    }

    /// Returns the beginning of all keys: nothing, or a path with a slash at its end.
    pub(crate) fn prefix(&self) -> String {
        match self.prefix.trim_matches('/') {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        }
    }

    pub(crate) fn address(&self) -> Result<Address, String> {
        if self.access_key.is_none() {
            return Ok(Address {
                scheme: "https",
                host: NODE_STORE.to_owned(),
                path: format!("/{}", self.bucket),
            });
        }
        let aws = format!("https://s3.{}.amazonaws.com", self.region);
        let endpoint = self.endpoint.as_ref().unwrap_or(&aws).trim_end_matches('/').to_ascii_lowercase();
        let (scheme, host) = match endpoint.split_once("://") {
            Some(("https", host)) => ("https", host.strip_suffix(":443").unwrap_or(host)),
            Some(("http", host)) => ("http", host.strip_suffix(":80").unwrap_or(host)),
            _ => return Err("`endpoint` does not begin with \"https://\" or \"http://\"".to_owned()),
        };
        // Some stores have a path of their own before the bucket.
        let (host, base) = host.split_at(host.find('/').unwrap_or(host.len()));
        if !is_made_of(host, ".-_:[]") || !(base.is_empty() || is_made_of(base, "/.-_")) {
            return Err("`endpoint` must be like https://HOST:PORT, without a user or a query".to_owned());
        }
        // The certificates of AWS don't cover a bucket with a dot.
        let is_path = self.endpoint.is_some() || self.bucket.contains('.');
        Ok(match self.style.map_or(is_path, |style| style == Style::Path) {
            true => Address { scheme, host: host.to_owned(), path: format!("{base}/{}", self.bucket) },
            false => Address { scheme, host: format!("{}.{host}", self.bucket), path: base.to_owned() },
        })
    }

    fn check_store(&self) -> Result<(), String> {
        if !is_made_of(&self.bucket, ".-_") || self.bucket.starts_with('.') {
            return Err(
                "`bucket` must be the name of a bucket, without s3:// or a path: put the path in `prefix`"
                    .into(),
            );
        }
        if !is_made_of(&self.region, "-_") {
            return Err("`region` must be a name like eu-west-1".to_owned());
        }
        if self.access_key.is_some() != self.secret_key.is_some() {
            return Err("write both `access_key` and `secret_key`, or neither and the grant `s3`".to_owned());
        }
        let names_store = self.endpoint.is_some() || self.style.is_some() || self.region != default_region();
        if self.access_key.is_none() && (names_store || self.session_token.is_some()) {
            return Err(
                "`endpoint`, `region`, `style` and `session_token` need `access_key` and `secret_key`: \
                        without keys, the node's s3.endpoint and s3.region apply"
                    .to_owned(),
            );
        }
        if self.kms_key_id.as_ref().is_some_and(|key| !is_made_of(key, ":/-_.")) {
            return Err("`kms_key_id` must be the id, the alias or the ARN of a key".to_owned());
        }
        let secrets =
            [("secret_key", self.secret_key.as_ref()), ("session_token", self.session_token.as_ref())];
        if let Some((key, _)) = secrets.iter().find(|(_, value)| matches!(value, Some(Credential::Plain(_))))
        {
            return Err(format!(
                "`{key}` must be a secret: write {{secret: NAME}}, and add NAME to `grants.secrets`"
            ));
        }
        if self.timeout_ms == 0 {
            return Err("`timeout_ms` is 0: write a time like 30s".to_owned());
        }
        self.address().map(drop)
    }

    fn check_objects(&self) -> Result<(), String> {
        let prefix = self.prefix();
        let is_illegal = |part: &str| {
            matches!(part, "" | "." | "..") || part.contains(|c: char| c.is_control() || c == '{')
        };
        if prefix.len() > PREFIX_BYTES_MAX || prefix.split_terminator('/').any(is_illegal) {
            return Err(format!(
                "`prefix` must be a path like lake/raw, of at most {PREFIX_BYTES_MAX} bytes: put placeholders in `folder`"
            ));
        }
        if !self.folder.is_empty() {
            Template::parse("folder", &self.folder)?;
        }
        if let Some(path) = &self.time_field {
            millstream_sdk::JsonFields::default().add(path)?;
        }
        if !(1..=ROLL_BYTES_MAX).contains(&self.roll_bytes) {
            return Err(
                "`roll_bytes` must be between 1 and 15MiB, because an object is one request".to_owned()
            );
        }
        let has_columns =
            self.columns.is_some() || self.other_fields.unwrap_or_default() != OtherFields::Reject;
        if self.other_fields == Some(OtherFields::Keep)
            && self.columns.as_ref().is_some_and(|columns| columns.has(OTHER))
        {
            return Err(format!("`other_fields: keep` adds the column {OTHER}: delete it from `columns`"));
        }
        match (self.format(), self.compression) {
            (Format::Jsonl, _) if has_columns => {
                Err("`columns` and `other_fields` are for Parquet: delete them, or write `format: parquet`"
                    .into())
            }
            (Format::Jsonl, Some(Compression::Snappy)) => {
                Err("`compression` of JSON lines is gzip or none".into())
            }
            (Format::Parquet, Some(Compression::Gzip)) => {
                Err("`compression` of Parquet is snappy or none".into())
            }
            _ => Ok(()),
        }
    }
}

/// Returns true for a text of ASCII letters, digits and `others`.
fn is_made_of(text: &str, others: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

fn default_folder() -> String {
    "{topic}".to_owned()
}

fn default_roll_bytes() -> usize {
    8 * 1024 * 1024
}

fn default_roll_ms() -> u64 {
    60_000
}

fn default_buffer_bytes() -> usize {
    20 * 1024 * 1024
}

fn default_timeout_ms() -> u64 {
    60_000
}

fn default_conditional_writes() -> bool {
    true
}
