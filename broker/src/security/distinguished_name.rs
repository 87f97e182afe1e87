//! Writes the subject of a certificate as text (RFC 2253), exactly as Java does. Mapping rules and access control
//! entries of Kafka contain this text.

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const TELETEX_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// The attributes that have a name in RFC 2253. Java writes the others by number.
const NAMES: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x19], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x01], "UID"),
];

/// Converts a name in DER to text, with its last part first. Returns `None` if the name is malformed.
pub(super) fn of_sequence(mut name: &[u8]) -> Option<String> {
    to_text(element(&mut name, SEQUENCE)?)
}

fn to_text(mut name: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    while !name.is_empty() {
        let mut attributes = element(&mut name, SET)?;
        let mut part = String::new();
        while !attributes.is_empty() {
            let mut attribute = element(&mut attributes, SEQUENCE)?;
            let identifier = element(&mut attribute, OBJECT_IDENTIFIER)?;
            let whole_value = attribute;
            let (tag, value) = any_element(&mut attribute)?;
            if !part.is_empty() {
                part.push('+');
            }
            match (NAMES.iter().find(|(known, _)| *known == identifier), text(tag, value)) {
                (Some((_, name)), Some(value)) => {
                    part.push_str(name);
                    part.push('=');
                    escape(&value, &mut part);
                }
                _ => {
                    part.push_str(&dotted(identifier)?);
                    part.push_str("=#");
                    part.push_str(&hex::encode(whole_value));
                }
            }
        }
        parts.push(part);
    }
    parts.reverse();
    Some(parts.join(","))
}

/// Takes the next element, which must have this tag.
fn element<'a>(rest: &mut &'a [u8], expected: u8) -> Option<&'a [u8]> {
    any_element(rest).filter(|(tag, _)| *tag == expected).map(|(_, content)| content)
}

fn any_element<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[tag, first], mut after) = rest.split_first_chunk::<2>()?;
    let length = match first {
        0..=0x7f => usize::from(first),
        // The length takes 1 or 2 bytes. No name needs more.
        0x81 | 0x82 => {
            let (bytes, behind) = after.split_at_checked(usize::from(first & 0x7f))?;
            after = behind;
            bytes.iter().fold(0, |length, &byte| length << 8 | usize::from(byte))
        }
        _ => return None,
    };
    let (content, behind) = after.split_at_checked(length)?;
    *rest = behind;
    Some((tag, content))
}

fn text(tag: u8, value: &[u8]) -> Option<String> {
    match tag {
        UTF8_STRING | PRINTABLE_STRING | IA5_STRING => String::from_utf8(value.to_vec()).ok(),
        // In practice, Latin-1.
        TELETEX_STRING => Some(value.iter().map(|&byte| char::from(byte)).collect()),
        BMP_STRING => {
            let (pairs, rest) = value.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().map(|pair| u16::from_be_bytes(*pair)).collect();
            rest.is_empty().then(|| String::from_utf16(&units).ok())?
        }
        _ => None,
    }
}

/// Escapes a value as Java does, because access control entries contain what Java writes. Java escapes more than RFC
/// 2253 demands.
fn escape(value: &str, to: &mut String) {
    let is_space = |character: char| matches!(character, ' ' | '\r');
    let begin = value.len() - value.trim_start_matches(is_space).len();
    let end = value.trim_end_matches(is_space).len();
    for (index, character) in value.char_indices() {
        let is_special = matches!(character, ',' | '=' | '+' | '"' | '\\' | '<' | '>' | '#' | ';');
        if is_special || !(begin..end).contains(&index) {
            to.push('\\');
        }
        match character {
            '\0' => to.push_str("\\00"),
            other => to.push(other),
        }
    }
}

/// Returns an object identifier in its usual form, such as `2.5.4.3`, or `None` if it is malformed.
fn dotted(identifier: &[u8]) -> Option<String> {
    let (mut numbers, mut number) = (Vec::new(), 0u64);
    for &byte in identifier {
        number = number.checked_mul(128)?.checked_add(u64::from(byte & 0x7f))?;
        if byte & 0x80 == 0 {
            match numbers.is_empty() {
                // The first two numbers share a byte.
                true => numbers.extend([(number / 40).min(2), number - (number / 40).min(2) * 40]),
                false => numbers.push(number),
            }
            number = 0;
        }
    }
    let ends_whole = identifier.last().is_some_and(|byte| byte & 0x80 == 0);
    let texts: Vec<String> = numbers.iter().map(u64::to_string).collect();
    ends_whole.then(|| texts.join("."))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn der(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, u8::try_from(content.len()).unwrap()], content].concat()
    }

    fn attribute(identifier: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        der(SEQUENCE, &[der(OBJECT_IDENTIFIER, identifier), der(tag, value)].concat())
    }

    #[test]
    fn a_name_is_written_as_java_writes_it() {
        let check = |parts: &[Vec<u8>], expected: &str| {
            let name: Vec<u8> = parts.iter().flat_map(|part| der(SET, part)).collect();
            assert_eq!(to_text(&name).as_deref(), Some(expected));
        };
        let common = |value: &str| attribute(&[0x55, 4, 3], UTF8_STRING, value.as_bytes());
        let organisation = attribute(&[0x55, 4, 10], PRINTABLE_STRING, b"Millstream");
        check(&[organisation.clone(), common("alice")], "CN=alice,O=Millstream");
        check(&[[organisation, common("alice")].concat()], "O=Millstream+CN=alice");
        check(&[common(" Al, \"ice\" ")], "CN=\\ Al\\, \\\"ice\\\"\\ ");
        check(&[common("#1")], "CN=\\#1");
        check(&[common("  a=b#c  d  ")], "CN=\\ \\ a\\=b\\#c  d\\ \\ ");
        check(&[common("   ")], "CN=\\ \\ \\ ");
        check(&[common("a\0b")], "CN=a\\00b");
        // An e-mail address has no name in RFC 2253.
        let email = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x01];
        check(&[attribute(&email, IA5_STRING, b"a@b")], "1.2.840.113549.1.9.1=#1603614062");
        check(&[], "");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            to_text(&bytes);
            to_text(&der(SET, &bytes));
            to_text(&der(SET, &der(SEQUENCE, &bytes)));
        }
    }
}
