//! The saved position: a place in the WAL, and the progress of each table's snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{BufReader, Read as _, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use millstream_sdk::{Error, Result};
use postgres_client::Failure;
use serde::{Deserialize, Serialize};

use crate::history::{Landmark, Timeline};
use crate::publication::Revision;
use crate::shape::Shape;

/// The remedy for a position from which the source can't continue.
pub(crate) const RESET: &str = "To begin again with a new snapshot, pause the source and run `millstream pipeline reset`. \
    A snapshot removes no rows, so empty the topic and its copies if they must be exact";
/// The same for one table.
pub(crate) const READ_AGAIN: &str = "To read the table again, remove it from `tables`, apply, and add it again; or pause \
    the source and run `millstream pipeline reset`";

/// The most JSON that is read of a compressed position.
const JSON_BYTES_MAX: u64 = 1 << 20;

/// A place in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Lsn(pub(crate) u64);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Position {
    /// The server's system identifier and the database's OID.
    pub(crate) database: String,
    pub(crate) slot: String,
    /// All transactions whose commit record begins before this place are done.
    pub(crate) lsn: Lsn,
    /// The number of changes that are done of the transaction whose commit record begins at `lsn`.
    pub(crate) changes: u64,
    /// The number of records that were sent for the change after those.
    pub(crate) records: u32,
    /// By the table's OID.
    pub(crate) tables: BTreeMap<u32, Progress>,
    /// The timeline of `lsn`. Release 0.3 saved neither this nor the following fields.
    pub(crate) timeline: Option<Timeline>,
    pub(crate) landmark: Option<Landmark>,
    pub(crate) publication: Option<Revision>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The table's name in the configuration.
    pub(crate) name: String,
    /// The OID of the table's entry in the publication. It changes if the table leaves the publication for a while.
    pub(crate) entry: u32,
    /// The same for a table that is published through its schema, its parent or its database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<u32>,
    pub(crate) read: Read,
    /// The text of the table's [`postgres_client::Epoch`]. Plain rows have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<String>,
    /// Set while rows are read again, with the partitions to read; none stands for all. `read` is the progress of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) again: Option<Vec<u32>>,
    /// `None` before the snapshot, and if the source does not watch its tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<Shape>,
    /// The checksum: the sum of the hashes of the keys that the records add up to. `None` if the table has rows that
    /// were not counted, as without a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<u32>,
    /// The reason why the table must be compared with `keys`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) doubt: Option<String>,
    /// True if the whole table was truncated since it had its shape.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_truncated: bool,
    /// True during the snapshot after a reset. The topic has rows that it has not reached, so all deletes are produced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_reset: bool,
    /// The partitions that the server has described twice in their witness, which may thus have truncated them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) redescribed: BTreeSet<u32>,
    /// The names of generated columns. The slot may still have changes with one that was dropped or renamed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) generated: BTreeSet<String>,
}

/// The rows of a table that the snapshot has reached.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Read {
    #[default]
    Nothing,
    /// The rows up to and including this key.
    UpTo(Vec<Bound>),
    /// Some rows, which no key tells from the others.
    Part,
    All,
}

/// One column of the last key that was read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bound {
    pub(crate) column: String,
    /// The type and the collation, in SQL.
    pub(crate) cast: String,
    pub(crate) value: String,
}

