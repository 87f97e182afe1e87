//! The packets of MQTT 5 and 3.1.1 that a client with QoS 1 needs.

use crate::headers::{self, Headers};

/// The largest packet that is read.
pub(crate) const PACKET_BYTES_MAX: usize = 8 << 20;

pub(crate) const CONNECT: u8 = 0x10;
pub(crate) const PUBLISH_QOS_1: u8 = 0x32;
pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const SUBSCRIBE: u8 = 0x82;
pub(crate) const UNSUBSCRIBE: u8 = 0xa2;
pub(crate) const PINGREQ: u8 = 0xc0;

/// Reason codes from this one on are failures.
pub(crate) const FAILURE: u8 = 0x80;

/// The properties of a CONNACK that bind the client.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) in_flight: Option<u16>,
    pub(crate) packet_bytes: Option<u32>,
    pub(crate) keep_alive_seconds: Option<u16>,
}

/// A packet from the broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Packet {
    ConnAck {
        has_session: bool,
        code: u8,
        limits: Limits,
    },
    /// A message with QoS 0 has no id.
    Publish {
        id: Option<u16>,
        topic: String,
        payload: Vec<u8>,
        headers: Headers,
        is_retained: bool,
    },
    PubAck {
        id: u16,
        code: u8,
    },
    SubAck {
        codes: Vec<u8>,
    },
    Disconnect {
        code: u8,
    },
    /// An answer to a ping, or to an UNSUBSCRIBE.
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    Malformed,
    TooLarge(usize),
}

/// Appends a packet whose body is `parts`.
pub(crate) fn write(out: &mut Vec<u8>, first_byte: u8, parts: &[&[u8]]) {
    out.push(first_byte);
    write_length(out, parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(crate) fn write_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

/// Returns bytes with their length in front. The caller has checked that they are at most 65,535.
pub(crate) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// Reads the packet at the start of `bytes`, and returns it with its size. Returns `None` if more bytes are needed.
pub(crate) fn read(bytes: &[u8], is_legacy: bool) -> Result<Option<(Packet, usize)>, Unreadable> {
    let mut reader = Reader(bytes);
    let Some((first_byte, length)) = reader.byte().zip(reader.length()) else {
        return if bytes.len() < 5 { Ok(None) } else { Err(Unreadable::Malformed) };
    };
    if length > PACKET_BYTES_MAX {
        return Err(Unreadable::TooLarge(length));
    }
    let Some(body) = reader.take(length) else { return Ok(None) };
    let packet = Reader(body).packet(first_byte, is_legacy).ok_or(Unreadable::Malformed)?;
    Ok(Some((packet, bytes.len() - reader.0.len())))
}

pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn short(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    pub(crate) fn long(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    pub(crate) fn sized(&mut self) -> Option<&'a [u8]> {
        self.short().and_then(|length| self.take(length.into()))
    }

    pub(crate) fn length(&mut self) -> Option<usize> {
        let mut length = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(length);
            }
        }
        None
    }

    fn properties(&mut self, is_legacy: bool) -> Option<Self> {
        let length = if is_legacy { 0 } else { self.length()? };
        self.take(length).map(Self)
    }

    fn limits(mut self) -> Option<Limits> {
        let mut limits = Limits::default();
        while let Some(property) = self.byte() {
            match property {
                0x13 => limits.keep_alive_seconds = Some(self.short()?),
                0x21 => limits.in_flight = Some(self.short()?),
                0x27 => limits.packet_bytes = Some(self.long()?),
                0x24 | 0x25 | 0x28..=0x2a => _ = self.byte()?,
                0x22 => _ = self.short()?,
                0x11 => _ = self.take(4)?,
                0x12 | 0x15 | 0x16 | 0x1a | 0x1c | 0x1f => _ = self.sized()?,
                0x26 => _ = (self.sized()?, self.sized()?),
                _ => return None,
            }
        }
        Some(limits)
    }

    fn packet(mut self, first_byte: u8, is_legacy: bool) -> Option<Packet> {
        Some(match first_byte {
            0x20 => {
                let (has_session, code) = (self.byte()? & 1 == 1, self.byte()?);
                // A broker of 3.1.1 refuses MQTT 5 in its own form, without properties.
                let limits = self.properties(is_legacy || code != 0)?.limits()?;
                Packet::ConnAck { has_session, code, limits }
            }
            // QoS 2 was not asked for.
            0x30..=0x33 | 0x38..=0x3b => {
                let topic = String::from_utf8(self.sized()?.to_vec()).ok()?;
                let id = if first_byte & 2 == 0 { None } else { Some(self.short()?) };
                let headers = headers::read(self.properties(is_legacy)?)?;
                Packet::Publish {
                    id,
                    topic,
                    headers,
                    payload: self.0.to_vec(),
                    is_retained: first_byte & 1 == 1,
                }
            }
            PUBACK => Packet::PubAck { id: self.short()?, code: self.byte().unwrap_or(0) },
            0x90 => {
                self.short()?;
                self.properties(is_legacy)?;
                Packet::SubAck { codes: self.0.to_vec() }
            }
            0xb0 | 0xd0 => Packet::Other,
            0xe0 => Packet::Disconnect { code: self.byte().unwrap_or(0) },
            _ => return None,
        })
    }
}

