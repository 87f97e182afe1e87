//! Finds the schema registry of a Kafka cluster, for the commands that print or send records.
//!
//! | the schemas come from | if |
//! | --- | --- |
//! | the registry at a URL | `--registry` names it |
//! | a broker, through its Kafka listener | it is one of Millstream |
//! | the cluster's topic `_schemas` | the user may read it |
//!
//! No default address is ever tried: another cluster's registry has other schemas under the same ids.

mod cluster;
mod http;
mod topic;

use std::time::Duration;

use clap::Args;
use millstream_api::record_json::Decoded;
use millstream_codecs::{Codecs, Part};

use self::cluster::ClusterLookup;
use self::http::HttpLookup;
use crate::admin::registry::{REGISTRY_LOGIN, RegistryClient};
use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

/// How long a registry may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(super) struct SchemaOptions {
    /// Leave keys and values as they are, even if they have a schema
    #[arg(long)]
    pub(super) raw: bool,

    /// Get schemas from the registry at this URL. Its login is USER:PASSWORD or a token in MILLSTREAM_REGISTRY_LOGIN
    /// [default: the cluster's own registry]
    #[arg(long, value_name = "URL")]
    pub(super) registry: Option<String>,
}

impl SchemaOptions {
    /// Returns the schemas of `--registry`.
    pub(super) fn named(&self) -> Result<Option<Codecs>, Failure> {
        let Some(url) = self.registry.as_ref().filter(|_| !self.raw) else { return Ok(None) };
        let client = RegistryClient::at(url, None, REGISTRY_LOGIN, TIMEOUT)?;
        Ok(Some(Codecs::new(Box::new(HttpLookup(client)))))
    }

    /// Returns none for `--raw`. Nothing is connected before the first schema is needed.
    pub(super) fn codecs(&self, connection: &Connection) -> Result<Option<Codecs>, Failure> {
        if self.raw || self.registry.is_some() {
            return self.named();
        }
        Ok(Some(Codecs::new(Box::new(ClusterLookup::new(connection)))))
    }

    pub(super) fn decoder(&self, connection: &Connection) -> Result<Decoder, Failure> {
        Ok(Decoder {
            codecs: self.codecs(connection)?,
            is_named: self.registry.is_some(),
            has_remarked: false,
        })
    }
}

/// The JSON of a key and of a value, if they were decoded.
#[derive(Default)]
pub(super) struct RecordJson {
    pub(super) key: Option<Decoded>,
    pub(super) value: Option<Decoded>,
}

/// Returns the decoded JSON if there is any, and else the bytes.
pub(super) fn readable<'a>(decoded: Option<&'a Decoded>, bytes: Option<&'a [u8]>) -> Option<&'a [u8]> {
    decoded.and_then(|decoded| decoded.json.as_deref()).map(str::as_bytes).or(bytes)
}

/// The fields that name the schemas in JSON output. `POST /v1/topics/NAME/records` encodes by them.
#[derive(Default, serde::Serialize)]
pub(super) struct SchemaFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_message: Option<&'a str>,
}

impl RecordJson {
    pub(super) fn schema_fields(&self) -> SchemaFields<'_> {
        SchemaFields {
            key_schema_id: self.key.as_ref().map(|key| key.schema_id),
            key_message: self.key.as_ref().and_then(|key| key.message.as_deref()),
            value_schema_id: self.value.as_ref().map(|value| value.schema_id),
            value_message: self.value.as_ref().and_then(|value| value.message.as_deref()),
        }
    }
}

pub(super) struct Decoder {
    codecs: Option<Codecs>,
    /// True if the user has named the registry. Then the command fails if it does not answer.
    is_named: bool,
    has_remarked: bool,
}

impl Decoder {
    /// Decodes a key and a value. Those that can't be decoded stay bytes, and the first reason is printed to stderr.
    pub(super) fn decode<'a>(
        &mut self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl DoubleEndedIterator<Item = (&'a str, Option<&'a [u8]>)> + Clone,
    ) -> Result<RecordJson, Failure> {
        let Some(codecs) = &mut self.codecs else { return Ok(RecordJson::default()) };
        let mut decode = |part: Part, bytes| {
            let header = headers.clone().rfind(|(name, _)| *name == part.header()).and_then(|(_, of)| of);
            let why = match codecs.decode(topic, part, header, bytes) {
                Ok(Some(Decoded { schema_id, error: Some(error), .. })) => {
                    format!("a {} does not match its schema {schema_id}: {error}", part.name())
                }
                Ok(decoded) => return Ok(decoded),
                Err(why) if self.is_named => return Err(Failure::Incomplete(why)),
                Err(why) => why,
            };
            if !std::mem::replace(&mut self.has_remarked, true) {
                remark(format_args!("some records are printed as bytes: {why}"));
            }
            Ok(None)
        };
        Ok(RecordJson { key: decode(Part::Key, key)?, value: decode(Part::Value, value)? })
    }
}
