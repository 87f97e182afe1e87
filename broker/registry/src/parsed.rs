//! Parses schemas with their references, and compares them. Two spellings of one schema are equal.

use std::collections::{BTreeMap, VecDeque};

use md5::{Digest as _, Md5};
use millstream_formats::{Format, Schema as Parsed, SchemaError};

use crate::error::RegistryError;
use crate::json::{Level, Reference, Schema, SchemaType};
use crate::state::{REFERENCED_MAX, State, Stored, Version, too_many_references};

impl From<SchemaType> for Format {
    fn from(schema_type: SchemaType) -> Self {
        match schema_type {
            SchemaType::Avro => Self::Avro,
            SchemaType::Protobuf => Self::Protobuf,
            SchemaType::Json => Self::Json,
        }
    }
}

impl From<Format> for SchemaType {
    fn from(format: Format) -> Self {
        match format {
            Format::Avro => Self::Avro,
            Format::Protobuf => Self::Protobuf,
            Format::Json => Self::Json,
        }
    }
}

impl State {
    /// Parses a schema with all that it refers to. That may take too long for an async thread.
    pub fn parse(&self, schema: &Schema) -> Result<Parsed, RegistryError> {
        let parsed = Parsed::parse(schema.schema_type.into(), &schema.text, &self.referenced(schema)?);
        parsed.map_err(|error| RegistryError::InvalidSchema(error.to_string()))
    }
}

/// Refuses two unrelated schemas under one name, such as `common.json`. A `$ref` would get the wrong one, which still
/// parses. Two versions of one subject may share a name.
fn check_reference_names(state: &State, schema: &Schema) -> Result<(), RegistryError> {
    let (mut by_name, mut queue) =
        (BTreeMap::<&str, &Version>::new(), VecDeque::from_iter(&schema.references));
    while let Some(Reference { name, subject, version }) = queue.pop_front() {
        let Some(found) = state.any_version(subject, *version) else { continue };
        match by_name.get(name.as_str()) {
            Some(first) if first.subject != found.subject && first.stored.id != found.stored.id => {
                return Err(RegistryError::InvalidSchema(format!(
                    "reference {name:?} names the subjects {:?} and {subject:?}: rename one of the two",
                    first.subject
                )));
            }
            Some(_) => {}
            None => {
                by_name.insert(name, found);
                queue.extend(&found.stored.schema.references);
            }
        }
    }
    Ok(())
}

/// Returns true if a Protobuf schema is a descriptor in base64.
pub(crate) fn is_descriptor(text: &str) -> bool {
    !text.contains([';', '{'])
}

/// The schema of a request.
pub(crate) struct Candidate {
    /// The schema as it would be stored.
    pub(crate) schema: Schema,
    sent_text: String,
    /// Another registry may have a schema that can't be parsed here. It can be imported, and is then found by its text.
    parsed: Result<Parsed, SchemaError>,
    hash: Option<[u8; 16]>,
}

impl Candidate {
    pub(crate) fn new(state: &State, mut schema: Schema, normalize: bool) -> Result<Self, RegistryError> {
        if schema.references.len() > REFERENCED_MAX {
            return Err(too_many_references());
        }
        for to in schema.references.iter_mut().filter(|to| to.version == -1) {
            to.version = state.latest(&to.subject).map_or(to.version, |latest| latest.number);
        }
        let parsed = Parsed::parse(schema.schema_type.into(), &schema.text, &state.referenced(&schema)?);
        let sent_text = schema.text.clone();
        let mut hash = None;
        if let Ok(parsed) = &parsed {
            let normal_form = parsed.normal_form();
            hash = Some(Md5::digest(&normal_form).into());
            schema.text = if normalize { normal_form } else { parsed.text() };
        }
        Ok(Self { schema, sent_text, parsed, hash })
    }

    pub(crate) fn parsed(&self) -> Result<&Parsed, RegistryError> {
        self.parsed.as_ref().map_err(|error| RegistryError::InvalidSchema(error.to_string()))
    }

