//! The conditions of a search or an export: a key, a text, and a jq condition. A record must meet all of them.
//! They see the JSON of keys and values that have a schema.

use std::sync::Arc;

use memchr::memmem::Finder;
use millstream_api::records::{ReadParameters, TopicRecord};
use millstream_codecs::Part;
use millstream_pipelines::{Sandbox, SandboxError, SandboxRecord, SandboxSession};
use millstream_record::{Header, Record};
use millstream_runtime::trial::TrialRecord;
use millstream_topic_records::select::{Found, Selector, Verdict};
use parking_lot::Mutex;

use super::schemas::RecordSchemas;
use super::shown::Shown;
use crate::admin::Refused;

/// jq runs as soon as it has this many bytes of input. Decoded records can be much larger than their batch.
const JQ_INPUT_BYTES: usize = 8 << 20;

/// The JSON of a key and of a value, if they have a schema.
#[derive(Default)]
struct Json {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

pub(super) struct Conditions {
    key: Option<String>,
    text: Option<Finder<'static>>,
    jq: Option<Mutex<SandboxSession>>,
    topic: Arc<str>,
    shown: Shown,
    schemas: RecordSchemas,
}

impl Conditions {
    pub(super) async fn new(
        sandbox: &Arc<Sandbox>,
        topic: &str,
        parameters: &ReadParameters,
        shown: Shown,
        schemas: RecordSchemas,
    ) -> Result<Self, Refused> {
        let jq = match &parameters.jq {
            Some(condition) => Some(Mutex::new(start_jq(sandbox, condition).await?)),
            None => None,
        };
        let text = parameters.text.as_deref().filter(|text| !text.is_empty());
        let text = text.map(|text| Finder::new(text).into_owned());
        Ok(Self { key: parameters.key.clone(), text, jq, topic: topic.into(), shown, schemas })
    }

    fn decode(&self, record: &Record<'_>) -> Result<Json, String> {
        let json = |part| {
            let decoded = self
                .schemas
                .decode(&self.topic, record, part)
                .map_err(|why| format!("can't read its schema: {why}"));
            decoded.map(|decoded| decoded.and_then(|decoded| decoded.json).map(String::into_bytes))
        };
        match (&self.key, self.text.is_some() || self.jq.is_some()) {
            (None, false) => Ok(Json::default()),
            (_, false) => Ok(Json { key: json(Part::Key)?, value: None }),
            (_, true) => Ok(Json { key: json(Part::Key)?, value: json(Part::Value)? }),
        }
    }

    fn input(&self, found: &Found<'_>, json: Json) -> SandboxRecord {
        let Found { partition, offset, timestamp, ref record } = *found;
        let header = |header: Header<'_>| {
            (String::from_utf8_lossy(header.key).into_owned(), header.value.map(<[u8]>::to_vec))
        };
        let record = TrialRecord {
            timestamp,
            key: json.key.or_else(|| record.key.map(<[u8]>::to_vec)),
            value: json.value.or_else(|| record.value.map(<[u8]>::to_vec)),
            headers: record.headers.clone().map(header).collect(),
        };
        SandboxRecord { topic: Arc::clone(&self.topic), partition, offset, record }
    }

    fn has_key_and_text(&self, record: &Record<'_>, json: &Json) -> bool {
        let has_key = |key: &String| {
            let is_string =
                |json: &[u8]| serde_json::from_slice::<String>(json).is_ok_and(|text| text == *key);
            record.key == Some(key.as_bytes())
                || json.key.as_deref().is_some_and(|json| json == key.as_bytes() || is_string(json))
        };
        let has_text = |text: &Finder<'_>| {
            let headers = record.headers.clone().flat_map(|header| [Some(header.key), header.value]);
            [json.value.as_deref(), json.key.as_deref(), record.value, record.key]
                .into_iter()
                .chain(headers)
                .flatten()
                .any(|bytes| text.find(bytes).is_some())
        };
        self.key.as_ref().is_none_or(has_key) && self.text.as_ref().is_none_or(has_text)
    }
}

impl Selector for Conditions {
    type Item = TopicRecord;

    fn judge(&self, records: &[Found<'_>]) -> Result<Vec<Verdict>, Refused> {
        let mut verdicts: Vec<Verdict> = Vec::with_capacity(records.len());
        let (mut kept, mut inputs, mut input_bytes) = (Vec::new(), Vec::new(), 0);
        for (at, found) in records.iter().enumerate() {
            let json = self.decode(&found.record);
            verdicts.push(
                json.as_ref().map(|json| self.has_key_and_text(&found.record, json)).map_err(String::clone),
            );
            let Some(jq) = &self.jq else { continue };
            if let (Ok(true), Ok(json)) = (&verdicts[at], json) {
                input_bytes += json.key.iter().chain(&json.value).map(Vec::len).sum::<usize>();
                inputs.push(self.input(found, json));
                kept.push(at);
            }
            if input_bytes >= JQ_INPUT_BYTES || at + 1 == records.len() {
                let outcomes = jq.lock().run(std::mem::take(&mut inputs))?;
                kept.drain(..).zip(outcomes).for_each(|(at, outcome)| verdicts[at] = outcome);
                input_bytes = 0;
            }
        }
        Ok(verdicts)
    }

    fn item(&self, found: &Found<'_>) -> (TopicRecord, usize) {
        self.shown.item(found)
    }
}

async fn start_jq(sandbox: &Arc<Sandbox>, condition: &str) -> Result<SandboxSession, SandboxError> {
    // The line break ends a comment.
    match sandbox.start(&format!("select({condition}\n)")).await {
        // The error of the condition alone quotes only what the user wrote.
        Err(error @ SandboxError::Config(_)) => Err(sandbox.start(condition).await.err().unwrap_or(error)),
        started => started,
    }
}
