//! Brings the rows of a table to the partitions of their groups. The planner puts it before a plugin that keeps rows.
//!
//! It remembers the group of each row. A row that is deleted, or that moves to another group, leaves a tombstone in its old
//! one. All records of a row come from one partition, so each group sees them in their order.
//!
//! When added partitions move a row, the host keeps that order, but only the row's old partition knows its old group. So the
//! row leaves a tombstone in all partitions of the shuffle. In the one that it goes to, that is marked as replaced.

use change_fields::envelope::{Envelope, Envelopes};
use millstream_sdk::description::{Description, GroupField, Groups, Keys, Kind};
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::{JsonFields, describe, json_text};
use record_identity::{canonical, hex, key_part, sha256};
use serde::Deserialize;
use table_rows::shuffle::{self, Change, Phase};
use table_rows::twins;

/// The host sends a tombstone with this header to all partitions but that of its group.
const ELSEWHERE_HEADER: &str = "__by.elsewhere";

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The fields of a group, as in `by` of builtin:aggregate. Default: each row is a group.
    #[schema(Option<Vec<serde_json::Value>>)]
    groups: Option<Vec<GroupField>>,
    /// Takes the text `["404"]` to the group `404`, so that totals notice if two groups would have one key. Default: `false`.
    #[serde(default)]
    twins: bool,
}

struct Regroup {
    gathers_twins: bool,
    fields: JsonFields,
    /// The number of each field, and how many of its characters count.
    parts: Option<Vec<(usize, Option<usize>)>>,
    envelopes: Envelopes,
    /// The group of each row. Once partitions were added, the number of the phase follows its closing bracket.
    groups: State<Bytes>,
    /// The number of equal rows without a key, by their hash.
    copies: State<u64>,
}

#[describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description {
        groups: Some(Groups::Key),
        keys: Keys::Hashed,
        writes: Some(Kind::Updates),
        keeps_time: true,
        ..Description::default()
    })
}

#[transform]
impl Transform for Regroup {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let mut fields = JsonFields::default();
        let part = |field| match field {
            GroupField::Whole(path) => Ok((fields.add(&path)?, None)),
            GroupField::Start { first, of } => Ok((fields.add(&of)?, Some(first))),
        };
        let parts = config.groups.map(|groups| groups.into_iter().map(part).collect::<Result<_, String>>());
        Ok(Self {
            parts: parts.transpose().map_err(Error::stop)?,
            fields,
            gathers_twins: config.twins,
            envelopes: Envelopes::new()?,
            groups: State::open("groups")?,
            copies: State::open("copies")?,
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let Change { envelope, mark, is_truncate, exists } = Change::of(&record, &self.envelopes);
        if is_truncate {
            return shuffle::output(&record, None, false, out.record(&record)).emit();
        }
        match (record.key(), envelope, mark) {
            (Some(key), ..) => self.place(&record, key, exists, out),
            (None, Some(envelope), _) if mark != Some(b'r') => self.place_by_content(&record, envelope, out),
            // Nothing can refer to this row again.
            (None, None, Some(b'c')) => {
                let row = format!("{} {}", record.partition(), record.offset());
                send(&record, row.as_bytes(), &self.group_of(&record, row.as_bytes())?, true, out)
            }
            (None, ..) => Err(Error::stop(
                "a row of the table has no key: write its records with keys, or add `read: events` to the stage",
            )),
        }
    }
}

impl Regroup {
    fn place(&mut self, record: &Record<'_>, row: &[u8], exists: bool, out: &mut Output<'_>) -> Result<()> {
        let new = exists.then(|| self.group_of(record, row)).transpose()?;
        let phase = Phase::of(record);
        if phase.0 != 0 {
            return self.place_moved(record, row, new, phase, out);
        }
        let old = self.groups.get(row)?.map(|Bytes(group)| group);
        if let Some(left) = old.as_ref().filter(|_| old != new) {
            send(record, row, left, false, out)?;
        }
        if let Some(group) = &new {
            send(record, row, group, true, out)?;
        }
        match new {
            _ if new == old => Ok(()),
            Some(group) => self.groups.put(row, Bytes(group)),
            None => self.groups.delete(row),
        }
    }

    /// Does the same for a row that may have been in another partition since this one has last seen it.
    fn place_moved(
        &mut self,
        record: &Record<'_>,
        row: &[u8],
        new: Option<Vec<u8>>,
        phase: Phase,
        out: &mut Output<'_>,
    ) -> Result<()> {
        if self.parts.is_none() {
            return send(record, row, row, new.is_some(), out);
        }
        let stored = self.groups.get(row)?.map(|Bytes(stored)| stored);
        let parts = stored
            .as_ref()
            .and_then(|stored| Some(stored.split_at(stored.iter().rposition(|byte| *byte == b']')? + 1)));
        let mark = phase.0.to_string();
        let is_known = phase.is_settled() && parts.is_some_and(|(_, seen)| seen == mark.as_bytes());
        // A deleted row without a known group needs a tombstone in each partition, so any group will do.
        let old = parts.map_or(row, |(group, _)| group);
        if !is_known {
            let marked = out.record(record).header(ELSEWHERE_HEADER, "");
            shuffle::output(record, Some(row), false, marked).key(new.as_deref().unwrap_or(old)).emit()?;
        }
        if new.as_deref().is_none_or(|new| parts.is_some() && new != old) {
            send(record, row, old, false, out)?;
        }
        let Some(group) = new else { return stored.map_or(Ok(()), |_| self.groups.delete(row)) };
        if !is_known {
            let marked = out.record(record).header(shuffle::REPLACED_HEADER, "");
            shuffle::output(record, Some(row), false, marked).key(&group[..]).emit()?;
        }
        send(record, row, &group, true, out)?;
        let entry = [&group[..], mark.as_bytes()].concat();
        if stored.as_ref() == Some(&entry) { Ok(()) } else { self.groups.put(row, Bytes(entry)) }
    }

