//! The saved position: a place in the WAL, and the progress of each table's snapshot.

use std::collections::BTreeMap;
use std::fmt;

use millstream_sdk::{Error, Result};
use postgres_client::Failure;
use serde::{Deserialize, Serialize};

use crate::shape::Shape;

/// The remedy for a position from which the source can't continue.
pub(crate) const RESET: &str = "To begin again with a new snapshot, pause the source and run `millstream pipeline reset`. \
    A snapshot removes no rows, so empty the topic and its copies if they must be exact";
/// The same for one table.
pub(crate) const READ_AGAIN: &str = "To read the table again, remove it from `tables`, apply, and add it again; or pause \
    the source and run `millstream pipeline reset`";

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
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The table's name in the configuration.
    pub(crate) name: String,
    /// The OID of the table's entry in the publication. It changes if the table leaves the publication for a while.
    pub(crate) entry: u32,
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
}

/// The rows of a table that the snapshot has reached.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Read {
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
        serde_json::from_slice(bytes)
            .map_err(|_| Error::stop(format!("the saved position was not written by this plugin. {RESET}")))
    }

    /// Moves forward to a place between two transactions.
    pub(crate) fn advance(&mut self, lsn: Lsn) {
        if lsn > self.lsn {
            (self.lsn, self.changes, self.records) = (lsn, 0, 0);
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

    pub(crate) fn shape(&mut self, table: u32) -> Option<&mut Shape> {
        self.tables.get_mut(&table)?.shape.as_mut()
    }

    pub(crate) fn set_shapes(&mut self, shapes: Vec<(u32, Shape)>) {
        for (table, shape) in shapes {
            self.tables.entry(table).and_modify(|progress| progress.shape = Some(shape));
        }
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
    }
}
