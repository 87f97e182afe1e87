//! The entries of a partition's state that say which keys belong to it.
//!
//! | key | value |
//! | --- | --- |
//! | `@placed/SCOPE/TOPIC/HASH` | a claim: the partitioners that explain it, as a decimal number with a bit for each |
//! | `@placed/SCOPE/TOPIC` | an offset before which all records have their claims |
//! | `@placed/SCOPE/` | the pinned partitioner, as JSON. The others are then deleted |

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use foldhash::fast::RandomState;
use millstream_port::StateError;

use super::known::{Fitting, Known, bit_of, fitting, hash_of};
use crate::partitioner::Partitioner;
use crate::state::changes::Changes;
use crate::state::entry::Entry;
use crate::state::key::{PLACED, key_of, range_of};
use crate::state::local_store::StoreSize;
use crate::state::partition::PartitionState;

/// The offset of a topic is stored again when it has moved this far.
pub(super) const POSITION_STEP: i64 = 16_384;
/// The most bytes of a value in a local store.
const VALUE_BYTES_MAX: usize = 24;

/// A part of the input's history in which no key moves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) phase: usize,
    pub(super) partitions: i32,
}

impl Scope {
    /// Returns the beginning of its entries' keys.
    pub(super) fn prefix(self) -> Vec<u8> {
        key_of(PLACED, format!("{}.{}/", self.phase, self.partitions).as_bytes())
    }
}

/// An entry. A topic is an index of the stage's inputs.
pub(super) enum Line {
    Claim { topic: Option<usize>, hash: u64, fitting: Fitting },
    Position { topic: usize, offset: i64 },
    Pin(Partitioner),
}

impl Line {
    /// `name` is the key behind the prefix of its scope.
    pub(super) fn parse(name: &[u8], value: &[u8], inputs: &[Arc<str>]) -> Option<Self> {
        let (name, value) = (str::from_utf8(name).ok()?, str::from_utf8(value).ok()?);
        let index = |topic: &str| inputs.iter().position(|input| **input == *topic);
        Some(match name.split_once('/') {
            Some((topic, hash)) => Self::Claim {
                topic: index(topic),
                hash: u64::from_str_radix(hash, 16).ok()?,
                fitting: value.parse().ok()?,
            },
            None if name.is_empty() => Self::Pin(serde_json::from_str(value).ok()?),
            None => Self::Position { topic: index(name)?, offset: value.parse().ok()? },
        })
    }

    pub(super) fn add_to(&self, known: &mut Known, partition: i32) {
        match *self {
            Self::Claim { topic, hash, fitting } => known.add_claim(hash, topic, partition, fitting),
            Self::Pin(pin) => known.set_pin(pin),
            Self::Position { .. } => {}
        }
    }
}

/// The entries of an open state. They are added to it directly, so this is lost together with changes that fail to commit.
#[derive(Default)]
pub(in crate::state) struct Ledger {
    scope: Scope,
    pin: Option<Partitioner>,
    /// By the hash of a key, a bit for each topic.
    claims: HashMap<u64, u16, RandomState>,
    positions: HashMap<Arc<str>, i64>,
    /// True until its committed claims were compared with those that other nodes may have made at the same moment.
    pub(super) is_unconfirmed: bool,
    /// The claims that another partition has made, too.
    contested: HashSet<u64, RandomState>,
    /// An upper bound. The limits of the plugin don't include it.
    pub(in crate::state) size: StoreSize,
}

