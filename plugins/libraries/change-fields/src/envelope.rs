//! Recognises Debezium's envelope, with or without Kafka Connect's `{schema, payload}` around it.

use millstream_sdk::{Error, JsonFields, Result};

const NAMES: [&str; 6] = ["op", "source", "before", "after", "schema", "payload"];

/// A change of a row.
#[derive(Clone, Copy)]
pub struct Envelope<'j> {
    /// `c`, `r`, `u`, `d` or `t`.
    pub op: u8,
    pub before: Option<&'j str>,
    pub after: Option<&'j str>,
}

/// Reads envelopes.
pub struct Envelopes(JsonFields);

impl Envelopes {
    pub fn new() -> Result<Self> {
        let mut fields = JsonFields::default();
        NAMES.iter().try_for_each(|name| fields.add(name).map(drop)).map_err(Error::stop)?;
        Ok(Self(fields))
    }

    /// Returns true if the first field of a value is one of an envelope. This costs much less than reading it.
    pub fn begins_like_one(value: &[u8]) -> bool {
        let first = value.strip_prefix(b"{").unwrap_or_default().trim_ascii_start();
        matches!(
            first,
            [b'"', b'o', b'p', b'"', ..]
                | [b'"', b'b', b'e', b'f', b'o', b'r', b'e', b'"', ..]
                | [b'"', b'a', b'f', b't', b'e', b'r', b'"', ..]
                | [b'"', b's', b'c', b'h', b'e', b'm', b'a', b'"', ..]
        )
    }

    /// Returns true for the envelope of a delete. Most other values are not parsed.
    pub fn is_delete(&self, value: &[u8]) -> bool {
        let first = value.strip_prefix(b"{").unwrap_or_default().trim_ascii_start();
        let others = ["\"source\"", "\"payload\"", "\"transaction\"", "\"ts_"];
        (Self::begins_like_one(value) || others.iter().any(|name| first.starts_with(name.as_bytes())))
            && str::from_utf8(value).is_ok_and(|json| {
                json.contains(r#""d""#)
                    || [r#""payload":null"#, r#""payload": null"#].iter().any(|null| json.contains(null))
            })
            && self.read(value).is_some_and(|envelope| envelope.op == b'd')
    }

    /// Returns `None` for a value that is no envelope. A wrapped null is a delete.
    pub fn read<'j>(&self, value: &'j [u8]) -> Option<Envelope<'j>> {
        let [op, source, before, after, ..] = match self.find(value)? {
            [.., Some(schema), Some("null")] if schema.starts_with(['{', 'n']) => {
                return Some(Envelope { op: b'd', before: None, after: None });
            }
            [None, .., Some(_), Some(payload)] => self.find(payload.as_bytes())?,
            found => found,
        };
        let &[b'"', op @ (b'c' | b'r' | b'u' | b'd' | b't'), b'"'] = op?.as_bytes() else { return None };
        let is_envelope =
            before.and(after).is_some() || (source.is_some() && (op == b't' || before.or(after).is_some()));
        let row = |json: Option<&'j str>| json.filter(|json| *json != "null");
        is_envelope.then(|| Envelope { op, before: row(before), after: row(after) })
    }

    fn find<'j>(&self, json: &'j [u8]) -> Option<[Option<&'j str>; NAMES.len()]> {
        let mut found = [None; NAMES.len()];
        self.0.find_into(Some(json), &mut found).ok().map(|()| found)
    }
}
