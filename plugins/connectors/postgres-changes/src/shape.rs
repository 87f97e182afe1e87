//! The shape that a table had when the records last added up to it, and its comparison with the catalog.
//!
//! A position has at most 64 KiB, so the shape has hashes in place of names.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use millstream_sdk::Result;
use postgres_client::Connection;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Column, Entry, FIRST_USER_OID};
use crate::hash::hash;
use crate::table::Table;

/// The bits of a column's mark that stand for its type. The others stand for its name.
const TYPE_BITS: u32 = 0xfff;
const INTEGERS: [u32; 3] = [20, 21, 23];
const TEXT: u32 = 25;
const VARCHAR: u32 = 1043;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Shape {
    /// The table still had this shape when this transaction and all earlier ones had ended.
    pub(crate) horizon: Option<u32>,
    pub(crate) file: u32,
    /// A hash of the transactions that have altered the columns.
    version: u32,
    /// A hash of the names and types of the key's columns. All integers are one type here.
    key: u32,
    key_version: u32,
    /// The OID of the newest value of an enum, and a hash of all values.
    last_label: u32,
    labels: u32,
    /// The same for the types inside other types.
    last_nested: u32,
    nested: u32,
    /// A mark for each column. One that is not captured has no type, and keeps the name that it was captured with.
    columns: Vec<u32>,
    pub(crate) partitions: BTreeMap<u32, Partition>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Partition {
    pub(crate) file: u32,
    /// As in the catalog. It is 0 if only changes have named the partition so far.
    pub(crate) link: u32,
    /// `None` if no row of it is in the topic. Otherwise the transaction of its first change, or a horizon.
    pub(crate) witness: Option<u32>,
}

/// The effect of altered columns on the records so far.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    /// These columns were added. Old rows have a value in them if they were added with a default.
    Added(Vec<String>),
    /// The rows may have other values. The text says why.
    Values(String),
    /// The same, also in the columns of the key.
    KeyValues(String),
    /// The key has other columns or types.
    Keys,
}

impl Shape {
    /// Returns the shape of a catalog's entry, with the memory of this one: former names, and partitions with rows.
    pub(crate) fn next(&self, entry: &Entry) -> Self {
        let former = |at: usize| self.columns.get(at).map_or(0, |mark| mark & !TYPE_BITS);
        let columns = entry.columns.iter().enumerate();
        let partitions = entry.leaves.iter().map(|(oid, leaf)| {
            let witness = self.partitions.get(oid).and_then(|known| known.witness);
            (*oid, Partition { file: leaf.file, link: leaf.link, witness })
        });
        let key = || entry.columns.iter().filter(|column| column.is_key);
        let key_mark = |column: &Column| match INTEGERS.contains(&column.type_oid) {
            true => mark(column) & !TYPE_BITS,
            false => mark(column),
        };
        let last_label = entry.labels.last_key_value().map_or(0, |(oid, _)| *oid);
        let last_nested = entry.nested.last_key_value().map_or(0, |(oid, _)| *oid);
        Self {
            horizon: self.horizon,
            file: entry.file,
            version: version(&entry.columns),
            key: hash(key().flat_map(|column| key_mark(column).to_le_bytes())),
            key_version: version(key()),
            last_label,
            labels: labels(&entry.labels, last_label),
            last_nested,
            nested: labels(&entry.nested, last_nested),
            columns: columns
                .map(|(at, column)| if column.is_captured { mark(column) } else { former(at) })
                .collect(),
            partitions: partitions.collect(),
        }
    }

    pub(crate) fn effect(&self, entry: &Entry) -> Effect {
        let next = self.next(entry);
        let has_new_file = |(oid, known): (&u32, &Partition)| {
            entry.leaves.get(oid).is_some_and(|leaf| leaf.file != known.file)
        };
        let is_rewritten = next.file != self.file || self.partitions.iter().any(has_new_file);
        let (old, new) = entry.columns.split_at(self.columns.len().min(entry.columns.len()));
        let differing = || {
            let pairs = old.iter().zip(&self.columns);
            pairs
                .filter(|(column, known)| column.is_captured && mark(column) != **known)
                .map(|(column, _)| column)
        };
        if next.key != self.key {
            return Effect::Keys;
        }
        // The catalog does not show whether ALTER COLUMN TYPE had a USING.
        if is_rewritten && next.key_version != self.key_version {
            return Effect::KeyValues("its key was altered".to_owned());
        }
        if labels(&entry.labels, self.last_label) != self.labels
            || labels(&entry.nested, self.last_nested) != self.nested
        {
            let reason = "one of its enums or composite types was altered".to_owned();
            let may_be_in_key = old.iter().any(|column| column.is_key && column.type_oid >= FIRST_USER_OID);
            return if may_be_in_key { Effect::KeyValues(reason) } else { Effect::Values(reason) };
        }
        let added = || new.iter().filter(|column| column.is_captured);
        let had_name =
            |column: &&Column| self.columns.iter().any(|known| (known ^ mark(column)) & !TYPE_BITS == 0);
        if let Some(column) = differing().chain(added().filter(had_name)).next() {
            Effect::Values(format!("the column {:?} has a new name or type", column.name))
        } else if is_rewritten && (version(old) != self.version || added().next().is_some()) {
            Effect::Values("it was altered and rewritten".to_owned())
        } else {
            Effect::Added(added().map(|column| column.name.clone()).collect())
        }
    }

