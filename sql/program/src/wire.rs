//! The values of a shuffle's records. docs/internals/format.md has their layout.

use millstream_sql_value::{Type, Value, read_bytes, read_int, write_bytes, write_int};

/// No text begins with this byte.
const FORMAT: u8 = 0xF5;
/// The rows are those of a join's second input.
pub const RIGHT: u8 = 1;
/// A part of the key is null.
pub const NULL_KEY: u8 = 2;
/// The totals are those of one row, and the message has its description.
pub const DESCRIBED: u8 = 4;

#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    pub id: u32,
    pub flags: u8,
    /// The origin of a table's row, the totals of a group, or the time at which a version is deleted.
    pub extra: &'a [u8],
    /// The text for the dead letter of a late row. It is empty without [`DESCRIBED`].
    pub description: &'a [u8],
    rows: &'a [u8],
}

impl<'a> Message<'a> {
    /// Replaces `out` by a message without rows.
    pub fn begin(out: &mut Vec<u8>, id: u32, flags: u8, extra: &[u8]) {
        let [first, second, third, fourth] = id.to_le_bytes();
        out.clear();
        out.extend_from_slice(&[FORMAT, first, second, third, fourth, flags]);
        write_bytes(out, extra);
    }

    pub fn add_row(out: &mut Vec<u8>, row: &[u8], weight: i64) {
        write_int(out, weight);
        write_bytes(out, row);
    }

    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (&[FORMAT, id @ .., flags], mut rows) = bytes.split_first_chunk::<6>()? else { return None };
        let extra = read_bytes(&mut rows)?;
        let description = if flags & DESCRIBED == 0 { &[][..] } else { read_bytes(&mut rows)? };
        Some(Self { id: u32::from_le_bytes(id), flags, extra, description, rows })
    }

    /// Returns each row with its weight.
    pub fn rows(mut self) -> impl Iterator<Item = (&'a [u8], i64)> {
        std::iter::from_fn(move || {
            let weight = read_int(&mut self.rows)?;
            Some((read_bytes(&mut self.rows)?, weight))
        })
    }
}

/// Appends the values of a row.
pub fn read_row(mut bytes: &[u8], row: &mut Vec<Value>) -> Option<()> {
    while !bytes.is_empty() {
        row.push(Value::read(&mut bytes)?);
    }
    Some(())
}

/// Returns the rows of a message as JSON, for people.
pub fn shown(value: &[u8]) -> Option<String> {
    let mut rows = Vec::new();
    for (bytes, weight) in Message::read(value)?.rows() {
        let mut row = Vec::new();
        read_row(bytes, &mut row)?;
        let mut json = Vec::new();
        for value in row {
            value.write_json(Type::Unknown, &mut json);
            json.push(b',');
        }
        json.pop();
        rows.push(format!(r#"{{"weight":{weight},"row":[{}]}}"#, String::from_utf8_lossy(&json)));
    }
    Some(format!("[{}]", rows.join(",")))
}
