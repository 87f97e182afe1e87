//! The description that a plugin gives the planner of a pipeline. From it follow the shuffles of the plugin's stage, and the
//! handling of rows that change. It crosses the contract as JSON, and grants nothing.

mod comparison;
mod origin;
mod partial;
mod place;

use serde::{Deserialize, Serialize};

pub use comparison::{Earlier, Effect};
pub use origin::Origin;
pub use partial::{Combines, PARTIAL_HEADER, Partial, PartialNumbers};
pub use place::{RECORD_HTTP_HEADER, REPLAY_HEADER, RecordPlace};

/// The header of a captured record: `c` for a new row, `u`, `d`, `r` for a row that is read again, or `t` for a TRUNCATE.
pub const CHANGE_HEADER: &str = "cdc.op";
/// Marks the records that a transform with [`Takes::Rows`] gets from a table. Its value is `PARTITION OFFSET`.
pub const ROW_HEADER: &str = "millstream.row";
/// In a row whose key is a JSON array of values: an array of their names.
pub const KEY_FIELDS_HEADER: &str = "millstream.key";
/// The rank of a row, which is a part of its key. Another row can take its place, so a copy must have the same key.
pub const RANK_HEADER: &str = "millstream.rank";
/// Names the table of a record that was Debezium's envelope.
pub const TABLE_HEADER: &str = "millstream.table";
/// Marks the tombstone that the host writes for a row that a plugin has dropped.
pub const DROPPED_HEADER: &str = "millstream.dropped";
/// For [`Description::needs_order`]: `ORIGIN PLACE`. The places of one origin sort, as bytes, in the order of their records.
pub const ORDER_HEADER: &str = "__order";
/// Tells a lookup or a join what a stage's `by` has made the key of. It is empty for a number, which equals each of its
/// spellings. For a text like `1.10`, it has that text, which equals only itself.
pub const NUMBER_HEADER: &str = "__by.number";
/// Tells a join what the row of a stage's table shows about a key like `1.10` or `null`: `text` or `doubt`.
pub const FOUND_HEADER: &str = "__by.found";
/// Says how to read a key like `"x"` or `{"k":7}` in a table that a stage writes: as `text` or as `json`. A tombstone has no row
/// that shows this, so it deletes the row with its bytes in both readings.
pub const READING_HEADER: &str = "__by.reading";
/// In a record whose field is compared with the keys of a stage's table, the field of which that stage makes them. The join
/// may have stored rows before the table had that writer.
pub const FIELD_HEADER: &str = "__by.field";
/// The key that a record had before the shuffle of a join gave it its plain key.
pub const WRITTEN_HEADER: &str = "__by.written";
/// The JSON that stands for a large value that an UPDATE has left alone.
pub const UNCHANGED: &str = r#""__debezium_unavailable_value""#;
/// Marks a captured row whose large values are unknown, because its delete follows.
pub const GONE_HEADER: &str = "postgres.gone";
/// The gauge that a source sets to 1 whenever it has [caught up](Description::catches_up).
pub const CAUGHT_UP_GAUGE: &str = "caught_up";
/// The store in which a transform can count the records that it holds back. `millstream status` shows its key `count`.
pub const WAITING_STORE: &str = "millstream.waiting";
/// The key of the wall clock timer for [`Description::starts`]. It can fire any number of times.
pub const START_TIMER: &[u8] = b"\0start";

