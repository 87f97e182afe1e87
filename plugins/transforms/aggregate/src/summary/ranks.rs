//! Adds a row of a table to the totals of its group, or takes it back.
//!
//! When a minimum or a leader leaves, the next one must be known. So all candidates are keys of a store, the best one first.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millstream_sdk::prelude::*;
use record_identity::sha256;
use serde::{Deserialize, Serialize};

use super::{Measure, Reading, Summary};
use crate::json::Json;
use crate::members::Members;
use crate::moment::Moment;
use crate::number::Number;
use crate::totals::{Amount, Kind, Sum, Totals};

/// Bytes of a hash in a key.
const HASH_BYTES: usize = 16;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) rows: u64,
    pub(crate) totals: Totals,
    /// The number of rows in which the field of a sum is null, by the name of the sum.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    nulls: BTreeMap<String, u64>,
}

/// One half of a change.
pub(crate) struct Step<'a> {
    pub(crate) group: &'a [u8],
    pub(crate) row: &'a [u8],
    pub(crate) offset: i64,
    pub(crate) is_odd: bool,
    pub(crate) is_added: bool,
}

/// Each key begins with the hash of a group and a total.
pub(crate) struct Ranks {
    numbers: State<Number>,
    times: State<(Moment, Json)>,
    leaders: State<(Json, Number)>,
    /// The rows and the weight of each different value.
    members: State<(u64, Number)>,
}

impl Summary {
    /// Returns the names of the totals that it keeps.
    pub(crate) fn names(&self) -> BTreeSet<&str> {
        self.measures.iter().map(|measure| &*measure.name).collect()
    }
}

impl Step<'_> {
    pub(crate) fn counted(&self, count: u64) -> u64 {
        if self.is_added { count + 1 } else { count.saturating_sub(1) }
    }

    /// A sum that was rounded would stay wrong after its rows have left.
    fn summed(&self, sum: Number, number: Number, measure: &Measure) -> Result<Number> {
        sum.exactly_plus(if self.is_added { number } else { number.negated() }).ok_or_else(|| {
            let reason = format!(
                "{} would need more than 36 digits: round the field before this plugin",
                measure.name
            );
            if self.is_added { Error::reject(reason) } else { Error::stop(reason) }
        })
    }

    fn prefix(&self, measure: &Measure) -> Vec<u8> {
        sha256([measure.name.as_bytes(), b"\0", self.group])[..HASH_BYTES].to_vec()
    }

    /// Adds or removes the row as a candidate for an extreme. Replaces `best` if the row was that.
    fn rank<T: millstream_sdk::state::Value + PartialEq>(
        &self,
        store: &mut State<T>,
        measure: &Measure,
        (order, candidate): (Vec<u8>, T),
        best: &mut Option<T>,
    ) -> Result<()> {
        let is_descending = matches!(measure.kind, Kind::Max | Kind::Last);
        let prefix = self.prefix(measure);
        let directed = |order| if is_descending { inverted(order) } else { order };
        let start = [&prefix[..], &directed(order)].concat();
        let arrival = directed(self.offset.to_be_bytes().to_vec());
        let key = [&start, &arrival, &sha256([self.row])[..HASH_BYTES], &[self.is_odd.into()]].concat();
        if self.is_added {
            return store.put(key, candidate);
        }
        store.delete(key)?;
        // Before `start`, a search would only step over deleted keys.
        if *best == Some(candidate) {
            *best = store.range(start, end_of(&prefix))?.next().transpose()?.map(|(_, next)| next);
        }
        Ok(())
    }
}

