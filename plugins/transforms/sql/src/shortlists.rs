//! The events of a call that can enter a top list. They have the order of `operators::top`, also among ties.

use std::collections::BinaryHeap;

use millstream_sdk::Result;
use millstream_sql_program::Shortlist;
use millstream_sql_value::Value;

use crate::rows::{Map, entry};

#[derive(Default)]
pub(crate) struct Shortlists {
    /// The last candidate of a group is on top.
    pub(crate) groups: Map<BinaryHeap<Candidate>>,
    next: Candidate,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    /// Its place in the order, and then its row.
    bytes: Vec<u8>,
    row_start: usize,
}

impl Candidate {
    pub(crate) fn row(&self) -> &[u8] {
        &self.bytes[self.row_start..]
    }
}

impl Shortlists {
    pub(crate) fn add(&mut self, plan: &Shortlist, key: &[u8], row: &[Value]) -> Result<()> {
        let list = entry(&mut self.groups, key, || Ok(BinaryHeap::new()))?;
        let to_beat = list.peek().filter(|_| list.len() >= plan.limit);
        let next = &mut self.next;
        next.bytes.clear();
        for by in &plan.order {
            by.write(row, &mut next.bytes);
            if to_beat.is_some_and(|last| next.bytes > last.bytes) {
                return Ok(());
            }
        }
        next.row_start = next.bytes.len();
        plan.columns.iter().for_each(|column| row[*column].write(&mut next.bytes));
        if to_beat.is_none() {
            list.push(next.clone());
        } else if let Some(mut last) = list.peek_mut().filter(|last| *next < **last) {
            std::mem::swap(&mut *last, next);
        }
        Ok(())
    }
}
