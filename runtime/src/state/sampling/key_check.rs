//! Checks that equal keys meet in one partition. Clients place keys by different hashes, and state belongs to a partition.
//!
//! The check comes after the plugin's call and before its results are used: only the call shows whether the plugin keeps state
//! by key, and which keys it looks up in a partitioned table.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use millstream_port::{Changelog, StateError};
use tokio::sync::Mutex;

use super::key_sample::{KEYS_MAX, KeyPlace, KeySample, Misplaced};
use super::key_survey::{KeySurvey, keys_of};
use crate::batch::InputBatch;
use crate::clock::SharedClock;
use crate::partitioner::Partitioner;
use crate::state::call::{LOOKED_UP_BYTES_MAX, StateChanges};
use crate::state::changelog::Form;
use crate::state::equal_keys::placed;
use crate::state::key_places::{
    REMEDY, REMEDY_BEFORE_SHUFFLE, REMEDY_BEHIND_PLUGIN, describe, reader_beside, shown,
};
use crate::state::local_store::StateBackend;
use crate::state::split_keys::{Missed, SplitKeys};
use crate::state::table::StageTable;
use crate::state::timer::timers_of;
use crate::time::Flows;

/// The records that the plugin with state gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeysFrom {
    /// Those of the stage's input.
    Producers,
    /// Those of a repartition topic, which the host has placed.
    Host,
    /// The outputs of another plugin, which may have changed their keys.
    Plugin,
}

/// The check of one stage. Its tasks on this node share it.
pub(crate) struct KeyCheck {
    backend: StateBackend,
    clock: SharedClock,
    inputs: Vec<Arc<str>>,
    keys_from: KeysFrom,
    /// True if the state comes before the stage's own shuffle, so that a `by` would not help.
    pub(crate) is_before_shuffle: bool,
    pub(crate) refuses_merged_keys: bool,
    /// True if the exact check has the keys of the input.
    pub(crate) skips_input: bool,
    /// Set if it replaces the samples of tables.
    pub(crate) split_keys: Option<Arc<SplitKeys>>,
    /// Reads the offsets of the stage's group, which has this name.
    pub(crate) offsets: Option<(Arc<dyn Flows>, String)>,
    /// Set if the stage's port compares the partitions of keys in a topic with cuts, where this check would refuse moved ones.
    pub(crate) cuts: Option<Arc<dyn Flows>>,
    /// By the hash of a key that a plugin has made, the hash of the key that it has replaced.
    replaced_keys: Mutex<HashMap<u64, u64, foldhash::fast::RandomState>>,
    /// True if the plugin is meant to have one state for each key. Others may have one for each key in each partition.
    is_strict: bool,
    /// True once the plugin is known to keep state by key.
    uses_keys: AtomicBool,
    /// Only the partitioned ones.
    tables: Vec<StageTable>,
    /// That of the inputs, and those of the tables by their names.
    surveys: Mutex<BTreeMap<Option<String>, KeySurvey>>,
    /// Set once the stage has keys that can't be checked.
    warning: OnceLock<String>,
}

impl KeyCheck {
    pub(crate) fn new(
        backend: StateBackend,
        clock: SharedClock,
        inputs: Vec<Arc<str>>,
        tables: &[StageTable],
        keys_from: KeysFrom,
        has_state_by_key: bool,
    ) -> Self {
        Self {
            backend,
            clock,
            is_strict: has_state_by_key || inputs.len() > 1 || keys_from == KeysFrom::Plugin,
            inputs,
            keys_from,
            is_before_shuffle: false,
            refuses_merged_keys: false,
            skips_input: false,
            split_keys: None,
            offsets: None,
            cuts: None,
            replaced_keys: Mutex::default(),
            uses_keys: AtomicBool::new(has_state_by_key),
            tables: tables.iter().filter(|table| table.is_partitioned).cloned().collect(),
            surveys: Mutex::default(),
            warning: OnceLock::new(),
        }
    }

