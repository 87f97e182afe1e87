//! The totals of a table as it is now. The fields of each row are kept, so that a change takes back exactly what was added.

use std::collections::BTreeMap;

use millstream_sdk::description::Origin;
use millstream_sdk::prelude::*;
use serde::{Deserialize, Serialize};
use table_rows::{MadeWith, Truncates, begin_work, check_same_table, check_whole, origin_of};

use crate::config::GroupBy;
use crate::moment::Moment;
use crate::summary::Summary;
use crate::summary::ranks::{Group, Ranks, Step};
use crate::totals::Totals;

const ROWS: &str = "table.rows";

pub(crate) struct Table {
    /// The numbers of all fields, in the order of their paths.
    fields: Vec<usize>,
    /// It counts the groups.
    made_with: MadeWith,
    truncates: Truncates,
    timers: Timers,
    rows: State<Row>,
    groups: State<Group>,
    ranks: Ranks,
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    /// `None` if it is the row's key.
    group: Option<String>,
    at: Moment,
    offset: i64,
    #[serde(default)]
    origin: Origin,
    /// Differs between two versions in a row, which are both counted for a moment.
    is_odd: bool,
    fields: Vec<Option<String>>,
}

/// The key of a group, and its totals if it has rows.
pub(crate) type Outcome = (Vec<u8>, Option<Totals>);

impl Table {
    /// `fields` has the number of each path.
    pub(crate) fn open(
        by: Option<&[GroupBy]>,
        summary: &Summary,
        fields: BTreeMap<&str, usize>,
    ) -> Result<Self> {
        Ok(Self {
            fields: fields.into_values().collect(),
            made_with: MadeWith::open(&(by, summary.names()))?,
            truncates: Truncates::open(ROWS)?,
            timers: Timers::open()?,
            rows: State::open(ROWS)?,
            groups: State::open("table.groups")?,
            ranks: Ranks::open()?,
        })
    }

    pub(crate) fn is_used(&self) -> Result<bool> {
        self.made_with.is_used()
    }

    pub(crate) fn totals_of(&self, group: &[u8]) -> Result<Option<Totals>> {
        Ok(self.groups.get(group)?.map(|group| group.totals))
    }

    /// Replaces the row of a record, or without a `group` deletes it. Returns the groups that have changed.
    pub(crate) fn replace(
        &mut self,
        record: &Record<'_>,
        group: Option<&[u8]>,
        found: &[Option<&str>],
        summary: &Summary,
    ) -> Result<Vec<Outcome>> {
        found.iter().flatten().try_for_each(|json| check_whole(json))?;
        let origin = origin_of(record);
        let Some(key) = record.key() else {
            return self.truncates.add(origin, &mut self.timers).map(|()| Vec::new());
        };
        let group = if group.is_some() && self.truncates.have_deleted(&origin)? { None } else { group };
        let old = self.rows.get(key)?;
        old.iter().try_for_each(|old| check_same_table(&old.origin, &origin))?;
        let new = group.map(|group| Row {
            group: (group != key).then(|| String::from_utf8_lossy(group).into_owned()),
            at: Moment::of(record),
            offset: record.offset(),
            origin,
            is_odd: old.as_ref().is_some_and(|old| !old.is_odd),
            fields: self.fields.iter().map(|field| found[*field].map(str::to_owned)).collect(),
        });
        self.swap(key, old, new, summary)
    }

    /// Deletes some rows of a TRUNCATE. Returns its time, and the groups that have changed.
    pub(crate) fn truncate(&mut self, summary: &Summary) -> Result<(i64, Vec<Outcome>)> {
        begin_work(&mut self.timers)?;
        let (mut time, mut outcomes) = (0, BTreeMap::new());
        for (key, at) in self.truncates.next_rows(&self.rows, &mut self.timers, |row| row.origin)? {
            time = at;
            outcomes.extend(self.swap(&key, self.rows.get(&key)?, None, summary)?);
        }
        Ok((time, outcomes.into_iter().collect()))
    }

    fn swap(
        &mut self,
        key: &[u8],
        old: Option<Row>,
        new: Option<Row>,
        summary: &Summary,
    ) -> Result<Vec<Outcome>> {
        self.made_with.check("another `by` or other `values`")?;
        let mut outcomes: Vec<Outcome> = Vec::new();
        // In this order, a maximum that rises needs no search for the next one.
        for (row, is_added) in [(&new, true), (&old, false)] {
            let Some(row) = row else { continue };
            let outcome = self.count(key, row, is_added, summary)?;
            // The totals between the two halves of an update were never true.
            outcomes.retain(|(group, _)| *group != outcome.0);
            outcomes.push(outcome);
        }
        match new {
            Some(row) => self.rows.put(key, row)?,
            None => self.rows.delete(key)?,
        }
        Ok(outcomes)
    }

    fn count(&mut self, key: &[u8], row: &Row, is_added: bool, summary: &Summary) -> Result<Outcome> {
        let mut found = vec![None; self.fields.len()];
        for (field, json) in self.fields.iter().zip(&row.fields) {
            found[*field] = json.as_deref();
        }
        let name = row.group.as_ref().map_or(key, String::as_bytes);
        let step = Step { group: name, row: key, offset: row.offset, is_odd: row.is_odd, is_added };
        let group = self.ranks.count(
            summary,
            self.groups.get(name)?,
            &summary.read(row.at.clone(), &found)?,
            &step,
        )?;
        self.made_with.count(!is_added || group.rows > 1, group.rows > 0)?;
        let totals = (group.rows > 0).then(|| group.totals.clone());
        if totals.is_some() {
            self.groups.put(name, group)?
        } else {
            self.groups.delete(name)?
        }
        Ok((name.to_vec(), totals))
    }
}
