//! The running totals of a group, before and behind its shuffle.

use std::cmp::Ordering;

use millstream_sdk::prelude::*;
use millstream_sql_program::wire::{DESCRIBED, Message};
use millstream_sql_program::{Combine, Fold};
use millstream_sql_value::{Failure, Sum, Type, Value, read_int, write_bytes, write_int};

use crate::rows::{Map, encode, encode_key, entry};

pub(crate) enum Running {
    Count(i64),
    Sum(Sum, Type),
    /// The best value so far, and the way in which a better one compares to it.
    Extreme(Value, Ordering),
}

/// Returns the error for a count that does not fit.
pub(crate) fn too_many() -> Error {
    Error::stop("a join has more than 2^63 rows")
}

impl Running {
    pub(crate) fn new(fold: Fold) -> Self {
        match fold {
            Fold::Count => Self::Count(0),
            Fold::Sum(ty) => Self::Sum(Sum::default(), ty),
            Fold::Min => Self::Extreme(Value::Null, Ordering::Less),
            Fold::Max => Self::Extreme(Value::Null, Ordering::Greater),
        }
    }

    /// Returns the bytes by which it may have grown.
    pub(crate) fn add(&mut self, value: &Value, weight: i64) -> usize {
        match self {
            _ if value.is_null() => {}
            Self::Count(count) => *count = count.wrapping_add(weight),
            Self::Sum(sum, _) => sum.add(value, weight),
            Self::Extreme(best, better) => {
                if best.is_null() || value.compare(best) == *better {
                    *best = value.clone();
                    return value.size();
                }
            }
        }
        0
    }

    /// Adds a total that [`Self::write`] has written.
    pub(crate) fn merge(&mut self, rest: &mut &[u8]) -> Option<()> {
        match self {
            Self::Count(count) => *count = count.wrapping_add(read_int(rest)?),
            Self::Sum(sum, _) => sum.merge(&Sum::read(rest)?),
            Self::Extreme(..) => _ = self.add(&Value::read(rest)?, 1),
        }
        Some(())
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Count(count) => write_int(out, *count),
            Self::Sum(sum, _) => sum.write(out),
            Self::Extreme(best, _) => best.write(out),
        }
    }

    pub(crate) fn value(&self) -> Result<Value, Failure> {
        match self {
            Self::Count(count) => Ok(Value::Int(*count)),
            Self::Sum(sum, ty) => sum.value(*ty),
            Self::Extreme(best, _) => Ok(best.clone()),
        }
    }
}

/// The changes of one group in one call.
pub(crate) struct Partial {
    group: Vec<u8>,
    pub(crate) shuffle_key: Option<Vec<u8>>,
    rows: i64,
    totals: Vec<Running>,
    /// For the totals that keep their values: weights by the total's index and the value.
    values: Map<i64>,
    pub(crate) bytes: usize,
}

impl Partial {
    pub(crate) fn new(combine: &Combine, row: &[Value]) -> Self {
        let mut group = Vec::with_capacity(32);
        encode(row, &combine.key, &mut group);
        let totals = combine.totals.iter().map(|(total, _)| Running::new(total.fold)).collect();
        let shuffle_key = combine.shuffle_key.as_ref().map(|columns| {
            let mut key = Vec::with_capacity(32);
            encode_key(row, columns, &mut key);
            key
        });
        Self { group, shuffle_key, rows: 0, totals, values: Map::default(), bytes: 0 }
    }

    pub(crate) fn add(
        &mut self,
        combine: &Combine,
        row: &[Value],
        weight: i64,
        scratch: &mut Vec<u8>,
    ) -> Result<()> {
        self.rows = self.rows.checked_add(weight).ok_or_else(too_many)?;
        for (index, (total, column)) in combine.totals.iter().enumerate() {
            let value = &row[*column];
            if !total.keeps_values {
                self.bytes += self.totals[index].add(value, weight);
            } else if !value.is_null() {
                scratch.clear();
                write_int(scratch, index as i64);
                value.write(scratch);
                *entry(&mut self.values, scratch, || {
                    self.bytes += scratch.len();
                    Ok(0)
                })? += weight;
            }
        }
        Ok(())
    }

    /// Replaces `out` by a message whose row is the group.
    pub(crate) fn write(&self, id: u32, description: Option<&str>, extra: &mut Vec<u8>, out: &mut Vec<u8>) {
        extra.clear();
        self.totals.iter().for_each(|total| total.write(extra));
        for (value, weight) in self.values.iter().filter(|(_, weight)| **weight != 0) {
            extra.extend_from_slice(value);
            write_int(extra, *weight);
        }
        Message::begin(out, id, description.map_or(0, |_| DESCRIBED), extra);
        description.into_iter().for_each(|text| write_bytes(out, text.as_bytes()));
        Message::add_row(out, &self.group, self.rows);
    }
}
