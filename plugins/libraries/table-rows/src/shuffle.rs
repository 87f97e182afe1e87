//! Reads the changes of a table, and writes them to a repartition topic.

use change_fields::envelope::Envelope;
pub use change_fields::envelope::Envelopes;
use millstream_sdk::description::{CHANGE_HEADER, GONE_HEADER, Origin, ROW_HEADER, TABLE_HEADER};
use millstream_sdk::prelude::*;
use millstream_sdk::{RecordBuilder, table_in_envelope};

/// The host puts this header back as the key, behind a repartition topic.
pub const KEY_HEADER: &str = "__by.key";
/// The host gives it to a TRUNCATE that has left its partition, so that its offset no longer tells which rows came before it.
const MOVED_HEADER: &str = "millstream.moved";

/// Marks a tombstone that a new version of its row follows. A plugin that can replace a row of another group skips it.
pub const REPLACED_HEADER: &str = "millstream.replaced";

/// The host gives it to the records of a topic that has got more partitions: see [`Phase`].
const PHASE_HEADER: &str = "__by.phase";
/// An origin has the phase in the bits of its partition from this one on.
const PHASE_SHIFT: u32 = 20;

/// A part of a topic's history. It is 0 until partitions are added. The host passes on all records of one phase before those
/// of the next, and the versions of a key that moves within a phase in their order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Phase(pub u16);

impl Phase {
    pub fn of(record: &Record<'_>) -> Self {
        let number = || str::from_utf8(record.header(PHASE_HEADER)?.value?).ok()?.parse().ok();
        Self(number().filter(|number| *number < 1 << (31 - PHASE_SHIFT)).unwrap_or(0))
    }

    pub(crate) fn of_origin(origin: &Origin) -> Self {
        Self(u16::try_from(origin.partition >> PHASE_SHIFT).unwrap_or(0))
    }

    /// True if each key stays in one partition during this phase.
    pub fn is_settled(self) -> bool {
        self.0 & 1 == 0
    }
}

pub(crate) fn partition_of(origin: &Origin) -> i32 {
    origin.partition & ((1 << PHASE_SHIFT) - 1)
}

/// True for a tombstone with [`REPLACED_HEADER`].
pub fn is_replaced(record: &Record<'_>) -> bool {
    record.value().is_none() && record.header(REPLACED_HEADER).is_some()
}

/// The meaning of a table's record.
pub struct Change<'r> {
    pub envelope: Option<Envelope<'r>>,
    /// The letter in [`CHANGE_HEADER`].
    pub mark: Option<u8>,
    pub is_truncate: bool,
    /// True if its row exists afterwards.
    pub exists: bool,
}

impl<'r> Change<'r> {
    pub fn of(record: &Record<'r>, envelopes: &Envelopes) -> Self {
        let value = record.value().filter(|value| value.trim_ascii() != b"null");
        let envelope = value.and_then(|value| envelopes.read(value));
        let mark = record.header(CHANGE_HEADER).and_then(|header| header.value?.first().copied());
        let op = mark.or(envelope.map(|envelope| envelope.op));
        let is_truncate = op == Some(b't') && record.key().is_none();
        let exists =
            value.is_some() && !is_truncate && op != Some(b'd') && record.header(GONE_HEADER).is_none();
        Self { envelope, mark, is_truncate, exists }
    }

    /// True for a captured change that is no new row.
    pub fn replaces_rows(&self) -> bool {
        self.mark.map_or(self.envelope.is_some_and(|change| !matches!(change.op, b'c' | b'r')), |mark| {
            mark != b'c'
        })
    }
}

/// Begins the output for a row, or without `row` for a TRUNCATE. Unless it gets a key, it goes to all partitions.
pub fn output<'o, 'r>(
    record: &Record<'r>,
    row: Option<&[u8]>,
    exists: bool,
    output: RecordBuilder<'o, 'r>,
) -> RecordBuilder<'o, 'r> {
    let (partition, offset) = place(record, row.is_none());
    let place = format!("{partition} {offset}");
    let mut output = output.null_key().remove_header(ROW_HEADER).header(ROW_HEADER, place);
    if record.header(PHASE_HEADER).is_some() {
        output = output.remove_header(PHASE_HEADER);
    }
    if let Some(table) = unnamed_table(record) {
        output = output.header(TABLE_HEADER, table);
    }
    let output = if exists { output } else { output.null_value() };
    match row {
        Some(row) => output.header(KEY_HEADER, row.to_vec()),
        None => output.null_header(KEY_HEADER),
    }
}

/// Returns the origin of a record in its table's own topic.
pub fn origin(record: &Record<'_>, change: &Change<'_>) -> Origin {
    let (partition, offset) = place(record, change.is_truncate);
    let table = change.envelope.and_then(|_| unnamed_table(record));
    Origin::new(partition, offset, record.timestamp(), |name| match &table {
        Some(table) if name == TABLE_HEADER => Some(table.as_bytes()),
        _ => record.header(name)?.value,
    })
}

fn place(record: &Record<'_>, is_truncate: bool) -> (i32, i64) {
    match record.header(MOVED_HEADER) {
        Some(_) if is_truncate => (-1, record.timestamp()),
        _ => (
            record.partition().cast_signed() | (i32::from(Phase::of(record).0) << PHASE_SHIFT),
            record.offset(),
        ),
    }
}

/// Returns the table of an envelope, unless a header names it.
fn unnamed_table(record: &Record<'_>) -> Option<String> {
    let is_named = record.header(CHANGE_HEADER).or_else(|| record.header(TABLE_HEADER)).is_some();
    record.value().filter(|_| !is_named).and_then(table_in_envelope)
}
