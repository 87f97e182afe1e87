//! Tells which records are equal: by their key, their value, or fields of it. `builtin:dedupe`, `builtin:throttle` and
//! `builtin:sample` compare records so, and `builtin:rekey` brings the equal ones into one partition.

mod canonical;
mod key_part;
mod types;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;

pub use canonical::canonical;
pub use key_part::{ignores_quotes, key_of_value, key_part};
use millstream_sdk::ConfigSchema;
use millstream_sdk::state::Upcoming;
use millstream_sdk::{Error, Expected, JsonFields, Record, Result, check_json_nesting};
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};
pub use types::Types;

/// A longer identity is replaced by its hash, so that it is a short key.
const BYTES_MAX: usize = 200;
/// Most values that are kept until their turn, and the most bytes of each.
const FORESEEN_MAX: usize = 256;
const FORESEEN_BYTES_MAX: usize = 4096;

/// One field or several. `$key` is the record's key, and `$value` its whole value.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(
    untagged,
    expecting = "`by` is neither a field nor a list of fields: write it like id, [shop, id] or $key"
)]
pub enum By {
    One(String),
    Several(Vec<String>),
}

impl By {
    pub fn paths(self) -> Vec<String> {
        match self {
            Self::One(path) => vec![path],
            Self::Several(paths) => paths,
        }
    }
}

/// Decides what happens to a record in which a part of `by` is missing or null.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub enum Missing {
    /// The stage's `on_error` decides.
    #[default]
    Reject,
    /// The record passes.
    Keep,
    /// The part counts as null, which is a value like any other.
    Group,
}

/// Makes bytes that are the same for equal records.
pub struct Identity {
    fields: JsonFields,
    parts: Vec<(String, Part)>,
    missing: Missing,
    /// With `$value`: the next records.
    foreseen: RefCell<VecDeque<Foreseen>>,
}

struct Foreseen {
    key: Option<Vec<u8>>,
    value: Vec<u8>,
    identity: Vec<u8>,
}

enum Part {
    Key,
    Value,
    Field(usize, Expected),
}

impl Identity {
    pub fn new(paths: Vec<String>, missing: Missing) -> Result<Self> {
        let mut fields = JsonFields::default();
        let mut parts = Vec::new();
        for path in paths {
            let part = match path.as_str() {
                "$key" => Part::Key,
                "$value" => Part::Value,
                field => {
                    let number = fields.add(field).map_err(|error| Error::stop(format!("`by`: {error}")))?;
                    Part::Field(number, Expected::field(field))
                }
            };
            parts.push((path, part));
        }
        Ok(Self { fields, parts, missing, foreseen: RefCell::default() })
    }

    /// Returns the identity of a record, or `None` if it lacks a part and is to be kept.
    pub fn of(&self, record: &Record<'_>) -> Result<Option<Vec<u8>>> {
        let mut identity = Vec::new();
        Ok(self.append(record, &mut identity)?.then_some(identity))
    }

    /// Appends the identity of a record. Returns false if it has none.
    pub fn append(&self, record: &Record<'_>, identity: &mut Vec<u8>) -> Result<bool> {
        while let Some(foreseen) = self.foreseen.borrow_mut().pop_front() {
            if record.value() == Some(&foreseen.value) && record.key() == foreseen.key.as_deref() {
                identity.extend(foreseen.identity);
                return Ok(true);
            }
        }
        self.write(record.key(), record.value(), identity, Expected::note)
    }

    /// Does the same for a record whose turn has not come, and reports nothing about it. Returns false, too, if that would
    /// double much work.
    pub fn foresee(&self, record: Upcoming<'_>, identity: &mut Vec<u8>) -> bool {
        let start = identity.len();
        let mut write = || self.write(record.key, record.value, identity, |_, _| {}).unwrap_or(false);
        if !self.parts.iter().any(|(_, part)| matches!(part, Part::Value)) {
            return write();
        }
        let mut foreseen = self.foreseen.borrow_mut();
        let has_fields = self.parts.iter().any(|(_, part)| matches!(part, Part::Field(..)));
        let is_kept = |value: &&[u8]| {
            !has_fields
                && record.key.unwrap_or_default().len() + value.len() <= FORESEEN_BYTES_MAX
                && foreseen.len() < FORESEEN_MAX
        };
        let Some(value) = record.value.filter(is_kept).filter(|_| write()) else { return false };
        foreseen.push_back(Foreseen {
            key: record.key.map(Vec::from),
            value: value.to_vec(),
            identity: identity[start..].to_vec(),
        });
        true
    }

    fn write(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        identity: &mut Vec<u8>,
        note: fn(&Expected, bool),
    ) -> Result<bool> {
        let (mut one, several);
        let found: &[Option<&str>] = if let [(_, Part::Field(..))] = self.parts[..] {
            one = [None];
            self.fields.find_into(value, &mut one)?;
            &one
        } else {
            several = self.fields.find(value)?;
            &several
        };
        let start = identity.len();
        for (path, part) in &self.parts {
            let bytes = match part {
                Part::Key => key.map(Cow::from),
                Part::Value => value.map(whole_value),
                Part::Field(number, expected) => {
                    note(expected, found[*number].is_some());
                    let json = found[*number].filter(|json| *json != "null").map(canonical).transpose()?;
                    json.map(|json| match json {
                        Cow::Borrowed(json) => key_part(json).as_bytes().into(),
                        Cow::Owned(json) => key_part(&json).as_bytes().to_vec().into(),
                    })
                }
            };
            match (bytes, self.missing) {
                (Some(bytes), _) if self.parts.len() == 1 => identity.extend(&*bytes),
                (Some(bytes), _) => {
                    identity.extend(format!("{}:", bytes.len()).bytes().chain(bytes.iter().copied()))
                }
                (None, Missing::Group) => identity.extend(b"\0null"),
                (None, Missing::Keep) => return Ok(false),
                (None, Missing::Reject) => return Err(lacks(path, part)),
            }
        }
        if identity.len() - start > BYTES_MAX {
            let whole = identity.split_off(start);
            identity.extend(format!("#{}", hex(&sha256([&whole[..]]))).bytes());
        }
        Ok(true)
    }
}

fn lacks(path: &str, part: &Part) -> Error {
    let what = match part {
        Part::Key => "its key is null".to_owned(),
        Part::Value => "its value is null".to_owned(),
        Part::Field(..) => format!("the field {path} is missing or null"),
    };
    Error::reject(format!(
        "{what}: name other fields in `by`, or write `missing: keep` to pass such records on, or `missing: group` to \
         take null as a value"
    ))
}

/// Returns JSON in its one spelling, and anything else as it is.
fn whole_value(value: &[u8]) -> Cow<'_, [u8]> {
    let value = value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(value);
    let json = check_json_nesting(value).ok().and_then(|()| match value {
        // `canonical` checks an object itself.
        [b'{', ..] => str::from_utf8(value).ok(),
        _ => serde_json::from_slice(value).ok().map(RawValue::get),
    });
    let text = json.and_then(|json| canonical(json).ok());
    text.map_or(value.into(), |text| text.into_owned().into_bytes().into())
}

/// Returns the SHA-256 hash of these bytes, one after the other.
pub fn sha256<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 32] {
    let mut hash = Sha256::new();
    parts.into_iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}

/// Returns the first eight bytes of a hash as a number.
pub fn first_bits(hash: &[u8; 32]) -> u64 {
    hash[..8].iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
}

/// Returns two hexadecimal digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}
