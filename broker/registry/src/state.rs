//! The subjects, versions, ids and settings that the records of `_schemas` add up to. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use serde::Deserialize as _;
use serde_json::{Map, Value};

use crate::error::RegistryError;
use crate::json::{Guid, Level, Mode, Reference, Schema, VersionBody};
use crate::record::{Key, Record, number};

/// The limits for all schemas that one schema refers to, also through others.
pub(crate) const REFERENCED_MAX: usize = 1_000;
const REFERENCED_BYTES_MAX: usize = 16 << 20;
/// The memory of a version in the indexes, about.
const VERSION_BYTES: usize = 512;

/// The settings of a subject or of the registry, with the names of `GET /config`.
pub(crate) type Config = Map<String, Value>;
pub(crate) const LEVEL_FIELD: &str = "compatibilityLevel";

/// A subject and a version.
type Place = (Arc<str>, i32);

/// A schema with its id.
#[derive(Debug)]
pub struct Stored {
    pub id: i32,
    pub guid: Guid,
    pub schema: Schema,
    /// The hash of the normal form, made for the first comparison. None if the schema is invalid.
    pub(crate) hash: OnceLock<Option<[u8; 16]>>,
}

#[derive(Debug, Clone)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    /// Soft deleted.
    pub is_deleted: bool,
    pub stored: Arc<Stored>,
}

impl Version {
    pub fn body(&self) -> VersionBody {
        VersionBody {
            subject: self.subject.to_string(),
            version: self.number,
            id: self.stored.id,
            guid: Some(self.stored.guid.to_string()),
            schema: self.stored.schema.clone(),
            deleted: self.is_deleted,
        }
    }

    fn bytes(&self) -> usize {
        let schema = &self.stored.schema;
        let more = schema.metadata.iter().chain(&schema.rule_set).map(|more| more.to_string().len());
        let references = schema.references.iter().map(|to| to.name.len() + to.subject.len() + VERSION_BYTES);
        VERSION_BYTES + self.subject.len() + schema.text.len() + more.chain(references).sum::<usize>()
    }
}

#[derive(Debug, Default, Clone)]
pub struct State {
    subjects: BTreeMap<Arc<str>, BTreeMap<i32, Version>>,
    by_id: BTreeSet<(i32, Place)>,
    by_guid: BTreeSet<(Guid, Place)>,
    /// A version, and one that refers to it.
    referrers: BTreeSet<(Place, Place)>,
    configs: BTreeMap<Option<String>, Config>,
    modes: BTreeMap<Option<String>, Mode>,
    /// The bytes of keys that another registry has written in its own way. Compaction removes such a record only for a
    /// tombstone with the same bytes.
    spellings: BTreeMap<Key, BTreeSet<Vec<u8>>>,
    last_id: i32,
    /// The last schema of each id, also after a permanent delete.
    guids: BTreeMap<i32, Guid>,
    /// Counts the ids that have got another schema.
    pub(crate) reuses: u64,
    bytes: usize,
    pub(crate) changes: u64,
}

