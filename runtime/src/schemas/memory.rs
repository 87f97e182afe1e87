//! A schema registry in memory, for tests and trials of plugins.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Asked, Schema, SchemaKey, SchemaSource, SubjectVersion};

/// Schemas that are registered nowhere. They may lie over a real registry, whose answers they amend.
#[derive(Clone, Default)]
pub struct MemorySchemas {
    schemas: BTreeMap<u32, Schema>,
    guids: BTreeMap<[u8; 16], u32>,
    /// The versions of each subject, oldest first.
    subjects: BTreeMap<String, Vec<SubjectVersion>>,
    below: Option<Arc<dyn SchemaSource>>,
}

impl MemorySchemas {
    /// Returns a registry that has all that `below` has.
    pub fn over(below: Arc<dyn SchemaSource>) -> Self {
        Self { below: Some(below), ..Self::default() }
    }

    /// Makes a schema the latest version of a subject.
    pub fn add(&mut self, subject: &str, number: u32, schema: Schema, guid: Option<[u8; 16]>) {
        self.subjects.entry(subject.to_owned()).or_default().push(SubjectVersion { number, id: schema.id });
        self.guids.extend(guid.map(|guid| (guid, schema.id)));
        self.schemas.insert(schema.id, schema);
    }

    /// Returns the schemas that were added.
    pub fn all(&self) -> impl Iterator<Item = &Schema> {
        self.schemas.values()
    }

    /// Returns a schema that was added.
    pub fn find(&self, key: SchemaKey) -> Option<&Schema> {
        match key {
            SchemaKey::Id(id) => self.schemas.get(&id),
            SchemaKey::Guid(guid) => self.schemas.get(self.guids.get(&guid)?),
        }
    }

    /// Returns a version that was added: the one with this number, or the latest.
    pub fn find_version(&self, subject: &str, number: Option<u32>) -> Option<SubjectVersion> {
        let mut versions = self.subjects.get(subject)?.iter();
        versions.rfind(|version| number.is_none_or(|number| number == version.number)).copied()
    }
}

impl SchemaSource for MemorySchemas {
    fn catch_up(&self) -> Asked<'_, ()> {
        match &self.below {
            Some(below) => below.catch_up(),
            None => Box::pin(async { Ok(()) }),
        }
    }

    fn schema(&self, key: SchemaKey) -> Asked<'_, Option<Schema>> {
        match (self.find(key), &self.below) {
            (None, Some(below)) => below.schema(key),
            (found, _) => Box::pin(async move { Ok(found.cloned()) }),
        }
    }

    fn version<'a>(&'a self, subject: &'a str, number: Option<u32>) -> Asked<'a, Option<SubjectVersion>> {
        match (self.find_version(subject, number), &self.below) {
            (None, Some(below)) => below.version(subject, number),
            (found, _) => Box::pin(async move { Ok(found) }),
        }
    }

    fn subjects(&self, id: u32, with_deleted: bool) -> Asked<'_, Vec<String>> {
        Box::pin(async move {
            let mut subjects = match &self.below {
                Some(below) => below.subjects(id, with_deleted).await?,
                None => Vec::new(),
            };
            let own = self.subjects.iter().filter(|(_, all)| all.iter().any(|version| version.id == id));
            subjects.extend(own.map(|(subject, _)| subject.clone()));
            Ok(subjects)
        })
    }

    fn subject_rule<'a>(&'a self, subject: &'a str) -> Asked<'a, Option<String>> {
        match &self.below {
            Some(below) => below.subject_rule(subject),
            None => Box::pin(async { Ok(None) }),
        }
    }

    fn is_restricted(&self) -> bool {
        self.below.as_ref().is_some_and(|below| below.is_restricted())
    }
}
