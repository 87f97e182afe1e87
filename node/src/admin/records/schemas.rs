//! Decodes and encodes records with the schemas that the caller may read. These calls block.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use axum::http::StatusCode;
use millstream_api::record_json::Decoded;
use millstream_codecs::{Codecs, Encoder, EncoderError, Part};
use millstream_record::Record;
use millstream_runtime::stage::dead_letter_headers;
use millstream_topic_records::send::{Encoding, RecordBytes};
use parking_lot::{Mutex, MutexGuard};

use crate::admin::caller_schemas::lookup;
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::{Refused, refused, unavailable, unprocessable};

/// The limit for the bytes of a request's records after they are encoded. Defaults can make them much larger.
const ENCODED_BYTES_MAX: usize = 64 << 20;

/// The schemas of one request. Clones share them.
#[derive(Clone)]
pub(in crate::admin) struct RecordSchemas(Arc<Mutex<Codecs>>);

impl RecordSchemas {
    pub(in crate::admin) fn new(node: &AdminParts, caller: &Caller) -> Self {
        Self(Arc::new(Mutex::new(Codecs::new(lookup(node, caller)))))
    }

    pub(in crate::admin) fn codecs(&self) -> MutexGuard<'_, Codecs> {
        self.0.lock()
    }

    /// The error is the reason why the registry gives no answer.
    pub(super) fn decode(
        &self,
        topic: &str,
        record: &Record<'_>,
        part: Part,
    ) -> Result<Option<Decoded>, String> {
        let header =
            |name: &str| record.headers.clone().filter(|header| header.key == name.as_bytes()).last()?.value;
        let original = header(dead_letter_headers::TOPIC).and_then(|name| str::from_utf8(name).ok());
        let bytes = if part == Part::Key { record.key } else { record.value };
        self.codecs().decode(original.unwrap_or(topic), part, header(part.header()), bytes)
    }

    /// Encodes the keys and values that ask for it. Without a topic, only those that name their schema.
    pub(in crate::admin) fn encode(
        &self,
        topic: Option<&str>,
        records: &mut [RecordBytes],
    ) -> Result<(), Refused> {
        let mut total_bytes = 0;
        for part in [Part::Key, Part::Value] {
            let mut encoders = HashMap::new();
            for (at, record) in records.iter_mut().enumerate() {
                let (encoding, field) = match part {
                    Part::Key => (&record.key_encoding, &mut record.key),
                    Part::Value => (&record.value_encoding, &mut record.value),
                };
                let Some(bytes) = field.as_mut().filter(|_| *encoding != Encoding::Raw) else { continue };
                let encoder = match encoders.entry(encoding.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(self.encoder(topic, part, encoding)?),
                };
                let Some(encoder) = encoder else { continue };
                *bytes = encoder
                    .encode(part, bytes)
                    .map_err(|why| unprocessable(format!("record {}: {why}; nothing was written", at + 1)))?;
                total_bytes += bytes.len();
                if total_bytes > ENCODED_BYTES_MAX {
                    let why = "the encoded records have more than 64 MiB: send them in several requests";
                    return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, why));
                }
                // Readers would take this header for the schema, and the new prefix for data.
                record.headers.retain(|(name, _)| name != part.header().as_bytes());
            }
        }
        Ok(())
    }

    fn encoder(
        &self,
        topic: Option<&str>,
        part: Part,
        encoding: &Encoding,
    ) -> Result<Option<Encoder>, Refused> {
        let mut codecs = self.codecs();
        let subject = topic.map(|topic| part.subject(topic));
        let encoder = match (encoding, topic) {
            (Encoding::Schema { id, message }, _) => {
                codecs.encoder(*id, message.as_deref(), subject.as_deref()).map(Some)
            }
            (Encoding::OfTopic, Some(topic)) => {
                let latest = codecs.latest(topic, part).map_err(EncoderError::Unavailable);
                latest.and_then(|id| id.map(|id| codecs.encoder(id, None, subject.as_deref())).transpose())
            }
            _ => Ok(None),
        };
        encoder.map_err(|error| match error {
            EncoderError::Unusable(why) | EncoderError::Rule(why) => unprocessable(why),
            EncoderError::Unavailable(why) => unavailable(format!(
                "can't read the topic's schemas: {why}; nothing was written: try again, or add raw=true"
            )),
        })
    }
}
