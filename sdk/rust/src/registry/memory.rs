//! The schema registry of tests.

use std::collections::BTreeMap;

use super::{Destinations, Format, Schema, Version};
use crate::run::memory::host;
use crate::{Error, Result};

/// The topic that a transform writes, unless the test names one.
const OUTPUT_TOPIC: &str = "output";

/// A schema registry in memory. It neither parses schemas nor checks their compatibility.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// Ids count from 1.
    schemas: Vec<Schema>,
    /// The ids of each subject's versions.
    subjects: BTreeMap<String, Vec<u32>>,
    guids: BTreeMap<[u8; 16], u32>,
    is_down: bool,
}

impl Registry {
    /// Adds a version to a subject, and returns its id. Ids count from 1, and equal schemas share one.
    pub fn register(&mut self, subject: &str, format: Format, text: &str) -> u32 {
        self.register_with(subject, format, text, &[])
    }

    /// Does the same for a schema with references: their names and texts.
    pub fn register_with(
        &mut self,
        subject: &str,
        format: Format,
        text: &str,
        references: &[(&str, &str)],
    ) -> u32 {
        let references = references.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect();
        let next = self.schemas.last().map_or(1, |last| last.id + 1);
        let new = Schema { id: next, format, text: text.to_owned(), references };
        let equal = self.schemas.iter().find(|old| Schema { id: old.id, ..new.clone() } == **old);
        let id = equal.map_or(next, |old| old.id);
        if id == next {
            self.schemas.push(new);
        }
        let versions = self.subjects.entry(subject.to_owned()).or_default();
        if !versions.contains(&id) {
            versions.push(id);
        }
        id
    }

    /// Gives the schema with this id a GUID.
    pub fn set_guid(&mut self, id: u32, guid: [u8; 16]) {
        self.guids.insert(guid, id);
    }

    /// Makes all calls fail with [`Error::Retry`], or work again.
    pub fn set_down(&mut self, is_down: bool) {
        self.is_down = is_down;
    }
}

fn read<T>(read: impl FnOnce(&Registry) -> Result<T>) -> Result<T> {
    host(|host| match host.registry.is_down {
        true => Err(Error::retry("the schema registry does not answer")),
        false => read(&host.registry),
    })
}

pub(super) fn by_id(id: u32) -> Result<Schema> {
    let missing = || Error::reject(format!("the registry has no schema with id {id}"));
    read(|registry| registry.schemas.iter().find(|schema| schema.id == id).cloned().ok_or_else(missing))
}

pub(super) fn by_guid(guid: &[u8; 16]) -> Result<Schema> {
    let missing = || Error::reject("the registry has no schema with this GUID");
    by_id(read(|registry| registry.guids.get(guid).copied().ok_or_else(missing))?)
}

pub(super) fn version(subject: &str, number: Option<u32>) -> Result<Option<Version>> {
    read(|registry| {
        let ids = registry.subjects.get(subject).into_iter().flatten();
        let versions = (1..).zip(ids).map(|(number, &id)| Version { number, id });
        Ok(versions.filter(|version| number.is_none_or(|number| number == version.number)).last())
    })
}

pub(super) fn contains(subject: &str, id: u32) -> Result<bool> {
    read(|registry| Ok(registry.subjects.get(subject).is_some_and(|ids| ids.contains(&id))))
}

pub(super) fn destinations() -> Destinations {
    let topic = host(|host| Ok(host.output_topic.clone())).ok().flatten();
    Destinations { topics: vec![topic.unwrap_or_else(|| OUTPUT_TOPIC.to_owned())], records: Vec::new() }
}
