//! The schema registry of a case. On a topic with a schema, the case writes and expects JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_formats::{Frame, KEY_SCHEMA_HEADER, Schema, SchemaId, VALUE_SCHEMA_HEADER, write_prefix};
use millstream_pipelines::{DeclaredSchemas, parsed_format};
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{PipelineSpec, Severity, StageDefinition};
use millstream_runtime::schemas::{MemorySchemas, SchemaKey, SchemaSource};
use millstream_runtime::trial::TrialRecord;

use super::case::Case;
use crate::cli::cases::records::Record;
use crate::cli::cases::schemas::registry_of;
use crate::input::pipeline_file::PipelineFile;

/// The schemas of the case, and after them those that the pipeline declares.
pub(super) struct CaseSchemas {
    registry: Arc<MemorySchemas>,
    parsed: BTreeMap<u32, Schema>,
}

impl CaseSchemas {
    pub(super) async fn new(case: &Case, file: &PipelineFile) -> Result<Self, String> {
        let (mut registry, next_id) = registry_of(&case.schemas)?;
        let (declared, mut problems) = DeclaredSchemas::check(&registry, &file.spec, &[]).await;
        problems.retain(|problem| problem.severity == Severity::Error);
        problems.iter_mut().for_each(|problem| problem.place = file.original_place(problem.place));
        if !problems.is_empty() {
            return Err(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
        }
        declared.add_to(&mut registry, next_id);
        let mut parsed = BTreeMap::new();
        for schema in registry.all() {
            let made = Schema::parse(parsed_format(schema.format), &schema.text, &schema.references);
            parsed.insert(
                schema.id,
                made.map_err(|error| format!("schema {} is not valid: {error}", schema.id))?,
            );
        }
        Ok(Self { registry: Arc::new(registry), parsed })
    }

    pub(super) fn source(&self) -> Arc<dyn SchemaSource> {
        Arc::clone(&self.registry) as _
    }

    /// Encodes the key and the value of an input with the latest schemas of its topic, as a producer would. A part that
    /// is `written` in base64 stays as it is.
    pub(super) fn encode(
        &self,
        spec: &PipelineSpec,
        topic: &str,
        written: &Record,
        record: &mut TrialRecord,
    ) -> Result<(), String> {
        let is_ingest = |part: &&StageDefinition| {
            part.position == Position::Ingest && part.to.iter().any(|(to, _)| to == topic)
        };
        let ingest = spec.stages.iter().find(is_ingest);
        // The producers of such a topic send JSON, or records of another schema.
        let mut plugins = ingest.iter().flat_map(|ingest| ingest.descriptions());
        if plugins.find(|of| of.encodes || of.decodes).is_some_and(|of| of.encodes) {
            return Ok(());
        }
        let parts = [
            ("key", &mut record.key, &written.key_base64),
            ("value", &mut record.value, &written.value_base64),
        ];
        for (name, part, _) in parts.into_iter().filter(|(.., binary)| binary.is_none()) {
            let latest = self.registry.find_version(&format!("{topic}-{name}"), None);
            let (Some(json), Some(latest)) = (part.as_mut(), latest) else { continue };
            match self.encoded(latest.id, json) {
                Ok(bytes) => *json = bytes,
                // The case may be about a record that the ingest refuses.
                Err(_) if ingest.is_some() => {}
                Err(reason) => {
                    return Err(format!(
                        "the {name} of an input does not fit the schema of topic {topic}: {reason}; to write it anyway, use `{name}_base64`"
                    ));
                }
            }
        }
        Ok(())
    }

    fn encoded(&self, id: u32, json: &[u8]) -> Result<Vec<u8>, String> {
        let (schema, mut bytes) = (&self.parsed[&id], Vec::new());
        write_prefix(schema.format(), id, &[], &mut bytes);
        let Err(error) = schema.encode(&[], json, &mut bytes) else { return Ok(bytes) };
        // A case writes a string without the quotes of JSON.
        let quoted = serde_json::Value::from(String::from_utf8_lossy(json)).to_string();
        schema.encode(&[], quoted.as_bytes(), &mut bytes).map(|()| bytes).map_err(|_| error.to_string())
    }

    /// Converts the key and the value of an output to JSON, if they name a schema. A part that an `expected` record has
    /// in base64 stays as it is.
    pub(super) fn decode(&self, expected: &[Record], record: &mut TrialRecord) {
        let is_binary = [
            expected.iter().any(|record| record.key_base64.is_some()),
            expected.iter().any(|record| record.value_base64.is_some()),
        ];
        let parts = [(KEY_SCHEMA_HEADER, &mut record.key), (VALUE_SCHEMA_HEADER, &mut record.value)];
        for ((header, part), _) in parts.into_iter().zip(is_binary).filter(|(_, is_binary)| !is_binary) {
            let header = record
                .headers
                .iter()
                .rfind(|(name, _)| name == header)
                .and_then(|(_, value)| value.as_deref());
            if let Some(json) = part.as_deref().and_then(|bytes| self.decoded(header, bytes)) {
                *part = Some(serde_json::from_slice::<String>(&json).map_or(json, String::into_bytes));
            }
        }
    }

    fn decoded(&self, header: Option<&[u8]>, bytes: &[u8]) -> Option<Vec<u8>> {
        let frame = Frame::read(header, bytes).ok()??;
        let key = match frame.id {
            SchemaId::Number(id) => SchemaKey::Id(id),
            SchemaId::Guid(guid) => SchemaKey::Guid(guid),
        };
        let schema = self.parsed.get(&self.registry.find(key)?.id)?;
        let ((message, payload), mut json) = (frame.split(schema.format()).ok()?, Vec::new());
        schema.decode(&message, payload, &mut json).ok().map(|()| json)
    }
}