    /// Knows a row without a key by its hash, and by its number among the equal rows.
    fn place_by_content(
        &mut self,
        record: &Record<'_>,
        change: Envelope<'_>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let hash = |row: &str| Ok::<_, Error>(hex(&sha256([canonical(row)?.as_bytes()])[..16]));
        if matches!(change.op, b'u' | b'd') {
            let hash = hash(change.before.unwrap_or("null"))?;
            let copies = self.copies.get(&hash)?.ok_or_else(|| {
                Error::stop(
                    "a change has no key, and its `before` is not a row of this partition: write the records with keys, or \
                     with whole old rows to one partition",
                )
            })?;
            self.place(record, format!("{hash} {copies}").as_bytes(), false, out)?;
            if copies > 1 { self.copies.put(&hash, copies - 1)? } else { self.copies.delete(&hash)? }
        }
        let Some(after) = change.after else { return Ok(()) };
        let hash = hash(after)?;
        let copies = self.copies.update(&hash, |copies| copies.unwrap_or(0) + 1)?;
        self.place(record, format!("{hash} {copies}").as_bytes(), true, out)
    }

    fn group_of(&self, record: &Record<'_>, row: &[u8]) -> Result<Vec<u8>> {
        let Some(parts) = &self.parts else { return Ok(row.to_vec()) };
        let found = self.fields.find(record.value())?;
        let value = |&(field, first): &(usize, Option<usize>)| match (found[field].unwrap_or("null"), first) {
            (json, Some(first)) if json.starts_with('"') => {
                let start: String = json_text(json)?.unwrap_or_default().chars().take(first).collect();
                Ok(serde_json::to_string(&start)?)
            }
            (json, _) => Ok(canonical(json)?.into_owned()),
        };
        // 404 and "404" must meet, because the key of one's result depends on the other.
        let values = parts.iter().map(value).collect::<Result<Vec<_>>>()?;
        if let ([only], true) = (&values[..], self.gathers_twins)
            && let Some(value) = twins::value_in_third(only.as_bytes())
        {
            return Ok([b"[", value, b"]"].concat());
        }
        let values = Vec::from_iter(values.iter().map(|json| key_part(json)));
        Ok(format!("[{}]", values.join(",").trim_matches('"')).into_bytes())
    }
}

fn send(record: &Record<'_>, row: &[u8], group: &[u8], exists: bool, out: &mut Output<'_>) -> Result<()> {
    shuffle::output(record, Some(row), exists, out.record(record)).key(group).emit()
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::{Harness, Input};

    use super::Regroup;

    /// Returns the groups of the outputs, each with `+` for a row and `-` for a tombstone.
    fn moves(harness: &mut Harness<Regroup>, records: impl IntoIterator<Item = Input>) -> String {
        let mut text = String::new();
        for output in harness.run(records).unwrap().outputs {
            text += if output.value.is_some() { "+" } else { "-" };
            text += str::from_utf8(&output.key.unwrap()).unwrap();
        }
        text
    }

    #[test]
    fn a_row_leaves_a_tombstone_only_in_a_group_that_it_leaves() {
        let mut harness = Harness::<Regroup>::new(r#"{"groups": ["g"]}"#).unwrap();
        let rows = [r#"{"g":1}"#, r#"{"g":1.0}"#, "{}", "null", "null"].map(|row| Input::value(row).key("k"));
        assert_eq!(moves(&mut harness, rows), "+[1]+[1]-[1]+[null]-[null]");
        assert!(harness.state("groups").is_empty());
    }

    #[test]
    fn envelopes_without_keys_are_known_by_their_rows() {
        let mut harness = Harness::<Regroup>::new(r#"{"groups": ["after.g"]}"#).unwrap();
        let create = r#"{"op":"c","before":null,"after":{"g":1,"n":0}}"#;
        let update = r#"{"op":"u","before":{"n":0,"g":1},"after":{"g":2}}"#;
        let changes = [create, create, update, update].map(Input::value);
        assert_eq!(moves(&mut harness, changes), "+[1]+[1]-[1]+[2]-[1]+[2]");
        assert!(harness.run([update]).unwrap_err().reason().contains("is not a row"));
        let truncate = harness.run([r#"{"op":"t","source":{}}"#]).unwrap().outputs.remove(0);
        assert_eq!((truncate.key, truncate.value), (None, None));
    }
}