impl Ledger {
    /// Reads the entries of a scope, and deletes those of others. Blocks.
    pub(super) fn load(
        state: &PartitionState,
        scope: Scope,
        inputs: &[Arc<str>],
        known: &mut Known,
    ) -> Result<Self, StateError> {
        let (mut ledger, mut outdated) = (Self { scope, ..Self::default() }, Changes::default());
        let prefix = scope.prefix();
        state.scan(&Changes::default(), range_of(PLACED, b"", None), &mut |key, entry| {
            let Some(line) =
                key.strip_prefix(&prefix[..]).and_then(|name| Line::parse(name, &entry.bytes, inputs))
            else {
                outdated.delete(key);
                return ControlFlow::Continue(());
            };
            line.add_to(known, state.partition());
            ledger.count(key);
            match line {
                Line::Claim { topic, hash, .. } => {
                    *ledger.claims.entry(hash).or_default() |= topic.map_or(0, bit_of)
                }
                Line::Pin(pin) => ledger.pin = Some(pin),
                Line::Position { .. } => {}
            }
            ControlFlow::Continue(())
        })?;
        state.apply(outdated, None);
        Ok(ledger)
    }

    pub(super) fn is_of(&self, scope: Scope) -> bool {
        self.scope == scope
    }

    pub(super) fn pin(&self) -> Option<Partitioner> {
        self.pin
    }

    fn has(&self, hash: u64, topic: usize) -> bool {
        self.claims.get(&hash).is_some_and(|topics| topics & bit_of(topic) != 0)
    }

    /// True if a key needs no comparison with other partitions.
    pub(super) fn owns(&self, hash: u64, topic: usize) -> bool {
        self.has(hash, topic) && !self.contested.contains(&hash)
    }

    /// `known` has all claims that were committed before its own.
    pub(super) fn confirm(&mut self, known: &Known) {
        if std::mem::take(&mut self.is_unconfirmed) {
            self.contested = known.contested().filter(|hash| self.claims.contains_key(hash)).collect();
        }
    }

    pub(super) fn has_in_any_topic(&self, hash: u64) -> bool {
        self.claims.contains_key(&hash)
    }

    pub(super) fn claim(&mut self, state: &PartitionState, (topic, name): (usize, &str), keys: &[&[u8]]) {
        let mut changes = Changes::with_capacity(keys.len());
        for key in keys {
            let hash = hash_of(key);
            if !self.has(hash, topic) {
                *self.claims.entry(hash).or_default() |= bit_of(topic);
                let fitting = fitting(key, state.partition(), self.scope.partitions);
                let whole = self.put(&mut changes, &format!("{name}/{hash:x}"), &fitting.to_string());
                self.count(&whole);
            }
        }
        state.apply(changes, None);
    }

    pub(super) fn note_position(&mut self, state: &PartitionState, topic: &Arc<str>, offset: i64) {
        if self.positions.get(topic).is_some_and(|noted| (0..POSITION_STEP).contains(&(offset - noted))) {
            return;
        }
        let mut changes = Changes::default();
        let whole = self.put(&mut changes, topic, &offset.to_string());
        if self.positions.insert(Arc::clone(topic), offset).is_none() {
            self.count(&whole);
        }
        state.apply(changes, None);
    }

    /// Replaces all entries. Blocks.
    pub(super) fn store_pin(&mut self, state: &PartitionState, pin: Partitioner) -> Result<(), StateError> {
        let mut changes = Changes::default();
        state.scan(&Changes::default(), range_of(PLACED, b"", None), &mut |key, _| {
            changes.delete(key);
            ControlFlow::Continue(())
        })?;
        *self = Self { scope: self.scope, pin: Some(pin), ..Self::default() };
        let whole = self.put(&mut changes, "", &serde_json::to_string(&pin).expect("a name is JSON"));
        self.count(&whole);
        state.apply(changes, None);
        Ok(())
    }

    /// Returns the whole key.
    fn put(&self, changes: &mut Changes, name: &str, value: &str) -> Vec<u8> {
        let whole = [&self.scope.prefix()[..], name.as_bytes()].concat();
        changes.put(&whole, &Entry { bytes: value.as_bytes(), format: 0, expires_ms: None });
        whole
    }

    fn count(&mut self, key: &[u8]) {
        self.size.keys += 1;
        self.size.bytes += (key.len() + VALUE_BYTES_MAX) as u64;
    }
}