/// Explains a reason code of MQTT 5, or a code of a CONNACK of 3.1.1.
pub(crate) fn reason(code: u8) -> String {
    let text = match code {
        1 | 0x84 => "it does not speak this version of MQTT: `legacy: true` chooses 3.1.1",
        2 | 0x85 => "it does not accept the client id",
        3 | 0x88 | 0x89 => "it is unavailable or busy",
        4 | 0x86 => "the user or the password is wrong",
        5 | 0x87 => "not authorized: check the user, the password and their permissions",
        0x8b => "it is shutting down",
        0x8e => "another client has the same client id",
        0x8f | 0x90 => "it does not accept the topic",
        0x95 => "the message is too large",
        0x97 => "a quota is exceeded",
        0x99 => "it does not accept the payload",
        0x9a => "it does not retain messages",
        0x9b => "it does not offer QoS 1",
        _ => return format!("reason code {code:#04x}"),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_only_when_all_of_it_is_there() {
        for size in [0, 120, 121, 20_000] {
            let (mut bytes, payload) = (Vec::new(), vec![7; size]);
            write(&mut bytes, PUBLISH_QOS_1, &[&sized(b"a/b"), &[1, 2], &[2, 1, 1], &payload]);
            for end in 0..bytes.len() {
                assert_eq!(read(&bytes[..end], false), Ok(None));
            }
            let headers = vec![("mqtt.payload_format".to_owned(), b"1".to_vec())];
            let message =
                Packet::Publish { id: Some(258), headers, topic: "a/b".into(), payload, is_retained: false };
            assert_eq!(read(&bytes, false), Ok(Some((message, bytes.len()))));
        }
    }

    #[test]
    fn a_declared_size_is_refused_before_its_bytes_come() {
        assert_eq!(read(&[0x30, 0xff, 0xff, 0xff, 0x7f], false), Err(Unreadable::TooLarge(268_435_455)));
        assert_eq!(read(b"\x30\xff\xff\xff\xff", false), Err(Unreadable::Malformed));
    }

    #[test]
    fn no_changed_byte_makes_a_packet_longer_than_its_input() {
        let connack = [0x20, 11, 1, 0, 8, 0x21, 0, 20, 0x27, 0, 0, 1, 0];
        let limits = Limits { in_flight: Some(20), packet_bytes: Some(256), keep_alive_seconds: None };
        assert_eq!(
            read(&connack, false),
            Ok(Some((Packet::ConnAck { has_session: true, code: 0, limits }, 13)))
        );
        for (place, byte) in (0..connack.len()).flat_map(|place| (0..=255).map(move |byte| (place, byte))) {
            let mut bytes = connack;
            bytes[place] = byte;
            assert!(!matches!(read(&bytes, false), Ok(Some((_, 14..)))));
        }
    }
}