impl Ranks {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self {
            numbers: State::open("table.numbers")?,
            times: State::open("table.times")?,
            leaders: State::open("table.leaders")?,
            members: State::open("table.members")?,
        })
    }

    pub(crate) fn count(
        &mut self,
        summary: &Summary,
        group: Option<Group>,
        reading: &Reading<'_>,
        step: &Step<'_>,
    ) -> Result<Group> {
        let (rows, totals, mut nulls) =
            group.map(|of| (of.rows, Some(of.totals), of.nulls)).unwrap_or_default();
        let mut totals = summary.open(totals);
        for (place, (total, measure)) in
            Rc::make_mut(&mut totals.all).iter_mut().zip(&summary.measures).enumerate()
        {
            let json = measure.field.and_then(|field| reading.found[field]);
            let number = measure.field.and_then(|field| *reading.numbers.get(field)?);
            let value = reading.values.get(place).cloned().flatten();
            match (&mut total.amount, number, &value) {
                (Amount::Count(count), ..)
                    if measure.field.is_none() || json.is_some_and(|json| json != "null") =>
                {
                    *count = step.counted(*count);
                }
                (Amount::Sum(total), ..) if json.is_some() => {
                    let Sum { mut sum, mut count } = total.unwrap_or_default();
                    if let Some(number) = number {
                        sum = step.summed(sum, number, measure)?;
                        count = step.counted(count);
                    } else if let rows @ 1.. = step.counted(nulls.remove(&*measure.name).unwrap_or(0)) {
                        nulls.insert(measure.name.to_string(), rows);
                    }
                    *total = (count > 0 || nulls.contains_key(&*measure.name)).then_some(Sum { sum, count });
                }
                (Amount::Min(best) | Amount::Max(best), Some(number), _) => {
                    step.rank(&mut self.numbers, measure, (number.order(), number), best)?;
                }
                (Amount::First(best) | Amount::Last(best), _, Some(value)) => {
                    let order = reading.at.order();
                    step.rank(&mut self.times, measure, (order, (reading.at.clone(), value.clone())), best)?;
                }
                (Amount::Histogram(histogram), Some(number), _) => {
                    if step.is_added {
                        histogram.add_number(number)
                    } else {
                        histogram.remove_number(number)
                    }
                }
                (Amount::Members(members), _, Some(value)) => {
                    let weight = measure
                        .weight
                        .map_or(Number::ONE, |field| reading.numbers[field].unwrap_or_default());
                    self.count_member(members, measure, value, weight, step)?;
                }
                _ => {}
            }
            let timed = value.map(|value| (reading.at.clone(), value));
            match measure.kind {
                Kind::Min if step.is_added => total.amount.merge(Amount::Min(number)),
                Kind::Max if step.is_added => total.amount.merge(Amount::Max(number)),
                Kind::First if step.is_added => total.amount.merge(Amount::First(timed)),
                Kind::Last if step.is_added => total.amount.merge(Amount::Last(timed)),
                _ => {}
            }
        }
        Ok(Group { rows: step.counted(rows), totals, nulls })
    }

    fn count_member(
        &mut self,
        members: &mut Members,
        measure: &Measure,
        value: &Json,
        weight: Number,
        step: &Step<'_>,
    ) -> Result<()> {
        let prefix = step.prefix(measure);
        let key = [&prefix, &sha256([value.0.as_bytes()])[..HASH_BYTES]].concat();
        let (rows_before, weight_before) = self.members.get(&key)?.unwrap_or_default();
        let rows = step.counted(rows_before);
        let weight = step.summed(weight_before, weight, measure)?;
        if rows > 0 {
            self.members.put(key, (rows, weight))?
        } else {
            self.members.delete(key)?
        }
        if rows == 0 || rows_before == 0 {
            members.count = step.counted(members.count);
        }
        if measure.kind != Kind::Top {
            return Ok(());
        }
        let rank =
            |value: &Json, weight: Number| [prefix.clone(), inverted(weight.order()), value.order()].concat();
        let leaders = &mut members.leaders;
        // No member that is not listed comes before this key.
        let last = leaders.last().map_or(prefix.clone(), |(last, weight)| rank(last, *weight));
        leaders.retain(|(leader, _)| leader != value);
        if rows_before > 0 {
            self.leaders.delete(rank(value, weight_before))?;
        }
        if rows > 0 {
            let own = rank(value, weight);
            let place = leaders.partition_point(|(leader, weight)| rank(leader, *weight) < own);
            let is_leader = own <= last || members.count == leaders.len() as u64 + 1;
            self.leaders.put(own, (value.clone(), weight))?;
            if is_leader {
                leaders.insert(place, (value.clone(), weight));
                leaders.truncate(measure.shown);
            }
        }
        if leaders.len() < measure.shown && (leaders.len() as u64) < members.count {
            let mut behind = self.leaders.range([last, vec![0]].concat(), end_of(&prefix))?;
            leaders.extend(behind.next().transpose()?.map(|(_, next)| next));
        }
        Ok(())
    }
}

/// Returns a key behind all with this prefix. No order begins with 0 or 255.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[u8::MAX]].concat()
}

/// Reverses the order of keys of which none begins another.
fn inverted(order: Vec<u8>) -> Vec<u8> {
    order.into_iter().map(|byte| !byte).collect()
}
