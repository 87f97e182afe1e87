//! Gets schemas from a registry over HTTP.

use std::collections::{BTreeMap, VecDeque};

use millstream_codecs::{SchemaLookup, SchemaTexts};
use millstream_formats::{Format, SchemaId};
use millstream_registry::rules;
use serde::Deserialize;
use serde_json::Value;

use crate::admin::registry::{Definition, RegistryClient, found, path_of};
use crate::terminal::failure::Failure;

/// The limits for all schemas that one schema refers to.
const REFERENCES_MAX: usize = 1000;
const REFERENCES_BYTES_MAX: usize = 16 << 20;

pub(super) struct HttpLookup(pub(super) RegistryClient);

#[derive(Deserialize)]
struct IdOfGuid {
    id: u32,
}

impl HttpLookup {
    fn texts(&self, id: SchemaId) -> Result<Option<SchemaTexts>, Failure> {
        let id = match id {
            SchemaId::Number(id) => i32::try_from(id).is_ok().then_some(id),
            guid => {
                let ids = self.0.find::<Vec<IdOfGuid>>(&format!("/schemas/guids/{guid}/ids"));
                // Older registries don't have this route.
                ids.ok().flatten().and_then(|ids| Some(ids.first()?.id))
            }
        };
        let Some(id) = id else { return Ok(None) };
        let Some(definition) = self.0.find::<Definition>(&format!("/schemas/ids/{id}"))? else {
            return Ok(None);
        };
        let unusable = |reason: String| Failure::client(format!("use schema {id}"), reason);
        let format = Format::from_schema_type(&definition.format)
            .ok_or_else(|| unusable(format!("its format {} is not known", definition.format)))?;
        let mut references = BTreeMap::new();
        let mut write_rule = rules::write_rule(definition.rules.as_ref());
        let mut bytes = 0;
        let mut queue = VecDeque::from(definition.references);
        while let Some(reference) = queue.pop_front() {
            if references.contains_key(&reference.name) {
                continue;
            }
            let number = Some(reference.version).filter(|number| *number > 0);
            let referenced = self.0.version(&reference.subject, number)?.definition;
            bytes += referenced.schema.len();
            if references.len() == REFERENCES_MAX || bytes > REFERENCES_BYTES_MAX {
                return Err(unusable("it refers to too many schemas".to_owned()));
            }
            write_rule = write_rule.or_else(|| rules::write_rule(referenced.rules.as_ref()));
            queue.extend(referenced.references);
            references.insert(reference.name, referenced.schema);
        }
        // Not every registry has this route, and the list only sharpens a guess.
        let subjects = self.0.get(&format!("/schemas/ids/{id}/subjects?deleted=true")).unwrap_or_default();
        let references = references.into_iter().collect();
        Ok(Some(SchemaTexts {
            id,
            format: format.into(),
            text: definition.schema,
            references,
            subjects,
            write_rule,
        }))
    }
}

impl SchemaLookup for HttpLookup {
    fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String> {
        match fetches.then(|| self.texts(id)) {
            // Bytes that only look framed may name a schema that the user may not read.
            None | Some(Err(Failure::Registry { code: 40300..=40399, .. })) => Ok(None),
            Some(texts) => texts.map_err(|failure| failure.to_string()),
        }
    }

    fn subject_rule(&mut self, subject: &str) -> Result<Option<String>, String> {
        // Serializers need neither this route nor the right to it: new versions get the rules of the settings.
        let config: Value =
            self.0.get(&format!("{}?defaultToGlobal=true", path_of("/config", subject))).unwrap_or_default();
        Ok(rules::configured_write_rule(|name| config.get(name)))
    }

    fn latest(&mut self, subject: &str) -> Result<Option<u32>, String> {
        let latest = found(self.0.version(subject, None)).map_err(|failure| failure.to_string())?;
        Ok(latest.map(|version| version.id))
    }
}
