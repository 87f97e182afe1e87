//! Checks each record before a plugin that groups by key gets it: its key must never have been in another partition.
//!
//! Each partition *claims* its keys in a [ledger](ledger), which is a part of its state and so outlasts retention. Before a new
//! claim, the node [learns](survey) the keys of the other partitions. Once the first keys of all partitions fit one known
//! partitioner, that is *pinned*: it replaces the claims, and a record costs one hash.

mod known;
mod ledger;
mod survey;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use millstream_port::{Changelog, StateError, TABLE_SEPARATOR};
use tokio::sync::Mutex;

use self::known::{Misplaced, hash_of};
pub(super) use self::ledger::Ledger;
use self::ledger::Scope;
use self::survey::{Source, Survey};
use super::local_store::StateBackend;
use super::partition::PartitionState;
use super::timer::timers_of;
use super::topic_keys::{KEYS_MAX, all_offsets};
use crate::batch::InputBatch;
use crate::partitioner::Partitioner;
use crate::time::Flows;

/// The most bytes of a key that a message shows.
const SHOWN_BYTES_MAX: usize = 60;

pub(super) const REMEDY: &str = "add \"by: $key\" to the stage, and apply the file";
pub(super) const REMEDY_BEHIND_PLUGIN: &str = "add \"by: $key\" to the stage; if an earlier plugin of it changes keys, move that one to a stage of its own";
pub(super) const REMEDY_BEFORE_SHUFFLE: &str =
    "write the rows to a new topic with one partitioner, and read that in a new stage";

/// The keys that are checked, according to the plugins before the one with state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckedKeys {
    /// Each record of the input reaches the state, so the input shows which keys are on their way.
    OfInput,
    /// The keys that the records which reach it had in the input, because a plugin converts them.
    BeforeConversion,
    /// The keys that it gets.
    AsGiven,
}

/// The result of a check that has found no key in another partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Granted,
    /// Another node may claim the same keys at this moment. The state must be committed, and the batch checked again.
    AfterCommit,
}

/// The check of one stage. Its tasks on this node share it.
pub(crate) struct KeyPlaces {
    backend: StateBackend,
    inputs: Vec<Arc<str>>,
    checked: CheckedKeys,
    /// True if the state comes before the stage's own shuffle, so that a `by` would not help.
    pub(crate) is_before_shuffle: bool,
    /// False in the first edition, in which any number of keys has worked with an unknown partitioner.
    pub(crate) stops_at_limit: bool,
    /// Reads the offsets of the stage's group, which has this name.
    pub(crate) offsets: Option<(Arc<dyn Flows>, String)>,
    /// Set if the stage's port follows the cuts of its input.
    pub(crate) cuts: Option<Arc<dyn Flows>>,
    survey: Mutex<Survey>,
    warning: OnceLock<String>,
}

