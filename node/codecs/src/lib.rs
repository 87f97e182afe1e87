//! Converts keys and values to JSON and back, with the schemas of a registry. The admin listener and the command line
//! share this.
//!
//! Any bytes may begin like a schema id. So the registry is asked about few unknown ids, and bytes count as decoded
//! only if all of them match the schema.
//!
//! Commands ask a broker for schemas on its Kafka listener: see [`query`], and `broker/src/hooks/client_queries.rs`.

pub mod latest;
pub mod query;
pub mod registry_client;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::record_json::Decoded;
use millstream_api::tap::TapRecord;
use millstream_formats::{Frame, KEY_SCHEMA_HEADER, Schema, SchemaId, VALUE_SCHEMA_HEADER, write_prefix};
use millstream_pipelines::columns::of_schema;
use millstream_registry::{Guid, SchemaType, State};
use millstream_runtime::schemas::rule_refusal;
use millstream_sql::Columns;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The number of schemas and of unknown ids that are remembered.
const KNOWN_MAX: usize = 1024;
/// This many unknown ids are fetched at once, and then one a second. Ids that follow a known one are always fetched.
const MISSES_MAX: u32 = 20;
const MISS_INTERVAL: Duration = Duration::from_secs(1);
const NEXT_IDS: u32 = 20;
/// The time before the registry is asked again about an unknown id, and after a failure.
const MISSING_TIME: Duration = Duration::from_secs(10);
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that may have the schema's id in place of a prefix.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_SCHEMA_HEADER,
            Self::Value => VALUE_SCHEMA_HEADER,
        }
    }

    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A schema with the names and texts of all schemas that it refers to, also through others.
#[derive(Serialize, Deserialize)]
pub struct SchemaTexts {
    pub id: u32,
    pub format: SchemaType,
    pub text: String,
    pub references: Vec<(String, String)>,
    /// The subjects that have it, also in soft-deleted versions.
    pub subjects: Vec<String>,
    /// Describes a rule of it or of a reference that serializers run on each record. Older brokers send none.
    pub write_rule: Option<String>,
}

impl SchemaTexts {
    pub fn find(state: &State, id: SchemaId) -> Result<Option<Self>, String> {
        let stored = match id {
            SchemaId::Number(id) => i32::try_from(id).ok().and_then(|id| state.schema(id)),
            SchemaId::Guid(guid) => state.schema_by_guid(Guid(guid)),
        };
        let Some(stored) = stored else { return Ok(None) };
        Ok(Some(Self {
            id: stored.id.cast_unsigned(),
            format: stored.schema.schema_type,
            text: stored.schema.text.clone(),
            references: state.referenced(&stored.schema).map_err(|error| error.to_string())?,
            subjects: state.uses(stored.id).map(|version| version.subject.to_string()).collect(),
            write_rule: state.write_rule(&stored.schema),
        }))
    }
}

/// A schema registry, with calls that block. An error is the reason why it gives no answer.
pub trait SchemaLookup: Send {
    /// Without `fetches`, this answers from memory. Otherwise it finds all that was registered before the call.
    fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String>;

    /// Returns the id of a subject's latest version.
    fn latest(&mut self, subject: &str) -> Result<Option<u32>, String>;

    /// Describes a rule for writes in the settings of a subject.
    fn subject_rule(&mut self, subject: &str) -> Result<Option<String>, String>;
}

struct Codec {
    id: u32,
    schema: Result<Schema, String>,
    subjects: Vec<String>,
    write_rule: Option<String>,
}

impl Codec {
    /// Returns false if the schema is registered only for values, or for the keys of other topics.
    fn may_be_for_keys_of(&self, topic: &str) -> bool {
        let may_be = |subject: &String| match subject.strip_suffix("-key") {
            Some(its_topic) => its_topic == topic,
            None => !subject.ends_with("-value"),
        };
        self.subjects.is_empty() || self.subjects.iter().any(may_be)
    }
}