/// The behaviour of a plugin with one configuration. The default is a transform that may change or drop each record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Description {
    /// The records that must meet in one partition.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: Option<Groups>,
    /// The keys of its outputs.
    #[serde(skip_serializing_if = "is_default")]
    pub keys: Keys,
    /// The inputs on which its results are right.
    #[serde(skip_serializing_if = "is_default")]
    pub takes: Takes,
    /// The meaning of its outputs, if it is not that of its input.
    #[serde(skip_serializing_if = "is_default")]
    pub writes: Option<Kind>,
    /// True if each output has [`CHANGE_HEADER`].
    #[serde(skip_serializing_if = "is_default")]
    pub marks_changes: bool,
    /// True if each record that it does not reject has exactly one output, and that of a tombstone is a tombstone.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_records: bool,
    /// True if it changes no value.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_values: bool,
    /// True if it takes no timestamps from the data.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_time: bool,
    /// Its use of event time.
    #[serde(skip_serializing_if = "is_default")]
    pub waits: Waits,
    /// The most event time for which it holds an output back.
    #[serde(skip_serializing_if = "is_default")]
    pub delay_ms: u64,
    /// The most event time for which a record waits; by default, `delay_ms`.
    #[serde(skip_serializing_if = "is_default")]
    pub wait_ms: Option<u64>,
    /// With [`Groups::Equal`]: true if the records of a key must stay in one partition, too, and so in their order.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_order: bool,
    /// True if the order of a group's records matters. Earlier stages that can lose it then write [`ORDER_HEADER`].
    #[serde(skip_serializing_if = "is_default")]
    pub needs_order: bool,
    /// True for a source that ends or sets [`CAUGHT_UP_GAUGE`] when it has written all that existed at its start. Look-ups
    /// in its records wait for that.
    #[serde(skip_serializing_if = "is_default")]
    pub catches_up: bool,
    /// The table of its stage that it reads, if it has no other state.
    #[serde(skip_serializing_if = "is_default")]
    pub looks_up: Option<String>,
    /// True if it converts records to JSON, so that it runs before its stage's `by` reads fields.
    #[serde(skip_serializing_if = "is_default")]
    pub decodes: bool,
    /// True if it reads lines of CSV, so that `builtin:stdin` sends them with their header line.
    #[serde(skip_serializing_if = "is_default")]
    pub reads_csv: bool,
    /// True if a call should have at most 256 records.
    #[serde(skip_serializing_if = "is_default")]
    pub is_slow: bool,
    /// True for a sink that writes each record once. Its dead letters are then written in its commits.
    #[serde(skip_serializing_if = "is_default")]
    pub writes_once: bool,
    /// The measure of the size of its state on events, for the graph of its pipeline.
    #[serde(skip_serializing_if = "is_default")]
    pub grows_with: Option<Growth>,
    /// The values that it understands.
    #[serde(skip_serializing_if = "is_default")]
    pub reads: Reads,
    /// True if it converts JSON to records with a schema.
    #[serde(skip_serializing_if = "is_default")]
    pub encodes: bool,
    /// True if its outputs have timestamps from the data, which may be older than their topic's retention.
    #[serde(skip_serializing_if = "is_default")]
    pub sets_time: bool,
    /// The size of its windows, if one begins at each multiple of that.
    #[serde(skip_serializing_if = "is_default")]
    pub window_ms: Option<u64>,
    /// The end of a source.
    #[serde(skip_serializing_if = "is_default")]
    pub ends: Ends,
    /// A name for the form of its state. A plugin with another one does not continue its work.
    #[serde(skip_serializing_if = "is_default")]
    pub state: Option<String>,
    /// True if records wait for those of its other inputs.
    #[serde(skip_serializing_if = "is_default")]
    pub joins: bool,
    /// The input of which it keeps each version of a row, on purpose.
    #[serde(skip_serializing_if = "is_default")]
    pub versions_of: Option<String>,
    /// A likely mistake in its configuration, with the remedy.
    #[serde(skip_serializing_if = "is_default")]
    pub warning: Option<String>,
    /// True if it also runs where it can't get state, as in a view. Each use of a store fails there, and `groups` is ignored.
    #[serde(skip_serializing_if = "is_default")]
    pub state_is_optional: bool,
    /// The field of its outputs that it can't compute without its optional state. Plugins that read it are then refused.
    #[serde(skip_serializing_if = "is_default")]
    pub state_sets: Option<String>,
    /// The paths of all fields that it reads, if no other part of a value reaches its outputs. Its shuffle may leave out
    /// the others.
    #[serde(skip_serializing_if = "is_default")]
    pub fields: Option<Vec<String>>,
    /// Set if it takes records that were added up before its shuffle. That needs `fields` and `keeps_time`.
    #[serde(skip_serializing_if = "is_default")]
    pub combines: Option<Combines>,
    /// True if it reports the time of each record in an output without a key and a value. The host removes those
    /// outputs, and the clock of the partition follows only them.
    #[serde(skip_serializing_if = "is_default")]
    pub ticks: bool,
    /// True if it gets [`START_TIMER`] whenever it starts to work on a partition, even on an empty one.
    #[serde(skip_serializing_if = "is_default")]
    pub starts: bool,
    /// True if it imports stores or timers. The host sets this itself.
    #[serde(skip_serializing_if = "is_default")]
    pub has_state: bool,
}

