//! Turns the properties of an MQTT 5 message into the headers of a record, and back.

use std::collections::BTreeMap;

use crate::config::{check_text, check_topic};
use crate::packet::{Reader, sized, write_length};

pub(crate) const RETAINED: &str = "mqtt.retained";

const USER_PROPERTY: u8 = 0x26;
const SUBSCRIPTION_ID: u8 = 0x0b;
/// Goes before the name of a user property that could pass for a header of this plugin or of the node.
const USER_PREFIX: &str = "mqtt.user.";
const RESERVED_PREFIXES: [&str; 2] = ["mqtt.", "millstream."];

/// The properties that a message has at most once, each with its id and its header.
const STANDARD: [(u8, &str, Form); 5] = [
    (0x01, "mqtt.payload_format", Form::Utf8Flag),
    (0x02, "mqtt.message_expiry", Form::Seconds),
    (0x03, "mqtt.content_type", Form::Text),
    (0x08, "mqtt.response_topic", Form::Topic),
    (0x09, "mqtt.correlation_data", Form::Bytes),
];

pub(crate) type Headers = Vec<(String, Vec<u8>)>;

#[derive(Clone, Copy)]
enum Form {
    Utf8Flag,
    Seconds,
    Text,
    Topic,
    Bytes,
}

/// The properties of a PUBLISH.
pub(crate) struct Properties<'h> {
    /// With their length in front.
    pub(crate) bytes: Vec<u8>,
    /// The names of the headers that no user property can hold.
    pub(crate) skipped: Vec<&'h str>,
}

/// Reads the properties of a PUBLISH. Returns `None` if they are malformed.
pub(crate) fn read(mut reader: Reader<'_>) -> Option<Headers> {
    let mut headers = Vec::new();
    while let Some(id) = reader.byte() {
        match id {
            USER_PROPERTY => {
                let name = String::from_utf8_lossy(reader.sized()?);
                let is_reserved = RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
                let prefix = if is_reserved { USER_PREFIX } else { "" };
                headers.push((format!("{prefix}{name}"), reader.sized()?.to_vec()));
            }
            SUBSCRIPTION_ID => _ = reader.length()?,
            _ => {
                let (_, name, form) = STANDARD.iter().find(|(known, ..)| *known == id)?;
                headers.push(((*name).to_owned(), form.read(&mut reader)?));
            }
        }
    }
    Some(headers)
}

/// Returns the properties for a record, or the reason to reject it.
pub(crate) fn write<'h>(
    headers: impl Iterator<Item = (&'h str, Option<&'h [u8]>)>,
    payload: &[u8],
) -> Result<Properties<'h>, String> {
    let mut standard = BTreeMap::new();
    let mut list = Vec::new();
    let mut skipped = Vec::new();
    for (name, value) in headers.filter(|(name, _)| *name != RETAINED) {
        let Some(value) = value else {
            skipped.push(name);
            continue;
        };
        if let Some((id, _, form)) = STANDARD.iter().find(|(_, known, _)| *known == name) {
            let bytes = form.write(value, payload).map_err(|reason| format!("the header {name} {reason}"))?;
            standard.insert(*id, bytes);
            continue;
        }
        match [name.strip_prefix(USER_PREFIX).unwrap_or(name).as_bytes(), value].map(text) {
            [Ok(name), Ok(value)] => list.extend([USER_PROPERTY].into_iter().chain(name).chain(value)),
            _ => skipped.push(name),
        }
    }
    list.extend(standard.into_iter().flat_map(|(id, bytes)| [id].into_iter().chain(bytes)));
    let mut bytes = Vec::new();
    write_length(&mut bytes, list.len());
    bytes.extend(list);
    Ok(Properties { bytes, skipped })
}

impl Form {
    fn read(self, reader: &mut Reader<'_>) -> Option<Vec<u8>> {
        Some(match self {
            Self::Utf8Flag => reader.byte()?.to_string().into_bytes(),
            Self::Seconds => reader.long()?.to_string().into_bytes(),
            Self::Text | Self::Topic | Self::Bytes => reader.sized()?.to_vec(),
        })
    }

    fn write(self, value: &[u8], payload: &[u8]) -> Result<Vec<u8>, &'static str> {
        match self {
            Self::Utf8Flag => match value {
                b"0" => Ok(vec![0]),
                b"1" => utf8(payload).map(|_| vec![1]).or(Err("is 1, but the value is not UTF-8")),
                _ => Err("is neither 0 nor 1"),
            },
            Self::Seconds => {
                let seconds: u32 = utf8(value)?.parse().or(Err("is not a number of seconds"))?;
                Ok(seconds.to_be_bytes().to_vec())
            }
            Self::Text => text(value),
            Self::Topic => check_topic(utf8(value)?).map(|()| sized(value)),
            Self::Bytes if value.len() > usize::from(u16::MAX) => Err("has more than 65,535 bytes"),
            Self::Bytes => Ok(sized(value)),
        }
    }
}

fn text(bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
    if !bytes.is_empty() {
        check_text(utf8(bytes)?)?;
    }
    Ok(sized(bytes))
}

fn utf8(bytes: &[u8]) -> Result<&str, &'static str> {
    str::from_utf8(bytes).or(Err("is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_sent_that_makes_a_broker_disconnect() {
        let long = vec![b'x'; 65_536];
        for value in [None, Some(&b"\xff"[..]), Some(b"a\0"), Some(&long)] {
            let properties = write([("name", value)].into_iter(), b"").unwrap();
            assert_eq!((properties.bytes, properties.skipped), (vec![0], vec!["name"]));
        }
        for ((_, name, _), value) in STANDARD.into_iter().zip([&b"1"[..], b"-1", b"\n", b"a/#", &long]) {
            assert!(write([(name, Some(value))].into_iter(), b"\xff").is_err(), "{name}");
        }
        let twice = [b"a", b"b"].map(|value| ("mqtt.content_type", Some(&value[..])));
        assert_eq!(write(twice.into_iter(), b"").unwrap().bytes, [4, 3, 0, 1, b'b']);
    }
}