/// The parsed schemas of a registry.
pub struct Codecs {
    lookup: Box<dyn SchemaLookup>,
    known: HashMap<SchemaId, Arc<Codec>>,
    missing: HashMap<SchemaId, Instant>,
    highest_id: u32,
    /// Each miss moves this time into the future.
    misses_until: Instant,
    failure: Option<(Instant, String)>,
}

impl Codecs {
    pub fn new(lookup: Box<dyn SchemaLookup>) -> Self {
        let (known, missing) = Default::default();
        Self { lookup, known, missing, highest_id: 0, misses_until: Instant::now(), failure: None }
    }

    /// Returns none for bytes that name no known schema. `header` is the value of the last header [`Part::header`].
    /// The `topic` of a dead letter is that of its original.
    pub fn decode(
        &mut self,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        bytes: Option<&[u8]>,
    ) -> Result<Option<Decoded>, String> {
        let Some((codec, frame)) = self.framed(topic, part, header, bytes)? else { return Ok(None) };
        let mut decoded = Decoded { schema_id: codec.id, ..Decoded::default() };
        match codec.schema.as_ref().map_err(String::clone).and_then(|schema| decode(schema, &frame)) {
            Ok((json, message)) => (decoded.json, decoded.message) = (Some(json), message),
            Err(error) => decoded.error = Some(error),
        }
        Ok(Some(decoded))
    }

    /// Sets the decoded fields of a record that has passed a stage. A record that was cut has none.
    pub fn decode_tapped(&mut self, record: &mut TapRecord) -> Result<(), String> {
        let mut decode = |part: Part, bytes: Option<Vec<u8>>| {
            let header = record.headers.iter().rfind(|header| header.key == part.header());
            let header = header.and_then(|header| header.value.bytes());
            self.decode(&record.topic, part, header.as_deref(), bytes.as_deref().filter(|_| !record.cut))
        };
        let key = decode(Part::Key, record.key.bytes())?;
        record.value_decoded = decode(Part::Value, record.value.bytes())?;
        record.key_decoded = key;
        Ok(())
    }

    /// Returns the id of the latest schema of a topic's keys or values.
    pub fn latest(&mut self, topic: &str, part: Part) -> Result<Option<u32>, String> {
        self.lookup.latest(&part.subject(topic))
    }

    /// Returns the columns of a topic's latest schemas; none if they can't be read, or describe no rows.
    pub fn columns(&mut self, topic: &str) -> Option<Columns> {
        let mut latest = |part| {
            let id = self.latest(topic, part).ok()??;
            self.codec(SchemaId::Number(id)).ok()?
        };
        let value = latest(Part::Value)?;
        let key = latest(Part::Key);
        of_schema(value.schema.as_ref().ok()?, key.as_ref().and_then(|key| key.schema.as_ref().ok())).ok()
    }

    /// Returns the encoder of a schema, or the reason why there is none. `message` is for Protobuf. `subject` is that
    /// of the topic to which the records go.
    pub fn encoder(
        &mut self,
        id: u32,
        message: Option<&str>,
        subject: Option<&str>,
    ) -> Result<Encoder, EncoderError> {
        let name = SchemaId::Number(id);
        let known = self.known.get(&name).cloned().or_else(|| self.load(name, false).ok()?);
        let codec = known.map_or_else(|| self.load(name, true), |codec| Ok(Some(codec)));
        let unknown = || EncoderError::Unusable(format!("there is no schema {id}, or you may not read it"));
        let codec = codec.map_err(EncoderError::Unavailable)?.ok_or_else(unknown)?;
        let configured = subject.map_or(Ok(None), |subject| self.lookup.subject_rule(subject));
        if let Some(rule) = codec.write_rule.clone().or(configured.map_err(EncoderError::Unavailable)?) {
            return Err(EncoderError::Rule(rule_refusal(id, &rule)));
        }
        let schema = codec.schema.as_ref().map_err(|why| EncoderError::Unusable(why.clone()))?;
        let message = schema.message_path(message).map_err(|why| EncoderError::Unusable(why.to_string()))?;
        Ok(Encoder { codec, message })
    }