/// The records that must meet in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Groups {
    /// Those with the same key.
    Key,
    /// Those with equal fields; without fields, all records. Events arrive with their group as their key.
    Fields(Vec<GroupField>),
    /// Those with equal fields, `$key` or `$value`. They arrive with their own keys.
    Equal(Vec<String>),
    /// The rows of several tables whose keys have equal values, like `7` and `{"id":7}`. It needs [`Takes::Rows`], and
    /// events are refused.
    Tables {
        /// The topic whose rows go to all partitions.
        everywhere: Option<String>,
    },
}

/// A field that the records of a group have in common. A missing one counts as null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum GroupField {
    /// The field with this path.
    Whole(String),
    /// The beginning of a text.
    Start {
        /// The number of characters.
        first: usize,
        /// The path of the field.
        of: String,
    },
}

/// The keys of a plugin's outputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keys {
    /// Those of the records.
    #[default]
    Kept,
    /// Each key has one new form of its own, also in tombstones.
    Converted,
    /// New ones.
    Changed,
    /// New ones, and even an output with an unchanged key goes to the partition of its hash.
    Hashed,
}

/// The inputs on which a plugin's results are right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Takes {
    /// Events and tables: it treats each record by itself.
    #[default]
    Any,
    /// Only events. A table is refused, unless its changes are marked: then the plugin must stop at one.
    Events,
    /// It takes the changes of a table as events, on purpose.
    Changes,
    /// Events, and tables whose rows it keeps. A transform needs `groups` for this. It gets each row with its own key and
    /// [`ROW_HEADER`] in the partition of its group, and a tombstone there when the row leaves the group. A TRUNCATE
    /// has no key, and reaches all partitions: [`Origin`] tells which rows it deletes.
    Rows,
    /// For a sink that keeps rows only if their changes are marked, and appends others.
    MarkedRows,
}

/// The meaning of the records in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Each is a new fact.
    Events,
    /// Each replaces the row of its key, and a tombstone deletes it.
    Table,
    /// They replace earlier ones, but the keys don't tell which.
    Updates,
}

/// A plugin's use of event time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Waits {
    /// None.
    #[default]
    Never,
    /// It sorts records, and can still judge a late one. No record waits while all inputs are idle. Without `wait_ms`,
    /// the stage's default of `idle` is 2 s.
    ForOrder,
    /// It closes windows.
    ForTime,
}

/// The things that a state has an entry for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Growth {
    /// All groups so far.
    Groups,
    /// The groups of each open window.
    Windows,
    /// The records of a span of time.
    RecentRecords,
    /// All versions of the rows of a table.
    Versions,
}

/// The values that a plugin understands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reads {
    /// It does not say.
    #[default]
    Unknown,
    /// Only JSON, so records with a schema must be decoded first.
    Json,
    /// All, and it passes them on as they are.
    Bytes,
}

/// The end of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ends {
    /// It may end.
    #[default]
    Unknown,
    /// It ends by itself.
    Certainly,
    /// `run --until-end` refuses it with this reason and remedy.
    Never(String),
}

impl Ends {
    /// Returns the end of a source that is endless only for this reason.
    #[must_use]
    pub fn unless(is_endless: bool, reason: &str) -> Self {
        if is_endless { Self::Never(reason.to_owned()) } else { Self::Certainly }
    }
}

impl Description {
    /// Returns true if it has [`Groups::Tables`].
    #[must_use]
    pub fn joins_tables(&self) -> bool {
        matches!(self.groups, Some(Groups::Tables { .. }))
    }

    /// Returns true if an output's key may not follow from its record's key.
    #[must_use]
    pub fn changes_keys(&self) -> bool {
        matches!(self.keys, Keys::Changed | Keys::Hashed)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
