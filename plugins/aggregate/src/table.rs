//! The totals of a table as it is now. The fields of each row are kept, so that a change takes back exactly what was added.

use std::collections::BTreeMap;

use change_fields::UNCHANGED;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Format;
use record_identity::{hex, sha256};
use serde::{Deserialize, Serialize};

use crate::config::GroupBy;
use crate::made_with::changed;
use crate::summary::Summary;
use crate::summary::ranks::{Group, Ranks, Step};
use crate::totals::Totals;

/// The name of a store, and its only key.
const TABLE: &str = "table";

pub(crate) struct Table {
    /// The numbers of all fields, in the order of their paths.
    fields: Vec<usize>,
    /// The hash of the settings on which the state depends.
    settings: String,
    /// That hash, and the number of groups.
    made_with: State<(String, u64)>,
    rows: State<Row>,
    groups: State<Group>,
    ranks: Ranks,
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    /// `None` if it is the row's key.
    group: Option<String>,
    at: i64,
    offset: i64,
    /// Differs between two versions in a row, which are both counted for a moment.
    is_odd: bool,
    fields: Vec<Option<String>>,
}

/// The key of a group, and its totals if it has rows.
type Outcome = (Vec<u8>, Option<Totals>);

impl Table {
    /// `fields` has the number of each path.
    pub(crate) fn open(
        by: Option<&[GroupBy]>,
        summary: &Summary,
        fields: BTreeMap<&str, usize>,
    ) -> Result<Self> {
        let settings = serde_json::to_vec(&(by, summary.names()))?;
        Ok(Self {
            fields: fields.into_values().collect(),
            settings: hex(&sha256([&settings[..]])[..8]),
            // A release without tables refuses this format, and so does not count the rows as events.
            made_with: State::open_format(TABLE, Format::new(crate::FORMAT))?,
            rows: State::open("table.rows")?,
            groups: State::open("table.groups")?,
            ranks: Ranks::open()?,
        })
    }

    pub(crate) fn is_used(&self) -> Result<bool> {
        Ok(self.made_with.get(TABLE)?.is_some())
    }

    /// Replaces the row of a record, or without a `group` deletes it. Returns the groups that have changed.
    pub(crate) fn replace(
        &mut self,
        record: &Record<'_>,
        group: Option<&[u8]>,
        found: &[Option<&str>],
        summary: &Summary,
    ) -> Result<Vec<Outcome>> {
        if self.made_with.get(TABLE)?.is_some_and(|(settings, _)| settings != self.settings) {
            return Err(changed("another `by` or other `values`"));
        }
        if found.contains(&Some(UNCHANGED)) {
            return Err(Error::stop(
                "a field has a placeholder for a large value that is unchanged: capture the table with REPLICA IDENTITY FULL",
            ));
        }
        let key = record.key().ok_or("a row has no key")?;
        let old = self.rows.get(key)?;
        let new = group.map(|group| Row {
            group: (group != key).then(|| String::from_utf8_lossy(group).into_owned()),
            at: record.timestamp(),
            offset: record.offset(),
            is_odd: old.as_ref().is_some_and(|old| !old.is_odd),
            fields: self.fields.iter().map(|field| found[*field].map(str::to_owned)).collect(),
        });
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
        let group =
            self.ranks.count(summary, self.groups.get(name)?, &summary.read(row.at, &found)?, &step)?;
        if group.rows == u64::from(is_added) {
            let groups = self.made_with.get(TABLE)?.map_or(0, |(_, groups)| groups);
            match step.counted(groups) {
                0 => self.made_with.delete(TABLE)?,
                groups => self.made_with.put(TABLE, (self.settings.clone(), groups))?,
            }
        }
        let totals = (group.rows > 0).then(|| group.totals.clone());
        if totals.is_some() {
            self.groups.put(name, group)?
        } else {
            self.groups.delete(name)?
        }
        Ok((name.to_vec(), totals))
    }
}
