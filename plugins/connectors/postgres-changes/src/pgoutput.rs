//! The messages of the replication protocol, and those of `pgoutput` in version 1 inside them.

use postgres_client::{Failure, Reader, Result};

use crate::position::Lsn;
use crate::table::Attribute;

/// The start of the year 2000, from which PostgreSQL counts.
const EPOCH_MS: i64 = 946_684_800_000;

/// The value of a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Null,
    /// A large value that an UPDATE has not changed.
    Unchanged,
    Text(&'a [u8]),
}

/// The row before a change.
#[derive(Debug, PartialEq)]
pub(crate) struct Old<'a> {
    pub(crate) values: Vec<Value<'a>>,
    /// False if only the key's columns have values.
    pub(crate) is_whole: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Relation {
    pub(crate) oid: u32,
    /// With REPLICA IDENTITY FULL, all columns are marked as the key.
    pub(crate) is_full: bool,
    pub(crate) columns: Vec<Attribute>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Event<'a> {
    /// The server has sent all transactions that were committed before `lsn`.
    Keepalive {
        lsn: Lsn,
        wants_reply: bool,
    },
    Begin {
        commit: Lsn,
        time_ms: i64,
        id: u32,
    },
    Commit {
        end: Lsn,
    },
    Relation(Relation),
    /// An INSERT has no old row, and a DELETE no new one.
    Row {
        table: u32,
        is_insert: bool,
        old: Option<Old<'a>>,
        new: Option<Vec<Value<'a>>>,
    },
    Truncate(Vec<u32>),
    /// The name of a type or of an origin.
    Other,
}

/// Reads the body of a CopyData. Returns the server's time when it sent the message, and the event.
pub(crate) fn parse(bytes: &[u8]) -> Result<(i64, Event<'_>)> {
    let mut reader = Reader(bytes);
    match reader.u8()? {
        b'k' => {
            let (lsn, now_ms) = (Lsn(reader.u64()?), time_ms(&mut reader)?);
            Ok((now_ms, Event::Keepalive { lsn, wants_reply: reader.u8()? != 0 }))
        }
        b'w' => {
            // The places of rows are of no use: they go backwards between overlapping transactions.
            reader.u64()?;
            reader.u64()?;
            Ok((time_ms(&mut reader)?, event(&mut reader)?))
        }
        _ => Err(Failure::malformed()),
    }
}

/// Returns the message that lets the server forget the changes before `lsn`.
pub(crate) fn confirmation(lsn: Lsn, now_ms: i64, wants_reply: bool) -> Vec<u8> {
    let (lsn, time) = (lsn.0.to_be_bytes(), (now_ms - EPOCH_MS).saturating_mul(1000).to_be_bytes());
    [&b"r"[..], &lsn, &lsn, &lsn, &time, &[wants_reply.into()]].concat()
}

/// Reads the body of a query's DataRow.
pub(crate) fn row(bytes: &[u8]) -> Result<Vec<Value<'_>>> {
    values(&mut Reader(bytes), |reader| Ok(reader.value()?.map_or(Value::Null, Value::Text)))
}

fn event<'a>(reader: &mut Reader<'a>) -> Result<Event<'a>> {
    Ok(match reader.u8()? {
        b'B' => Event::Begin { commit: Lsn(reader.u64()?), time_ms: time_ms(reader)?, id: reader.u32()? },
        b'C' => {
            reader.u8()?;
            reader.u64()?;
            Event::Commit { end: Lsn(reader.u64()?) }
        }
        b'R' => Event::Relation(relation(reader)?),
        kind @ (b'I' | b'U' | b'D') => {
            let (table, mut old, mut new) = (reader.u32()?, None, None);
            while !reader.0.is_empty() {
                match reader.u8()? {
                    b'N' => new = Some(tuple(reader)?),
                    tag => old = Some(Old { is_whole: tag == b'O', values: tuple(reader)? }),
                }
            }
            Event::Row { table, is_insert: kind == b'I', old, new }
        }
        b'T' => {
            let count = reader.u32()?;
            reader.u8()?;
            Event::Truncate((0..count).map(|_| reader.u32()).collect::<Result<_>>()?)
        }
        b'Y' | b'O' => Event::Other,
        _ => return Err(Failure::malformed()),
    })
}

fn relation(reader: &mut Reader<'_>) -> Result<Relation> {
    let oid = reader.u32()?;
    reader.text()?;
    reader.text()?;
    let is_full = reader.u8()? == b'f';
    let mut columns = Vec::new();
    for _ in 0..reader.u16()? {
        let is_key = reader.u8()? & 1 != 0;
        columns.push(Attribute { is_key, name: reader.text()?.to_owned(), type_oid: reader.u32()? });
        reader.u32()?;
    }
    Ok(Relation { oid, is_full, columns })
}

fn tuple<'a>(reader: &mut Reader<'a>) -> Result<Vec<Value<'a>>> {
    values(reader, |reader| match reader.u8()? {
        b'n' => Ok(Value::Null),
        b'u' => Ok(Value::Unchanged),
        b't' => reader.value()?.map(Value::Text).ok_or_else(Failure::malformed),
        _ => Err(Failure::malformed()),
    })
}

#[inline]
fn values<'a>(
    reader: &mut Reader<'a>,
    value: impl Fn(&mut Reader<'a>) -> Result<Value<'a>>,
) -> Result<Vec<Value<'a>>> {
    let count = usize::from(reader.u16()?);
    let mut values = Vec::with_capacity(count.min(reader.0.len()));
    for _ in 0..count {
        values.push(value(reader)?);
    }
    Ok(values)
}

fn time_ms(reader: &mut Reader<'_>) -> Result<i64> {
    Ok(reader.u64()?.cast_signed() / 1000 + EPOCH_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_is_read_and_a_cut_one_is_no_panic() {
        let update = b"U\0\0\0\x09K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u";
        let message = [&b"w"[..], &[0; 24], update].concat();
        let old = Old { values: vec![Value::Text(b"1"), Value::Null], is_whole: false };
        let new = vec![Value::Text(b"2"), Value::Unchanged];
        let expected = Event::Row { table: 9, is_insert: false, old: Some(old), new: Some(new) };
        assert_eq!(parse(&message).unwrap(), (EPOCH_MS, expected));
        for length in 0..message.len() {
            assert!(!matches!(parse(&message[..length]), Ok((_, Event::Row { new: Some(_), .. }))));
        }
        assert!(parse(&[&b"w"[..], &[0; 24], b"T\xff\xff\xff\xff\0"].concat()).is_err());
    }
}