    /// Refuses the mistakes that only an imported schema may have.
    pub(crate) fn check_new(&self, state: &State) -> Result<(), RegistryError> {
        self.parsed()?.check_new().map_err(|error| RegistryError::InvalidSchema(error.to_string()))?;
        match self.schema.schema_type {
            SchemaType::Json => check_reference_names(state, &self.schema),
            SchemaType::Avro | SchemaType::Protobuf => Ok(()),
        }
    }

    /// Returns true if the stored schema is this one. A request need not repeat its metadata and rules.
    pub(crate) fn finds(&self, state: &State, stored: &Stored) -> bool {
        let (own, other) = (&self.schema, &stored.schema);
        own.schema_type == other.schema_type
            && (own.metadata.is_none() || own.metadata == other.metadata)
            && (own.rule_set.is_none() || own.rule_set == other.rule_set)
            && own.references.len() == other.references.len()
            && own.references.iter().all(|reference| other.references.contains(reference))
            && (own.text == other.text || self.has_normal_form_of(state, stored))
    }

    /// Returns true if this schema can have the id of the stored one.
    pub(crate) fn equals(&self, state: &State, stored: &Stored) -> bool {
        let (own, other) = (&self.schema, &stored.schema);
        own.metadata == other.metadata && own.rule_set == other.rule_set && self.finds(state, stored)
    }

    /// Anyone can make two texts with one MD5, so the hash only selects the schemas to compare.
    fn has_normal_form_of(&self, state: &State, stored: &Stored) -> bool {
        let Ok(own) = &self.parsed else { return false };
        let normal_form = || state.parse(&stored.schema).ok().map(|parsed| parsed.normal_form());
        let hash = stored.hash.get_or_init(|| normal_form().map(|text| Md5::digest(text).into()));
        *hash == self.hash && normal_form() == Some(own.normal_form())
    }

    /// Takes the metadata and the rules of the previous version, unless the request has its own.
    pub(crate) fn inherit(&mut self, previous: Option<&Version>) {
        let Some(previous) = previous.map(|previous| &previous.stored.schema) else { return };
        self.schema.metadata = self.schema.metadata.take().or_else(|| previous.metadata.clone());
        self.schema.rule_set = self.schema.rule_set.take().or_else(|| previous.rule_set.clone());
    }

    /// Takes the text as it was sent, unless that is a descriptor in base64.
    pub(crate) fn restore_text(&mut self) {
        if self.schema.schema_type != SchemaType::Protobuf || !is_descriptor(&self.sent_text) {
            self.schema.text = std::mem::take(&mut self.sent_text);
        }
    }

    /// Returns the reasons why this schema can't follow the versions, of which the latest comes first.
    pub(crate) fn conflicts<'a>(
        &self,
        state: &State,
        level: Level,
        versions: impl Iterator<Item = &'a Version>,
    ) -> Vec<String> {
        let (is_backward, is_forward, count) = match level {
            Level::None => return Vec::new(),
            Level::Backward => (true, false, 1),
            Level::Forward => (false, true, 1),
            Level::Full => (true, true, 1),
            Level::BackwardTransitive => (true, false, usize::MAX),
            Level::ForwardTransitive => (false, true, usize::MAX),
            Level::FullTransitive => (true, true, usize::MAX),
        };
        let new = match &self.parsed {
            Ok(new) => new,
            Err(error) => return vec![error.to_string()],
        };
        let with = |version: &Version| {
            let number = version.number;
            let old = match state.parse(&version.stored.schema) {
                Ok(old) => old,
                Err(error) => return vec![format!("version {number} can't be compared: {error}")],
            };
            let backward = is_backward.then(|| new.incompatibilities(&old)).into_iter().flatten();
            let forward = is_forward.then(|| old.incompatibilities(new)).into_iter().flatten();
            let backward =
                backward.map(|why| format!("the new schema can't read data of version {number}: {why}"));
            let forward =
                forward.map(|why| format!("version {number} can't read data of the new schema: {why}"));
            backward.chain(forward).collect()
        };
        versions.take(count).map(with).find(|messages| !messages.is_empty()).unwrap_or_default()
    }
}