impl State {
    /// Applies the next record. One that can't be read changes nothing.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), serde_json::Error> {
        let (bytes, key) = (key, serde_json::from_slice::<Key>(key)?);
        self.changes += 1;
        match (&key, value) {
            // Another context has ids of its own, which would be mistaken for ours.
            (Key::Schema { subject, .. }, _) if subject.starts_with(":.") => {
                return Err(serde::de::Error::custom("contexts are not supported"));
            }
            (Key::Schema { subject, version }, Some(value)) => {
                self.put(subject, *version, serde_json::from_slice(value)?);
            }
            (Key::Schema { subject, version }, None) => self.remove(subject, *version),
            (Key::Config { subject }, Some(value)) => {
                let mut config: Config = serde_json::from_slice(value)?;
                config.retain(|name, value| name != "subject" && !value.is_null());
                self.configs.insert(subject.clone(), config);
            }
            (Key::Config { subject }, None) => drop(self.configs.remove(subject)),
            (Key::Mode { subject }, Some(value)) => {
                let mode = Mode::deserialize(&serde_json::from_slice::<Value>(value)?["mode"])?;
                self.modes.insert(subject.clone(), mode);
            }
            (Key::Mode { subject }, None) => drop(self.modes.remove(subject)),
            (Key::DeleteSubject { subject }, Some(value)) => {
                let last = number(value, "version")?;
                let versions = self.subjects.get_mut(subject.as_str()).into_iter();
                versions.flat_map(|all| all.range_mut(..=last)).for_each(|(_, one)| one.is_deleted = true);
            }
            (Key::ClearSubject { subject }, Some(_)) => self.clear(subject.as_deref()),
            (Key::Noop { .. }, Some(value)) if key == Key::last_id() => {
                self.last_id = self.last_id.max(number(value, "id")?);
            }
            _ => {}
        }
        if matches!(key, Key::Schema { .. } | Key::Config { .. } | Key::Mode { .. }) && key.bytes() != bytes {
            self.spellings.entry(key).or_default().insert(bytes.to_vec());
        }
        Ok(())
    }

    fn put(&mut self, subject: &str, number: i32, body: VersionBody) {
        let VersionBody { id, guid, schema, deleted, .. } = body;
        let guid = guid.as_deref().and_then(Guid::parse).unwrap_or_else(|| schema.guid());
        let stored = match self.schema(id).filter(|known| known.schema == schema && known.guid == guid) {
            Some(known) => Arc::clone(known),
            None => Arc::new(Stored { id, guid, schema, hash: OnceLock::new() }),
        };
        self.remove(subject, number);
        let subject: Arc<str> = subject.into();
        let place = (Arc::clone(&subject), number);
        for to in &stored.schema.references {
            self.referrers.insert(((to.subject.as_str().into(), to.version), place.clone()));
        }
        self.by_id.insert((id, place.clone()));
        self.by_guid.insert((guid, place));
        self.last_id = self.last_id.max(id);
        self.reuses += u64::from(self.guids.insert(id, guid).is_some_and(|old| old != guid));
        let version = Version { subject: Arc::clone(&subject), number, is_deleted: deleted, stored };
        self.bytes += version.bytes();
        self.subjects.entry(subject).or_default().insert(number, version);
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Some(version) = versions.remove(&number) else { return };
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        self.bytes -= version.bytes();
        let place = (version.subject, number);
        for to in &version.stored.schema.references {
            self.referrers.remove(&((to.subject.as_str().into(), to.version), place.clone()));
        }
        self.by_id.remove(&(version.stored.id, place.clone()));
        self.by_guid.remove(&(version.stored.guid, place));
    }

    fn clear(&mut self, subject: Option<&str>) {
        let is_cleared = |one: &&Version| one.is_deleted && subject.is_none_or(|name| *one.subject == *name);
        let cleared: Vec<Version> = self.all_versions().filter(is_cleared).cloned().collect();
        cleared.iter().for_each(|one| self.remove(&one.subject, one.number));
    }

    /// Returns a number that grows with each change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Also finds a schema whose versions are all soft deleted.
    pub fn schema(&self, id: i32) -> Option<&Arc<Stored>> {
        self.uses(id).next().map(|version| &version.stored)
    }

    pub fn schema_by_guid(&self, guid: Guid) -> Option<&Arc<Stored>> {
        self.uses_of_guid(guid).next().map(|version| &version.stored)
    }

    /// Returns the versions with this id, also soft deleted ones.
    pub fn uses(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.indexed(&self.by_id, id)
    }

    pub(crate) fn uses_of_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.indexed(&self.by_guid, guid)
    }

    /// Returns the versions that refer to this one, also soft deleted ones.
    pub(crate) fn referrers(&self, of: &Version) -> impl Iterator<Item = &Version> {
        self.indexed(&self.referrers, (Arc::clone(&of.subject), of.number))
    }

    fn indexed<'a, K: Ord + Clone>(
        &'a self,
        index: &'a BTreeSet<(K, Place)>,
        key: K,
    ) -> impl Iterator<Item = &'a Version> {
        let from = (key.clone(), (Arc::from(""), i32::MIN));
        let places = index.range(from..).take_while(move |(found, _)| *found == key);
        places.filter_map(|(_, (subject, number))| self.any_version(subject, *number))
    }

    /// Returns a live version.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.any_version(subject, number).filter(|version| !version.is_deleted)
    }

    /// Returns a live or a soft deleted version.
    pub fn any_version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number)
    }

    /// Returns the highest live version.
    pub fn latest(&self, subject: &str) -> Option<&Version> {
        self.versions(subject, false).next_back()
    }

    /// Returns the versions of a subject, the oldest first.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let versions = self.subjects.get(subject).into_iter().flat_map(BTreeMap::values);
        versions.filter(move |version| with_deleted || !version.is_deleted)
    }

    /// Returns all subjects in order, also those whose versions are all soft deleted.
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(|subject| &**subject)
    }

    pub(crate) fn all_versions(&self) -> impl Iterator<Item = &Version> {
        self.subjects.values().flat_map(BTreeMap::values)
    }

    /// Returns the names and texts of all schemas that a schema refers to, also through others. If two versions have
    /// one name, the nearer reference counts.
    pub fn referenced(&self, schema: &Schema) -> Result<Vec<(String, String)>, RegistryError> {
        let schemas = self.referenced_schemas(schema)?.into_iter();
        Ok(schemas.map(|(name, schema)| (name, schema.text.clone())).collect())
    }

    pub(crate) fn referenced_schemas(
        &self,
        schema: &Schema,
    ) -> Result<BTreeMap<String, &Schema>, RegistryError> {
        let mut schemas = BTreeMap::new();
        let mut bytes = 0;
        let mut queue: VecDeque<&Reference> = schema.references.iter().collect();
        while let Some(Reference { name, subject, version }) = queue.pop_front() {
            if schemas.contains_key(name) {
                continue;
            }
            let found =
                self.any_version(subject, *version).ok_or_else(|| missing(name, subject, *version))?;
            let found = &found.stored.schema;
            bytes += found.text.len();
            if schemas.len() >= REFERENCED_MAX || bytes > REFERENCED_BYTES_MAX {
                return Err(too_many_references());
            }
            schemas.insert(name.clone(), found);
            queue.extend(&found.references);
        }
        Ok(schemas)
    }

    /// Returns the level that holds for a subject.
    pub fn level(&self, subject: &str) -> Level {
        self.setting(subject, LEVEL_FIELD)
            .and_then(|level| Level::deserialize(level).ok())
            .unwrap_or_default()
    }

    /// Returns a setting of the subject, or else of the registry.
    pub(crate) fn setting(&self, subject: &str, name: &str) -> Option<&Value> {
        [Some(subject), None].into_iter().find_map(|scope| self.own_config(scope)?.get(name))
    }

    pub(crate) fn own_config(&self, subject: Option<&str>) -> Option<&Config> {
        self.configs.get(&subject.map(str::to_owned))
    }

    /// Returns the mode that holds for a subject, or for the registry.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        match self.own_mode(None).unwrap_or_default() {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            global => self.own_mode(subject).unwrap_or(global),
        }
    }

    pub(crate) fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(str::to_owned)).copied()
    }

    /// Returns the highest id that was ever given out.
    pub(crate) fn last_id(&self) -> i32 {
        self.last_id
    }

    /// Returns the size of all versions.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the records that remove a key.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let spellings = self.spellings.get(key).into_iter().flatten().cloned();
        spellings.chain([key.bytes()]).map(|key| Record { key, value: None }).collect()
    }
}

pub(crate) fn too_many_references() -> RegistryError {
    let why =
        format!("the schema refers to more than {REFERENCED_MAX} schemas or {REFERENCED_BYTES_MAX} bytes");
    RegistryError::TooLarge(why)
}

pub(crate) fn missing(name: &str, subject: &str, version: i32) -> RegistryError {
    RegistryError::InvalidSchema(format!(
        "reference {name:?} names version {version} of subject {subject:?}, which does not exist: register it first"
    ))
}