    /// Returns the schema that the bytes name, and their payload.
    fn framed<'b>(
        &mut self,
        topic: &str,
        part: Part,
        header: Option<&'b [u8]>,
        bytes: Option<&'b [u8]>,
    ) -> Result<Option<(Arc<Codec>, Frame<'b>)>, String> {
        let Some(bytes) = bytes else { return Ok(None) };
        let Ok(Some(frame)) = Frame::read(header, bytes) else { return Ok(None) };
        let Some(codec) = self.codec(frame.id)? else { return Ok(None) };
        // Java's LongSerializer writes keys from 2^24 on like a small id, and three bytes can fit a schema by chance.
        if part == Part::Key && header.is_none() && bytes.len() == 8 && !codec.may_be_for_keys_of(topic) {
            return Ok(None);
        }
        Ok(Some((codec, frame)))
    }

    fn codec(&mut self, id: SchemaId) -> Result<Option<Arc<Codec>>, String> {
        if let Some(codec) = self.known.get(&id) {
            return Ok(Some(Arc::clone(codec)));
        }
        if id == SchemaId::Number(0) {
            return Ok(None);
        }
        if let Some(codec) = self.load(id, false)? {
            return Ok(Some(codec));
        }
        let now = Instant::now();
        if let Some((_, why)) = self.failure.as_ref().filter(|(at, _)| now < *at + FAILURE_PAUSE) {
            return Err(why.clone());
        }
        let is_next = matches!(id, SchemaId::Number(id) if id.abs_diff(self.highest_id) <= NEXT_IDS);
        let is_missing = self.missing.get(&id).is_some_and(|since| now < *since + MISSING_TIME);
        if is_missing || (!is_next && self.misses_until >= now + MISS_INTERVAL * (MISSES_MAX - 1)) {
            return Ok(None);
        }
        let codec =
            self.load(id, true).inspect_err(|why| self.failure = Some((Instant::now(), why.clone())))?;
        if codec.is_none() {
            self.misses_until = self.misses_until.max(now) + MISS_INTERVAL;
            if self.missing.len() == KNOWN_MAX {
                self.missing.clear();
            }
            self.missing.insert(id, now);
        }
        Ok(codec)
    }

    fn load(&mut self, name: SchemaId, fetches: bool) -> Result<Option<Arc<Codec>>, String> {
        let Some(SchemaTexts { id, format, text, references, subjects, write_rule }) =
            self.lookup.schema(name, fetches)?
        else {
            return Ok(None);
        };
        let schema = Schema::parse(format.into(), &text, &references)
            .map_err(|why| format!("schema {id} is not valid: {why}"));
        let codec = Arc::new(Codec { id, schema, subjects, write_rule });
        if self.known.len() == KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(name, Arc::clone(&codec));
        self.highest_id = self.highest_id.max(id);
        Ok(Some(codec))
    }
}

/// Returns the JSON, and the name of the Protobuf message.
fn decode(schema: &Schema, frame: &Frame<'_>) -> Result<(String, Option<String>), String> {
    let mut json = Vec::new();
    let (message, payload) = frame.split(schema.format()).map_err(|error| error.to_string())?;
    schema.decode(&message, payload, &mut json).map_err(|error| error.to_string())?;
    Ok((
        String::from_utf8(json).map_err(|error| error.to_string())?,
        schema.decoded_message_name(&message, payload),
    ))
}

#[derive(Debug, thiserror::Error)]
pub enum EncoderError {
    /// The registry gives no answer.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Unusable(String),
    /// The records must pass a rule, such as encryption.
    #[error("{0}")]
    Rule(String),
}

/// Converts JSON to the bytes that Confluent's serializers write.
pub struct Encoder {
    codec: Arc<Codec>,
    message: Vec<u32>,
}

impl Encoder {
    pub fn id(&self) -> u32 {
        self.codec.id
    }

