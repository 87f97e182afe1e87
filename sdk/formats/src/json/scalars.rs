//! Strings, numbers and bytes in the JSON form of records.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::ser::{CompactFormatter, Formatter};

use super::append::{append, append_front};
use super::document::Json;
use crate::error::{Result, ValueError, shortened};
use millstream_value::Number;

/// Returns the error for a value of another kind. It shows no string, which may be personal data.
#[cold]
pub(crate) fn expected(wanted: &str, found: Json<'_>) -> ValueError {
    let found = match found {
        Json::Null => "null".into(),
        Json::Bool(flag) => flag.to_string().into(),
        Json::Number(text) => shortened(text),
        Json::String(_) => "a string".into(),
        Json::Array(_) => "an array".into(),
        Json::Object(_) => "an object".into(),
    };
    ValueError::new(format!("expected {wanted}, found {found}"))
}

/// Returns how many bytes at the front need no escape in a string.
#[inline]
fn plain_bytes(bytes: &[u8]) -> usize {
    let words = bytes.as_chunks::<8>().0.iter().take_while(|&&word| escapes(u64::from_le_bytes(word)) == 0);
    let start = 8 * words.count();
    start + bytes[start..].iter().take_while(|&&byte| byte >= b' ' && byte != b'"' && byte != b'\\').count()
}

const ONES: u64 = u64::MAX / 255;

/// Returns 0 if none of eight bytes needs an escape.
#[inline]
fn escapes(word: u64) -> u64 {
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    (below(word, b' ') | equal(b'"') | equal(b'\\')) & (ONES * 0x80)
}

/// Returns a word in which a byte has bit 7 set if one of the bytes needs an escape, and bit 0 if one is not ASCII.
#[inline(always)]
fn special_bytes(bytes: &[u8]) -> u64 {
    let special = |word: u64| escapes(word) | ((word >> 7) & ONES);
    let of_word = |word: &[u8; 8]| special(u64::from_le_bytes(*word));
    // The first and the last block may overlap the others.
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let middle = bytes[8..bytes.len().max(9) - 1].as_chunks().0.iter();
        return middle.fold(of_word(first) | of_word(last), |found, word| found | of_word(word));
    }
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        return special(u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last)));
    }
    let (Some(&first), Some(&last)) = (bytes.first(), bytes.last()) else { return 0 };
    of_word(&[first, bytes[bytes.len() / 2], last, b' ', b' ', b' ', b' ', b' '])
}

/// Writes bytes as a string, if they are UTF-8.
pub(crate) fn write_utf8(bytes: &[u8], out: &mut Vec<u8>) -> Result {
    let special = special_bytes(bytes);
    if special != 0 {
        let text = std::str::from_utf8(bytes).map_err(|_| ValueError::new("the string is not UTF-8"))?;
        if special & !ONES != 0 {
            write_string(text, out);
            return Ok(());
        }
    }
    out.push(b'"');
    append(bytes, out);
    out.push(b'"');
    Ok(())
}

pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    let mut rest = text.as_bytes();
    out.push(b'"');
    loop {
        let (plain, after) = rest.split_at(plain_bytes(rest));
        append(plain, out);
        let Some((&byte, after)) = after.split_first() else { break };
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => {
                let low = b"0123456789abcdef"[usize::from(byte & 15)];
                out.extend_from_slice(&[b'\\', b'u', b'0', b'0', b'0' + (byte >> 4), low]);
            }
        }
        rest = after;
    }
    out.push(b'"');
}

pub(crate) fn write_integer(number: impl itoa::Integer, out: &mut Vec<u8>) {
    append(itoa::Buffer::new().format(number).as_bytes(), out);
}