    /// Notes that a transaction has changed a row of a partition. A new table's file has the number of the table.
    pub(crate) fn note_change(&mut self, partition: u32, transaction: u32) {
        let new = Partition { file: partition, link: 0, witness: None };
        self.partitions.entry(partition).or_insert(new).witness.get_or_insert(transaction);
    }

    /// Notes that the whole table was truncated.
    pub(crate) fn note_truncate(&mut self) {
        self.partitions.values_mut().for_each(|partition| partition.witness = None);
    }

    /// Notes that changes have had another key than the table, which may have its former key again by now.
    pub(crate) fn note_other_key(&mut self) {
        self.key = 0;
    }
}

/// Returns the shapes of tables as a session sees them.
pub(crate) fn first_shapes(sql: &mut Connection, tables: &[Table]) -> Result<Vec<(u32, Shape)>> {
    let mut shapes = Vec::new();
    if tables.is_empty() {
        return Ok(shapes);
    }
    let catalog = Catalog::read(sql, tables)?;
    for table in tables {
        let entry = catalog.tables.get(&table.oid).ok_or_else(|| table.refused("it was dropped"))?;
        let mut shape = Shape::default().next(entry);
        shape.horizon = Some(catalog.horizon);
        if table.is_partitioned {
            let condition = table.with_partitions();
            let filled = format!(
                "SELECT oid FROM pg_class c WHERE {condition} AND relkind = 'r' AND pg_relation_size(oid) > 0"
            );
            for row in sql.query(&filled)? {
                shape.note_change(row.number(0)?, catalog.horizon);
            }
        }
        shapes.push((table.oid, shape));
    }
    Ok(shapes)
}

/// Compares the ids of transactions, which wrap around.
pub(crate) fn is_before(first: u32, second: u32) -> bool {
    second.wrapping_sub(first).cast_signed() > 0
}

fn mark(column: &Column) -> u32 {
    let type_oid = if column.type_oid == VARCHAR { TEXT } else { column.type_oid };
    // The last byte of a name changes only few of the high bits.
    let name = hash(hash(column.name.bytes()).to_le_bytes());
    (name & !TYPE_BITS) | (type_oid & TYPE_BITS).max(1)
}

fn version<'a>(columns: impl IntoIterator<Item = &'a Column>) -> u32 {
    hash(columns.into_iter().flat_map(|column| column.altered_by.to_le_bytes()))
}

fn labels(labels: &BTreeMap<u32, String>, last: u32) -> u32 {
    hash(labels.range(..=last).flat_map(|(_, label)| label.bytes().chain([0])))
}

impl From<Shape> for String {
    fn from(shape: Shape) -> Self {
        let tail = [shape.horizon.unwrap_or(0), shape.last_nested, shape.nested];
        let Shape { file, version, key, key_version, last_label, labels, columns, partitions, .. } = shape;
        let head = [file, version, key, key_version, last_label, labels, columns.len() as u32];
        let partitions = partitions
            .into_iter()
            .flat_map(|(oid, Partition { file, link, witness })| [oid, file, link, witness.unwrap_or(0)]);
        let words = head.into_iter().chain(columns).chain(partitions).chain(tail);
        STANDARD_NO_PAD.encode(words.flat_map(u32::to_le_bytes).collect::<Vec<_>>())
    }
}

impl TryFrom<String> for Shape {
    type Error = &'static str;