    /// A key that is a string needs no quotes. The error names the field that does not match.
    pub fn encode(&self, part: Part, json: &[u8]) -> Result<Vec<u8>, String> {
        let Codec { id, schema, .. } = &*self.codec;
        let schema = schema.as_ref().map_err(String::clone)?;
        let mut bytes = Vec::new();
        write_prefix(schema.format(), *id, &self.message, &mut bytes);
        let Err(error) = schema.encode(&self.message, json, &mut bytes) else { return Ok(bytes) };
        let text = str::from_utf8(json).ok().filter(|text| !text.trim_start().starts_with(['{', '[', '"']));
        let quoted = text.filter(|_| part == Part::Key).and_then(|text| serde_json::to_vec(text).ok());
        match quoted.is_some_and(|quoted| schema.encode(&self.message, &quoted, &mut bytes).is_ok()) {
            true => Ok(bytes),
            false => Err(format!("the {} does not match schema {id}: {error}", part.name())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Has the schema `"string"` with id 1, fails for id 7, and counts the fetches.
    struct Remote(Arc<AtomicUsize>);

    impl SchemaLookup for Remote {
        fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String> {
            self.0.fetch_add(fetches.into(), Ordering::Relaxed);
            let texts = SchemaTexts {
                id: 1,
                format: SchemaType::Avro,
                text: "\"string\"".into(),
                references: vec![],
                subjects: vec!["names-key".into()],
                write_rule: None,
            };
            match id {
                SchemaId::Number(7) if fetches => Err("it is down".to_owned()),
                id => Ok((fetches && id == SchemaId::Number(1)).then_some(texts)),
            }
        }

        fn subject_rule(&mut self, _: &str) -> Result<Option<String>, String> {
            Ok(None)
        }

        fn latest(&mut self, _: &str) -> Result<Option<u32>, String> {
            Ok(None)
        }
    }

    fn codecs() -> (Codecs, Arc<AtomicUsize>) {
        let fetches = Arc::default();
        (Codecs::new(Box::new(Remote(Arc::clone(&fetches)))), fetches)
    }

    fn json(codecs: &mut Codecs, part: Part, bytes: &[u8]) -> Option<String> {
        codecs.decode("counts", part, None, Some(bytes)).unwrap()?.json
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_that_only_look_framed_cause_few_requests() {
        let (mut codecs, fetches) = codecs();
        for id in 1000..50_000_u32 {
            assert_eq!(json(&mut codecs, Part::Value, &[&[0][..], &id.to_be_bytes()].concat()), None);
        }
        assert!(fetches.load(Ordering::Relaxed) <= MISSES_MAX as usize);
        assert_eq!(json(&mut codecs, Part::Value, b"\0\0\0\0\x01\x04ab").as_deref(), Some("\"ab\""));
        assert_eq!(json(&mut codecs, Part::Value, b"\0\0\0\0\x01\x04abc"), None, "a byte is left over");
        assert_eq!(json(&mut codecs, Part::Key, b"\0\0\0\0\x01\x04ab"), None, "it is a long");
        assert!(codecs.decode("names", Part::Key, None, Some(b"\0\0\0\0\x01\x04ab")).unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_registry_that_is_down_is_asked_again_after_a_pause() {
        let (mut codecs, fetches) = codecs();
        assert!(codecs.decode("names", Part::Value, None, Some(b"\0\0\0\0\x07")).is_err());
        assert!(codecs.decode("names", Part::Value, None, Some(b"\0\0\0\0\x01\0")).is_err());
        assert_eq!(fetches.load(Ordering::Relaxed), 1);
        tokio::time::advance(FAILURE_PAUSE).await;
        assert_eq!(json(&mut codecs, Part::Value, b"\0\0\0\0\x01\0").as_deref(), Some("\"\""));
    }

    #[test]
    fn only_a_key_needs_no_quotes() {
        let encoder = codecs().0.encoder(1, None, None).unwrap();
        assert_eq!(encoder.encode(Part::Key, b"c7").unwrap(), b"\0\0\0\0\x01\x04c7");
        assert_eq!(encoder.encode(Part::Key, b"\"c7\"").unwrap(), b"\0\0\0\0\x01\x04c7");
        assert!(encoder.encode(Part::Value, b"c7").is_err());
    }
}