impl Position {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        let parsed = if bytes.starts_with(b"{") {
            serde_json::from_slice(bytes)
        } else {
            serde_json::from_reader(BufReader::new(GzDecoder::new(bytes).take(JSON_BYTES_MAX)))
        };
        parsed.map_err(|_| Error::stop(format!("the saved position was not written by this plugin. {RESET}")))
    }

    /// Returns JSON, which is compressed if it has more than `plain_bytes_max`.
    pub(crate) fn to_bytes(&self, plain_bytes_max: usize) -> Result<Vec<u8>> {
        let json = serde_json::to_vec(self)?;
        if json.len() <= plain_bytes_max || json.len() as u64 > JSON_BYTES_MAX {
            return Ok(json);
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
        encoder.write_all(&json)?;
        Ok(encoder.finish()?)
    }

    /// Moves forward to a place between two transactions.
    pub(crate) fn advance(&mut self, lsn: Lsn) {
        if lsn > self.lsn {
            (self.lsn, self.changes, self.records) = (lsn, 0, 0);
        }
    }

    /// Returns true if a part of the transaction at `lsn` is done.
    pub(crate) fn is_inside(&self) -> bool {
        self.changes > 0 || self.records > 0
    }

    pub(crate) fn needs_snapshot(&self) -> bool {
        self.tables.values().any(Progress::needs_snapshot)
    }

    pub(crate) fn progress(&mut self, table: u32) -> Result<&mut Progress> {
        Ok(self.tables.get_mut(&table).ok_or_else(Failure::malformed)?)
    }

    /// Updates a table's checksum with the hashes of a new key and of a removed one. 0 stands for none.
    pub(crate) fn count_keys(&mut self, table: u32, added: u32, removed: u32) {
        if let Some(Progress { keys: Some(sum), .. }) = self.tables.get_mut(&table) {
            *sum = sum.wrapping_add(added).wrapping_sub(removed);
        }
    }

    /// Returns the rows of a table whose changes are produced.
    pub(crate) fn read(&self, table: u32) -> &Read {
        match self.tables.get(&table) {
            Some(Progress { again: Some(_), .. }) => &Read::All,
            Some(progress) => &progress.read,
            None => &Read::Nothing,
        }
    }

    pub(crate) fn was_reset(&self, table: u32) -> bool {
        self.tables.get(&table).is_some_and(|progress| progress.was_reset)
    }

    pub(crate) fn shape(&mut self, table: u32) -> Option<&mut Shape> {
        self.tables.get_mut(&table)?.shape.as_mut()
    }

    pub(crate) fn set_shapes(&mut self, shapes: Vec<(u32, Shape)>) {
        for (table, shape) in shapes {
            self.tables.entry(table).and_modify(|progress| progress.set_shape(shape));
        }
    }
}

impl Progress {
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.read != Read::All || self.doubt.is_some()
    }

    pub(crate) fn set_shape(&mut self, shape: Shape) {
        self.shape = Some(shape);
        self.is_truncated = false;
        self.redescribed.clear();
    }
}

impl Lsn {
    /// Reads PostgreSQL's text, like `16/B374D848`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        let lsn = text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
        Ok(Self(lsn.ok_or_else(Failure::malformed)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_position_opens_and_never_moves_back() {
        let stored = r#"{"database":"7/5","slot":"s","lsn":97500059720,"changes":3,"records":1,"tables":{
            "9":{"name":"a","entry":4,"read":{"up_to":[{"column":"id","cast":"integer","value":"7"}]}},
            "10":{"name":"b","entry":5,"read":"all"}}}"#;
        let mut position = Position::parse(stored.as_bytes()).unwrap();
        assert_eq!(position.lsn.to_string(), "16/B374D848");
        assert_eq!((position.read(10), position.read(11)), (&Read::All, &Read::Nothing));
        position.advance(Lsn::parse("16/B374D848").unwrap());
        assert_eq!((position.changes, position.records), (3, 1));
        position.advance(Lsn::parse("17/0").unwrap());
        assert_eq!((position.lsn, position.changes, position.records), (Lsn(0x17 << 32), 0, 0));
        assert!(Position::parse(b"12").is_err());
        let compressed = position.to_bytes(0).unwrap();
        let plain = position.to_bytes(usize::MAX).unwrap();
        assert!(compressed.len() < plain.len());
        assert_eq!(Position::parse(&compressed).unwrap().to_bytes(usize::MAX).unwrap(), plain);
    }
}
