//! Reads the escapes of a JSON string.

use crate::search::{CONTROL, first};

/// Appends the text of a string. `rest` begins after its first quote, and is moved behind the last one, or to a mistake.
/// The error names the thing that is missing there. Half of a surrogate pair becomes `half`, or else is a mistake.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub fn unescape(rest: &mut &str, half: Option<char>, out: &mut String) -> Result<(), &'static str> {
    loop {
        let plain;
        (plain, *rest) = rest.split_at(first::<2, CONTROL>(rest.as_bytes(), *b"\"\\").unwrap_or(rest.len()));
        out.push_str(plain);
        if take(rest, "\"") {
            return Ok(());
        } else if take(rest, "\\u") {
            out.push(character(rest)?.or(half).ok_or("both halves of a surrogate pair")?);
        } else if take(rest, "\\") {
            let place = br#""\/bfnrt"#.iter().position(|byte| rest.as_bytes().first() == Some(byte));
            out.push(b"\"\\/\x08\x0c\n\r\t"[place.ok_or("an escape")?].into());
            *rest = &rest[1..];
        } else {
            return Err("the closing quote of a string");
        }
    }
}

#[inline(always)]
fn take(rest: &mut &str, text: &str) -> bool {
    rest.strip_prefix(text).map(|after| *rest = after).is_some()
}

/// Reads the digits after `\u`, and the next escape if the two are a surrogate pair.
fn character(rest: &mut &str) -> Result<Option<char>, &'static str> {
    let unit = code_unit(rest).ok_or("four hex digits")?;
    *rest = &rest[4..];
    if let 0xd800..0xdc00 = unit
        && let Some(low @ 0xdc00..0xe000) = rest.strip_prefix("\\u").and_then(code_unit)
    {
        *rest = &rest[6..];
        return Ok(char::from_u32(0x1_0000 + ((unit - 0xd800) << 10) + (low - 0xdc00)));
    }
    Ok(char::from_u32(unit))
}

fn code_unit(text: &str) -> Option<u32> {
    let digits = text.as_bytes().first_chunk::<4>()?;
    digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_units_are_read_as_utf_16() {
        let edges = [0x41, 0xd7ff, 0xd800, 0xdbff, 0xdc00, 0xdfff, 0xe000, 0xffff];
        for choice in 0..512 {
            let units = [choice / 64, choice / 8 % 8, choice % 8].map(|at| edges[at]);
            let json = units.map(|unit| format!("\\u{unit:04x}")).concat() + "\"";
            let read = |half| {
                let mut text = String::new();
                unescape(&mut json.as_str(), half, &mut text).ok().map(|()| text)
            };
            assert_eq!(read(None), String::from_utf16(&units).ok());
            assert_eq!(read(Some(char::REPLACEMENT_CHARACTER)), Some(String::from_utf16_lossy(&units)));
        }
    }
}
