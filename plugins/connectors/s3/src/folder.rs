//! Spells a value in the name of a folder so that query engines read the same value.
//!
//! They decode `NAME=VALUE` as a part of a URL, and refuse all files if one value is then not UTF-8. They skip names that
//! begin with `_`, and some take `NAME=null` for NULL.

use percent_encoding::percent_encode_byte;

/// Hive's spelling of NULL, which DuckDB, Arrow, Spark and Trino know.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// Appends a part of a record to a folder. `None` is a part that is missing or null.
pub(crate) fn push_value(folder: &mut String, value: Option<&[u8]>) {
    let is_named = folder.ends_with('=');
    match value {
        None if is_named => folder.push_str(NULL),
        Some([]) if is_named => {}
        Some(value @ [first, rest @ ..]) if *first == b'_' || value.eq_ignore_ascii_case(b"null") => {
            // The letter before the rest keeps a dot or a dash behind the first byte as it is.
            let rest = escaped(&[b"x", rest].concat());
            folder.extend([percent_encode_byte(*first), &rest[1..]]);
        }
        Some(value @ [b'-', b'0'..=b'9', ..]) => {
            folder.push('-');
            folder.push_str(&escaped(&value[1..]));
        }
        _ => folder.push_str(&escaped(value.unwrap_or_default())),
    }
}

/// Escapes a value such that the decoded result is UTF-8.
fn escaped(value: &[u8]) -> String {
    let text = match str::from_utf8(value) {
        Ok(_) => path_template::escaped(value),
        Err(_) => path_template::escaped(format!("0x{}", hex::encode(value)).as_bytes()),
    };
    let Some((mut start, hash)) = text.split_once('~') else { return text };
    // The value was cut, perhaps inside of an escape, or between the escapes of one character.
    while let Some(at) = start.rfind('%').filter(|at| start.len() - at <= "%XX".len()) {
        start = &start[..at];
    }
    format!("{start}~{hash}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(start: &str, value: Option<&[u8]>) -> String {
        let mut folder = start.to_owned();
        push_value(&mut folder, value);
        folder
    }

    #[test]
    fn null_has_hives_spelling_only_behind_a_name() {
        assert_eq!(folder("k=", None), "k=__HIVE_DEFAULT_PARTITION__");
        assert_eq!(folder("k=", Some(NULL.as_bytes())), "k=%5F_HIVE_DEFAULT_PARTITION__");
        assert_eq!(folder("k/", None), "k/null");
    }

    #[test]
    fn a_binary_or_long_value_decodes_to_utf_8() {
        assert_eq!(folder("k=", Some(b"\0a\xff")), "k=0x0061ff");
        for letters in 1..=12 {
            let start = "a".repeat(letters);
            let name = folder("", Some(format!("{start}{}", "\u{1f600}".repeat(50)).as_bytes()));
            assert_eq!(name.split_once('~').map(|(start, hash)| (start, hash.len())), Some((&*start, 16)));
        }
    }
}
