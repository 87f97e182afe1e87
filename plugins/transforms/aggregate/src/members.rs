//! The different values of a field in a window, each with a weight: for distinct counts and top lists.
//!
//! A few members lie in the window's totals. More of them are a *set*: each one is an entry of the store `members`, so a
//! record costs the same however many there are, and the totals keep only the leaders. Weights never fall, so a member
//! can join the leaders only by a record of its own, and the leaders are always exact.

use millstream_sdk::prelude::*;
use millstream_sdk::state::Format;
use serde::{Deserialize, Serialize};

use crate::FORMAT;
use crate::json::Json;
use crate::number::Number;

/// Most members without a set, unless there are more leaders.
pub(crate) const FEW: usize = 16;

/// Most members that a record moves from one session to another. Its call must end in time.
const MOVED_MAX: u64 = 50_000;

/// The members and the sets that one call deletes.
const DELETED_MEMBERS_MAX: usize = 4000;
const DELETED_SETS_MAX: usize = 100;

/// The key of the number of the last set, and the beginning of the keys of sets that are to be deleted.
const LAST: &str = "last";
const UNUSED: &str = "unused ";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) count: u64,
    /// The greatest weight comes first, and among equal ones the least value. Without a set, these are all members.
    pub(crate) leaders: Vec<(Json, Number)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    set: Option<u64>,
    /// The members of other sessions that the current record joins with this one.
    #[serde(skip)]
    pub(crate) joined: Vec<Self>,
}

/// The sets of a partition.
pub(crate) struct Sets {
    /// The key is the number of the set and the value.
    weights: State<Number>,
    numbers: State<u64>,
    timers: Timers,
}

impl Members {
    /// Returns the numbers of the sets that belong to them.
    pub(crate) fn sets(&self) -> impl Iterator<Item = u64> {
        self.set.into_iter().chain(self.joined.iter().filter_map(|other| other.set))
    }

    /// Adds a weight, which is not negative, to a value. `shown` is the number of leaders that the result has.
    pub(crate) fn add(&mut self, value: &Json, weight: Number, shown: usize, sets: &mut Sets) -> Result<()> {
        let place = self.leaders.iter().position(|(leader, _)| leader == value);
        let before = match (place, self.set) {
            (Some(place), _) => Some(self.leaders[place].1),
            (None, Some(set)) => sets.weights.get(key(set, value))?,
            (None, None) => None,
        };
        if before.is_some() && weight.is_zero() {
            return Ok(());
        }
        self.count += u64::from(before.is_none());
        let weight = before.unwrap_or_default().plus(weight);
        if let Some(place) = place {
            self.leaders.remove(place);
        }
        let is_ahead =
            |(leader, of): &(Json, Number)| of.cmp(&weight).then_with(|| value.compare(leader)).is_gt();
        self.leaders.insert(self.leaders.partition_point(is_ahead), (value.clone(), weight));
        match self.set {
            Some(set) => sets.weights.put(key(set, value), weight)?,
            None if self.leaders.len() <= shown.max(FEW) => return Ok(()),
            None => {
                let set = *self.set.insert(sets.numbers.update(LAST, |last| last.unwrap_or(0) + 1)?);
                self.leaders
                    .iter()
                    .try_for_each(|(value, weight)| sets.weights.put(key(set, value), *weight))?;
            }
        }
        self.leaders.truncate(shown);
        Ok(())
    }

    /// Adds the members of the joined sessions. The smaller one of two moves, so no member moves often.
    pub(crate) fn join(&mut self, shown: usize, sets: &mut Sets) -> Result<()> {
        for mut other in std::mem::take(&mut self.joined) {
            if other.count > self.count {
                std::mem::swap(self, &mut other);
            }
            if other.count > MOVED_MAX {
                return Err(format!(
                    "it would join two sessions that have more than {MOVED_MAX} different values each: use a longer \
                     `session`, or windows of a fixed size"
                )
                .into());
            }
            let moved = match other.set {
                Some(set) => sets.take(set)?,
                None => other.leaders,
            };
            moved.iter().try_for_each(|(value, weight)| self.add(value, *weight, shown, sets))?;
        }
        Ok(())
    }
}

impl Sets {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self {
            weights: State::open_format("members", Format::new(FORMAT))?,
            numbers: State::open_format("members.sets", Format::new(FORMAT))?,
            timers: Timers::open()?,
        })
    }

    /// Has a set deleted, by timers of the node's clock: it may be too large for one call.
    pub(crate) fn discard(&mut self, set: u64) -> Result<()> {
        self.numbers.put(format!("{UNUSED}{set}"), set)?;
        self.timers.set(Clock::Wall, UNUSED, 0)
    }

    /// Deletes some members of the discarded sets, and sets a timer if more may be left.
    pub(crate) fn delete_some(&mut self) -> Result<()> {
        let unused = self.numbers.scan(UNUSED)?.take(DELETED_SETS_MAX).collect::<Result<Vec<_>>>()?;
        let mut room = DELETED_MEMBERS_MAX;
        for (name, set) in &unused {
            let members = self.weights.scan(format!("{set} "))?.take(room).collect::<Result<Vec<_>>>()?;
            room -= members.len();
            members.into_iter().try_for_each(|(key, _)| self.weights.delete(key))?;
            if room == 0 {
                break;
            }
            self.numbers.delete(name)?;
        }
        if unused.is_empty() { Ok(()) } else { self.timers.set(Clock::Wall, UNUSED, 0) }
    }

    /// Returns the members of a set, and discards it.
    fn take(&mut self, set: u64) -> Result<Vec<(Json, Number)>> {
        self.discard(set)?;
        let prefix = format!("{set} ");
        let member = |(key, weight): (Vec<u8>, _)| {
            (Json(String::from_utf8_lossy(&key[prefix.len()..]).into()), weight)
        };
        self.weights.scan(&prefix)?.map(|entry| entry.map(member)).collect()
    }
}

fn key(set: u64, value: &Json) -> String {
    format!("{set} {}", value.0)
}