/// Reads a whole number, also as `"12"`, `12.0` or `1e3`. `name` is the type with its article, such as "an int".
pub(crate) fn read_integer<T: TryFrom<i128>>(json: Json<'_>, name: &str) -> Result<T> {
    let (Json::Number(text) | Json::String(text)) = json else { return Err(expected(name, json)) };
    let number = match text.parse::<i64>() {
        Ok(number) => Some(number.into()),
        Err(_) => {
            let number = Number::parse(text).ok_or_else(|| expected(name, json))?;
            if number.significant().exponent < 0 {
                return Err(expected(name, Json::Number(text)));
            }
            number.times_ten_to(0)
        }
    };
    let fitting = number.and_then(|number| T::try_from(number).ok());
    fitting.ok_or_else(|| ValueError::new(format!("{} is out of the range of {name}", shortened(text))))
}

/// Writes the shortest digits that read back as the number, always with a point or an exponent. NaN and the infinities
/// are strings.
pub(crate) fn write_f64(number: f64, out: &mut Vec<u8>) {
    // Prices and measurements have few digits. No other number of at most 15 digits reads as the same double.
    let millionths = (number.abs() * 1e6 + 0.5) as i64;
    match number {
        _ if (1000..1_000_000_000_000_000).contains(&millionths)
            && millionths as f64 / 1e6 == number.abs() =>
        {
            write_millionths(number < 0.0, millionths as u64, out);
        }
        _ if number.is_finite() => CompactFormatter.write_f64(out, number).expect("a vector takes any bytes"),
        f64::INFINITY => out.extend_from_slice(br#""Infinity""#),
        f64::NEG_INFINITY => out.extend_from_slice(br#""-Infinity""#),
        _ => out.extend_from_slice(br#""NaN""#),
    }
}

fn write_millionths(is_negative: bool, millionths: u64, out: &mut Vec<u8>) {
    if is_negative {
        out.push(b'-');
    }
    write_integer((millionths / 1_000_000) as u32, out);
    // The digits after the point are the last six of eight bytes.
    let digits = eight_digits((millionths % 1_000_000) as u32) >> 8;
    let length = (8 - digits.leading_zeros() as usize / 8).max(2);
    append_front(&((digits | (ONES * u64::from(b'0'))) & !0xff | u64::from(b'.')).to_le_bytes(), length, out);
}

/// Returns the eight digits of a number below 10^8 as bytes from 0 to 9, the first one in the lowest byte.
#[inline(always)]
fn eight_digits(number: u32) -> u64 {
    let quads = u64::from(number / 10_000) | u64::from(number % 10_000) << 32;
    let hundreds = ((quads * 10_486) >> 20) & 0x7f_0000_007f;
    let pairs = hundreds | (quads - 100 * hundreds) << 16;
    let tens = ((pairs * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | (pairs - 10 * tens) << 8
}

pub(crate) fn write_f32(number: f32, out: &mut Vec<u8>) {
    match number.is_finite() {
        true => CompactFormatter.write_f32(out, number).expect("a vector takes any bytes"),
        false => write_f64(number.into(), out),
    }
}

/// Reads the nearest double. It refuses a number that is out of range, and an integer that would lose digits.
pub(crate) fn read_f64(json: Json<'_>) -> Result<f64> {
    read_float(json, "a double", write_f64)
}

/// Reads the nearest float, as [`read_f64`] does.
pub(crate) fn read_f32(json: Json<'_>) -> Result<f32> {
    read_float(json, "a float", write_f32)
}

fn read_float<F>(json: Json<'_>, name: &str, write: fn(F, &mut Vec<u8>)) -> Result<F>
where
    F: Copy + FromStr + Into<f64>,
{
    let (Json::Number(text) | Json::String(text)) = json else { return Err(expected(name, json)) };
    let float: F = text.parse().map_err(|_| expected(name, json))?;
    let double: f64 = float.into();
    let is_integer = || !text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E'));
    if double.is_finite() && double != 0.0 && (double.abs() < f64::from(1 << 24) || !is_integer()) {
        return Ok(float);
    }
    // The other texts that Rust reads are NaN and the infinities.
    let Some(number) = Number::parse(text) else { return Ok(float) };
    if double.is_infinite() || (double == 0.0 && !number.is_zero()) {
        return Err(ValueError::new(format!("{} is out of the range of {name}", shortened(text))));
    }
    let is_written_as = |other: &str| Number::parse(other) == Some(number);
    let is_shortest_form = || {
        let mut shortest = Vec::new();
        write(float, &mut shortest);
        std::str::from_utf8(&shortest).is_ok_and(is_written_as)
    };
    if double == 0.0 || is_shortest_form() || is_written_as(&format!("{double:.0}")) {
        return Ok(float);
    }
    Err(ValueError::new(format!("{} has more digits than {name} keeps", shortened(text))))
}

/// Writes bytes as a string.
pub(crate) fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD.encode_slice(bytes, &mut out[start..]).expect("three bytes are four characters");
    out.push(b'"');
}

/// Reads base64 in either alphabet, with or without padding.
pub(crate) fn read_base64(text: &str) -> Result<Vec<u8>> {
    let text = text.trim_end_matches('=');
    let bytes = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
    bytes.map_err(|_| ValueError::new("expected bytes in base64, found another string"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_is_escaped_in_every_place() {
        for (character, place) in ('\0'..='\u{100}').flat_map(|c| (0..17).map(move |place| (c, place))) {
            let text = format!("{}{character}{}", "a".repeat(place), "b".repeat(16 - place));
            let mut out = Vec::new();
            write_string(&text, &mut out);
            assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
        }
    }

    #[test]
    fn a_special_byte_is_found_in_every_place_of_every_length() {
        for (length, place) in (1..42).flat_map(|length| (0..length).map(move |place| (length, place))) {
            for byte in [0, 0x1f, b' ', b'"', b'\\', 0x7f, 0x80, 0xff] {
                let (mut bytes, mut out) = (vec![b'a'; length], Vec::new());
                bytes[place] = byte;
                let written =
                    write_utf8(&bytes, &mut out).ok().map(|()| serde_json::from_slice(&out).unwrap());
                assert_eq!(written, String::from_utf8(bytes).ok());
            }
        }
    }

    #[test]
    fn doubles_have_their_shortest_digits() {
        let wholes = (0..2000).chain((0..54).flat_map(|bits| [(1_i64 << bits) - 1, 3_i64.pow(bits / 2 + 7)]));
        for (whole, power) in wholes.flat_map(|whole| (0..9).map(move |power| (whole, power))) {
            let number = whole as f64 / 10_f64.powi(power);
            for number in [number, -number, number.next_up()] {
                let mut out = Vec::new();
                write_f64(number, &mut out);
                assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(&number).unwrap());
            }
        }
    }

    #[test]
    fn integers_are_never_rounded() {
        let read = |text| read_integer::<u64>(Json::Number(text), "a uint64").map_err(|e| e.to_string());
        assert_eq!(read("18446744073709551615"), Ok(u64::MAX));
        assert_eq!([read("12.00"), read("1.2e1"), read("1200e-2")], [Ok(12), Ok(12), Ok(12)]);
        assert_eq!(read("0.0e99999999999999999999"), Ok(0));
        assert_eq!(read("1.5").unwrap_err(), "expected a uint64, found 1.5");
        for text in ["-1", "18446744073709551616", "1e99999999999999999999"] {
            assert_eq!(read(text).unwrap_err(), format!("{text} is out of the range of a uint64"));
        }
    }

    #[test]
    fn floats_take_the_nearest_value_but_keep_the_digits_of_integers() {
        let read = |text| read_f32(Json::Number(text)).ok();
        assert_eq!(read("0.1"), Some(0.1));
        assert_eq!(read("4294967296"), Some(4_294_967_296.0));
        assert_eq!(read("100000000000000000000"), Some(1e20));
        assert_eq!(read("-Infinity"), Some(f32::NEG_INFINITY));
        assert_eq!([read("16777217"), read("1e39"), read("1e-50")], [None; 3]);
        assert!(read_f64(Json::Number("9007199254740993")).is_err());
    }
}