    /// Returns the warning for the stage's status, if some keys can't be checked.
    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.get().cloned()
    }

    fn warn_if_blind(&self, sample: &KeySample, remedy: &str) {
        if sample.is_blind() {
            self.warning.get_or_init(|| {
                let topics: Vec<&str> = sample.topics.iter().map(|topic| &*topic.name).collect();
                let warning = format!(
                    "can't check that each key of {} is in only one partition: there are too many records, and no \
                     known partitioner has placed them. Results are wrong for a key that is in two; {remedy}",
                    topics.join(" and ")
                );
                tracing::warn!("{warning}");
                warning
            });
        }
    }

    /// Returns the names of the tables whose look-ups are checked.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(|table| table.name.as_str())
    }

    /// Fails with [`StateError::Fatal`] if the results of a call would be wrong.
    pub(crate) async fn check(&self, input: &InputBatch, call: &StateChanges) -> Result<(), StateError> {
        let stage = call.changelog();
        let Some(partitions @ 2..) = self.backend.placement.partitions(&stage.topic) else { return Ok(()) };
        let (reader, at) = (reader_beside(stage), (input.partition, partitions));
        for table in self.tables.iter().filter(|table| call.looked_up(&table.name).next().is_some()) {
            let keys = Vec::from_iter(call.looked_up(&table.name));
            let missed = match &self.split_keys {
                Some(_) if !call.has_noted_all(&table.name) => {
                    return Err(StateError::Fatal(format!(
                        "can't check the lookups in table {:?}: one call looks up more than {LOOKED_UP_BYTES_MAX} bytes of \
                         keys; write \"partitioned: false\" for the table",
                        table.name
                    )));
                }
                Some(exact) => exact.find_missed(table, at, &keys).await?,
                None => self.missed_in_sample(table, at, &keys, &reader).await,
            };
            if let Some(missed) = missed {
                return Err(StateError::Fatal(self.table_failure(table, &missed, at)));
            }
        }
        if self.skips_input {
            return Ok(());
        }
        self.check_input(input, call, &reader, partitions).await.map_err(StateError::Fatal)
    }

    async fn missed_in_sample(
        &self,
        table: &StageTable,
        (partition, partitions): (i32, i32),
        keys: &[&[u8]],
        reader: &Changelog,
    ) -> Option<Missed> {
        let mut surveys = self.surveys.lock().await;
        let new = || KeySurvey::new(std::slice::from_ref(&table.topic), partitions, Form::Table);
        let survey = surveys.entry(Some(table.name.clone())).or_insert_with(new);
        survey.update(&*self.backend.changelogs, reader, self.clock.monotonic()).await;
        self.warn_if_blind(&survey.sample, "write \"partitioned: false\" for the table");
        keys.iter().filter_map(|key| placed(key)).find_map(|key| {
            let Misplaced { other, is_seen, .. } =
                survey.sample.misplaced(key, KeyPlace { topic: 0, partition })?;
            Some(Missed { key: key.to_vec(), is_respelled: false, partition: other.partition, is_seen })
        })
    }

    /// Returns the reason, with the remedy, why the keys that the host stores for one input can't show its updates. The input
    /// may have fewer partitions than the state.
    pub(in crate::state) async fn check_rows(
        &self,
        input: &InputBatch,
        keys: &StateChanges,
    ) -> Result<(), String> {
        let Some(partitions @ 2..) = self.backend.placement.partitions(&input.topic) else { return Ok(()) };
        if self.skips_input && self.backend.placement.partitions(&keys.changelog().topic) == Some(partitions)
        {
            return Ok(());
        }
        // Such an input can grow without outgrowing the state.
        self.surveys.lock().await.retain(|_, survey| survey.sample.partitions == partitions);
        self.check_input(input, keys, &reader_beside(keys.changelog()), partitions).await
    }

    async fn check_input(
        &self,
        input: &InputBatch,
        call: &StateChanges,
        reader: &Changelog,
        partitions: i32,
    ) -> Result<(), String> {
        let Some(topic) = self.inputs.iter().position(|topic| *topic == input.topic) else { return Ok(()) };
        // An input with another number of partitions stops the stage with another remedy.
        let is_resized = || self.backend.placement.partitions(&input.topic) != Some(partitions);
        if self.keys_from == KeysFrom::Host || timers_of(input).is_some() || is_resized() {
            return Ok(());
        }
        if self.cuts.as_ref().is_some_and(|flows| flows.has_moved_keys(&input.topic)) {
            return Ok(());
        }
        let keys = || input.records.iter().filter_map(|record| input.fields(record).key());
        if !self.uses_keys.load(Ordering::Relaxed) && !call.changes_any(keys()) {
            return Ok(());
        }
        self.uses_keys.store(true, Ordering::Relaxed);
        let mut surveys = self.surveys.lock().await;
        let survey =
            surveys.entry(None).or_insert_with(|| KeySurvey::new(&self.inputs, partitions, Form::Changelog));
        // No key can stop the stage any more.
        if !self.is_strict && survey.sample.has_chosen_partitions {
            return Ok(());
        }
        let at = KeyPlace { topic, partition: input.partition };
        let Some(known) = keys().position(|key| !survey.sample.is_only_in(key, at.partition)) else {
            return Ok(());
        };
        if self.keys_from == KeysFrom::Producers {
            survey.update(&*self.backend.changelogs, reader, self.clock.monotonic()).await;
        }
        if let Some((flows, group)) = &self.offsets {
            let is_by_key = |store: &[u8]| {
                let keys: HashSet<&[u8]> = keys().collect();
                keys_of(&call.changes).any(|(name, key)| name == store && keys.contains(&key[..]))
            };
            survey
                .add_state(
                    &*self.backend.changelogs,
                    reader,
                    (&**flows, group),
                    is_by_key,
                    self.clock.monotonic(),
                )
                .await;
        }
        let sample = &mut survey.sample;
        let misplaced = keys().skip(known).find_map(|key| {
            let misplaced = sample.misplaced(key, at);
            sample.add(key, at);
            misplaced
        });
        if self.is_strict {
            self.warn_if_blind(sample, self.remedy());
        }
        match misplaced.or_else(|| sample.disagreement.clone()) {
            Some(misplaced) if self.is_strict || sample.is_hashed() => {
                Err(self.input_failure(sample, &misplaced))
            }
            _ => Ok(()),
        }
    }

    /// Fails if earlier plugins have given one key to records that need not be in one partition. No topic has such keys, so
    /// `check` finds them only on a node that has all partitions.
    pub(crate) async fn check_merged(&self, read: &InputBatch, changed: &InputBatch) -> Result<(), String> {
        if !self.refuses_merged_keys || !self.uses_keys.load(Ordering::Relaxed) {
            return Ok(());
        }
        if self.backend.placement.partitions(&read.topic) < Some(2) || self.backend.placement.is_alone() {
            return Ok(());
        }
        let mut replaced = self.replaced_keys.lock().await;
        for (record, lineage) in changed.records.iter().zip(&changed.lineage) {
            let old = read.fields(&read.records[lineage.origin as usize]).key();
            let Some(key) = changed.fields(record).key().filter(|key| Some(*key) != old) else {
                continue;
            };
            if replaced.len() >= KEYS_MAX {
                replaced.clear();
            }
            let [new_hash, old_hash] = [Some(key), old].map(|key| replaced.hasher().hash_one(key));
            if old.is_none() || *replaced.entry(new_hash).or_insert(old_hash) != old_hash {
                return Err(format!(
                    "records with the same key would not meet in one state: a plugin gives key {:?} to records that can be \
                     in any partition of {}; {}",
                    shown(key),
                    read.topic,
                    self.remedy()
                ));
            }
        }
        Ok(())
    }

    fn remedy(&self) -> &'static str {
        match self.keys_from {
            _ if self.is_before_shuffle => REMEDY_BEFORE_SHUFFLE,
            KeysFrom::Plugin => REMEDY_BEHIND_PLUGIN,
            KeysFrom::Producers | KeysFrom::Host => REMEDY,
        }
    }

    fn input_failure(&self, sample: &KeySample, misplaced: &Misplaced) -> String {
        let Misplaced { key, at, other, is_seen } = misplaced;
        let place =
            |at: &KeyPlace| describe(key, at.partition, &sample.topics[at.topic].name, sample.partitions);
        let remedy = self.remedy();
        format!(
            "records with the same key would not meet in one state: key {:?} is in {}, {} in {}; {remedy}",
            shown(key),
            place(at),
            if *is_seen { "and also" } else { "but would be" },
            place(other),
        )
    }

    fn table_failure(&self, table: &StageTable, missed: &Missed, (at, partitions): (i32, i32)) -> String {
        let Missed { ref key, is_respelled, partition: other, is_seen } = *missed;
        let is_ours = Partitioner::Murmur2.partition(key, partitions) == other;
        let by = match is_ours && !is_respelled && self.keys_from == KeysFrom::Producers {
            true => ", or give the stage this key: add \"by: $key\" or \"by: FIELD\"",
            false => "",
        };
        format!(
            "table {:?} is not partitioned like the input: key {:?} is looked up in partition {at}{}, but {} in {}; write \
             \"partitioned: false\" for the table{by}",
            table.name,
            shown(key),
            if is_respelled { " with another spelling" } else { "" },
            if is_seen { "is" } else { "would be" },
            describe(key, other, &table.topic, partitions),
        )
    }
}