    fn try_from(text: String) -> std::result::Result<Self, Self::Error> {
        const MALFORMED: &str = "the shape of a table is malformed";
        let bytes = STANDARD_NO_PAD.decode(text).map_err(|_| MALFORMED)?;
        let words: Vec<_> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        let (&[file, version, key, key_version, last_label, labels, count], rest) =
            words.split_first_chunk().ok_or(MALFORMED)?;
        let (columns, rest) = rest.split_at_checked(count as usize).ok_or(MALFORMED)?;
        let partition = |&[oid, file, link, witness]: &[u32; 4]| {
            (oid, Partition { file, link, witness: (witness != 0).then_some(witness) })
        };
        let (partitions, tail) = rest.as_chunks();
        let partitions: BTreeMap<_, _> = partitions.iter().map(partition).collect();
        // Release 0.3 wrote no tail, and moved each witness up to the horizon.
        let witnesses = partitions.values().filter_map(|partition| partition.witness);
        let earliest = witnesses.reduce(|one, other| if is_before(one, other) { one } else { other });
        let [horizon, last_nested, nested] = tail.try_into().unwrap_or([earliest.unwrap_or(0), 0, hash([])]);
        Ok(Self {
            horizon: (horizon != 0).then_some(horizon),
            last_nested,
            nested,
            file,
            version,
            key,
            key_version,
            last_label,
            labels,
            columns: columns.to_vec(),
            partitions,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, type_oid: u32) -> Column {
        Column { name: name.to_owned(), type_oid, altered_by: 700, is_captured: true, is_key: name == "id" }
    }

    fn table() -> Entry {
        let columns = vec![column("id", 23), column("note", VARCHAR)];
        Entry { file: 5, columns, labels: [(9, "new".to_owned())].into(), ..Entry::default() }
    }

    /// Returns the effect of ALTER COLUMN TYPE, which makes a new file if it rewrites the table.
    fn retyped(at: usize, type_oid: u32, file: u32) -> Effect {
        effect(|entry| {
            entry.columns[at].type_oid = type_oid;
            entry.columns[at].altered_by = 701;
            entry.file = file;
        })
    }

    fn effect(alter: impl FnOnce(&mut Entry)) -> Effect {
        let mut entry = table();
        alter(&mut entry);
        Shape::default().next(&table()).effect(&entry)
    }

    #[test]
    fn only_changes_of_values_or_keys_have_an_effect() {
        for harmless in [
            effect(|entry| entry.file = 6),
            effect(|entry| entry.columns[1].is_captured = false),
            effect(|entry| _ = entry.labels.insert(10, "old".to_owned())),
            retyped(1, TEXT, 5),
        ] {
            assert_eq!(harmless, Effect::Added(Vec::new()));
        }
        assert_eq!(
            effect(|entry| entry.columns.push(column("more", 23))),
            Effect::Added(vec!["more".to_owned()])
        );
        for of_values in [
            effect(|entry| entry.columns[1].name = "notf".to_owned()),
            effect(|entry| _ = entry.labels.insert(9, "fresh".to_owned())),
            retyped(1, VARCHAR, 6),
        ] {
            assert!(matches!(of_values, Effect::Values(_)), "{of_values:?}");
        }
        for of_both in [retyped(0, 20, 6), retyped(0, 23, 6)] {
            assert!(matches!(of_both, Effect::KeyValues(_)), "{of_both:?}");
        }
        for of_keys in [retyped(0, TEXT, 6), effect(|entry| entry.columns[1].is_key = true)] {
            assert_eq!(of_keys, Effect::Keys);
        }
    }

    #[test]
    fn a_shape_of_release_0_3_has_no_effect_on_its_table() {
        let mut entry = table();
        entry.nested = entry.labels.clone();
        let mut shape = Shape::default().next(&entry);
        shape.note_change(44, 7);
        shape.note_change(45, u32::MAX);
        let bytes = STANDARD_NO_PAD.decode(String::from(shape.clone())).unwrap();
        // It has a head of 7 words, 2 columns, and 2 partitions of 4 words.
        let stored = Shape::try_from(STANDARD_NO_PAD.encode(&bytes[..17 * 4])).unwrap();
        assert_eq!(stored.horizon, Some(u32::MAX));
        assert_eq!(stored.partitions, shape.partitions);
        assert_eq!(stored.effect(&entry), Effect::Added(Vec::new()));
    }

    #[test]
    fn a_stored_shape_remembers_the_name_of_a_dropped_column() {
        let mut entry = table();
        let first = Shape::default().next(&entry);
        entry.columns[1] = Column::default();
        let mut shape = first.next(&entry);
        shape.note_change(44, u32::MAX);
        shape.horizon = Some(7);
        assert_eq!(Shape::try_from(String::from(shape.clone())).as_ref(), Ok(&shape));
        entry.columns.push(column("note", 23));
        assert!(matches!(shape.effect(&entry), Effect::Values(_)));
        assert!(Shape::try_from("AAAA".to_owned()).is_err());
    }
}