impl KeyPlaces {
    pub(crate) fn new(backend: StateBackend, inputs: Vec<Arc<str>>, checked: CheckedKeys) -> Self {
        Self {
            backend,
            inputs,
            checked,
            is_before_shuffle: false,
            stops_at_limit: false,
            offsets: None,
            cuts: None,
            survey: Mutex::default(),
            warning: OnceLock::new(),
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.get().cloned()
    }

    /// Claims the keys of `given`, which earlier plugins have made of `read`. Fails with [`StateError::Fatal`] if one belongs
    /// to another partition.
    pub(crate) async fn check(
        &self,
        read: &InputBatch,
        given: &InputBatch,
        state: &PartitionState,
    ) -> Result<Admission, StateError> {
        let topic = self.inputs.iter().position(|topic| *topic == read.topic);
        let first = read.records.first().filter(|_| timers_of(read).is_none());
        let (Some(topic), Some(offset)) = (topic, first.map(|first| read.offset(first))) else {
            return Ok(Admission::Granted);
        };
        let Some((scope, ranges)) = self.scope_of(read, offset, state) else { return Ok(Admission::Granted) };
        let source = self.source(state, ranges);
        if !state.ledger.lock().is_of(scope) {
            let mut survey = self.survey.lock().await;
            let known = survey.open(scope, self.inputs.len(), read.partition);
            // Keys that came through a shuffle have no claims.
            if let Some(pin) =
                self.offsets.as_ref().and_then(|(flows, _)| flows.former_partitioner(state.topic()))
            {
                known.set_pin(pin);
            }
            let mut ledger = Ledger::load(state, scope, &self.inputs, known)?;
            // Its last owner may have ended between a commit and the comparison.
            ledger.is_unconfirmed = source.needs_commits();
            *state.ledger.lock() = ledger;
        }
        let keys = self.keys_of(read, given);
        {
            let mut ledger = state.ledger.lock();
            if let Some(pin) = ledger.pin() {
                return self.check_pinned(pin, &keys, read, scope).map(|()| Admission::Granted);
            }
            if !ledger.is_unconfirmed && keys.iter().all(|key| ledger.owns(hash_of(key), topic)) {
                ledger.note_position(state, &read.topic, offset);
                return Ok(Admission::Granted);
            }
        }
        let mut survey = self.survey.lock().await;
        survey.catch_up(&source).await?;
        let mut ledger = state.ledger.lock();
        if let Some(pin) = survey.known.pin {
            self.check_pinned(pin, &keys, read, scope)?;
            return ledger.store_pin(state, pin).map(|()| Admission::Granted);
        }
        ledger.confirm(&survey.known);
        let mut claims = Vec::new();
        for key in keys.into_iter().filter(|key| !ledger.owns(hash_of(key), topic)) {
            let is_claimed = ledger.has_in_any_topic(hash_of(key));
            match survey.known.admit(key, topic, read.partition, is_claimed) {
                Ok(true) => claims.push(key),
                Ok(false) => self.at_limit()?,
                Err(other) => return Err(self.failure(key, read, other, scope)),
            }
        }
        ledger.claim(state, (topic, &read.topic), &claims);
        ledger.note_position(state, &read.topic, offset);
        ledger.is_unconfirmed = source.needs_commits() && !claims.is_empty();
        Ok(if ledger.is_unconfirmed { Admission::AfterCommit } else { Admission::Granted })
    }

    fn keys_of<'a>(&self, read: &'a InputBatch, given: &'a InputBatch) -> Vec<&'a [u8]> {
        let all_of =
            |batch: &'a InputBatch| batch.records.iter().filter_map(|of| batch.fields(of).key()).collect();
        match self.checked {
            CheckedKeys::OfInput => all_of(read),
            CheckedKeys::AsGiven => all_of(given),
            CheckedKeys::BeforeConversion => {
                let origins = given.lineage.iter().map(|lineage| &read.records[lineage.origin as usize]);
                origins.filter_map(|record| read.fields(record).key()).collect()
            }
        }
    }

    /// Returns the part of the input's history in which the keys of a batch must stay in their partitions, with its offsets
    /// in each partition. None if they can't move, or if another check follows their moves.
    fn scope_of(
        &self,
        read: &InputBatch,
        offset: i64,
        state: &PartitionState,
    ) -> Option<(Scope, Vec<Range<i64>>)> {
        let (scope, ranges) = match self.cuts.as_ref().filter(|flows| flows.has_moved_keys(&read.topic)) {
            // Each input has cuts of its own, and a ledger has only one scope. `SplitKeys` checks them.
            Some(_) if self.inputs.len() > 1 => return None,
            Some(flows) => {
                let cuts = flows.cuts(&read.topic)?;
                let phase = cuts.phase_of(read.partition, offset);
                let ranges = cuts.settled_ranges(phase)?;
                (Scope { phase, partitions: i32::try_from(ranges.len()).ok()? }, ranges)
            }
            None => {
                let partitions = self.backend.placement.partitions(state.topic())?;
                // An input with another number of partitions stops the stage with another remedy.
                self.backend.placement.partitions(&read.topic).filter(|count| *count == partitions)?;
                (Scope { phase: 0, partitions }, all_offsets(partitions))
            }
        };
        (scope.partitions > read.partition.max(1)).then_some((scope, ranges))
    }

    fn source(&self, state: &PartitionState, ranges: Vec<Range<i64>>) -> Source<'_> {
        Source {
            changelogs: &*self.backend.changelogs,
            reader: reader_beside(state.changelog()),
            inputs: &self.inputs,
            offsets: self.offsets.as_ref().map(|(flows, group)| (&**flows, group.as_str())),
            ranges,
            reads_input: self.checked == CheckedKeys::OfInput,
            is_alone: self.backend.placement.is_alone(),
        }
    }

    fn check_pinned(
        &self,
        pin: Partitioner,
        keys: &[&[u8]],
        read: &InputBatch,
        scope: Scope,
    ) -> Result<(), StateError> {
        for key in keys {
            let partition = pin.partition(key, scope.partitions);
            if partition != read.partition {
                return Err(self.failure(
                    key,
                    read,
                    Misplaced { topic: None, partition, is_seen: false },
                    scope,
                ));
            }
        }
        Ok(())
    }

    fn at_limit(&self) -> Result<(), StateError> {
        let problem = || {
            format!(
                "can't check that each key of {} is in only one partition: no known partitioner has placed them, and there \
                 are more than {KEYS_MAX}; {}",
                self.inputs.join(" and "),
                self.remedy()
            )
        };
        if self.stops_at_limit {
            return Err(StateError::Fatal(problem()));
        }
        self.warning.get_or_init(problem);
        Ok(())
    }

    fn remedy(&self) -> &'static str {
        match self.checked {
            _ if self.is_before_shuffle => REMEDY_BEFORE_SHUFFLE,
            CheckedKeys::AsGiven => REMEDY_BEHIND_PLUGIN,
            CheckedKeys::OfInput | CheckedKeys::BeforeConversion => REMEDY,
        }
    }

    fn failure(&self, key: &[u8], read: &InputBatch, other: Misplaced, scope: Scope) -> StateError {
        let topic = other.topic.map_or("the state", |topic| &*self.inputs[topic]);
        StateError::Fatal(format!(
            "records with the same key would not meet in one state: key {:?} is in {}, {} in {}; {}",
            shown(key),
            describe(key, read.partition, &read.topic, scope.partitions),
            if other.is_seen { "and also" } else { "but would be" },
            describe(key, other.partition, topic, scope.partitions),
            self.remedy()
        ))
    }
}

/// Two readers of one partition need two names.
pub(super) fn reader_beside(stage: &Changelog) -> Changelog {
    Changelog { stage: format!("{}{TABLE_SEPARATOR}", stage.stage), ..stage.clone() }
}

/// Returns the place of a key for a message, with the partitioner that explains it.
pub(super) fn describe(key: &[u8], partition: i32, topic: &str, partitions: i32) -> String {
    let known = Partitioner::ALL.into_iter().find(|each| each.partition(key, partitions) == partition);
    let by = known.map_or_else(String::new, |known| format!(" (as {} places it)", known.describe()));
    format!("partition {partition} of {topic}{by}")
}

pub(crate) fn shown(key: &[u8]) -> String {
    String::from_utf8_lossy(&key[..key.len().min(SHOWN_BYTES_MAX)]).into_owned()
}
