//! Finds the stored fields that a type drops, and tells a removal from a rename.

use std::collections::BTreeMap;

use serde_json::Value;

/// Compares a stored value with the same value as its type writes it. Returns the fields that the type drops, or an
/// error if one of them may have been renamed.
///
/// Only the numbers of names are compared, because an alias or a set can move a field to another place.
pub(super) fn fields(stored: &[u8], written: &[u8], ignored: &[&[u8]]) -> Result<Vec<String>, String> {
    let mut gains = BTreeMap::new();
    for (json, sign) in [(stored, -1), (written, 1)] {
        count(serde_json::from_slice(json).unwrap_or_default(), sign, ignored, &mut gains);
    }
    let (unread, read): (Vec<_>, Vec<_>) =
        gains.into_iter().partition(|(name, _)| ignored.contains(&name.as_bytes()));
    let dropped = Vec::from_iter(unread.into_iter().filter(|(_, gain)| *gain < 0).map(|(name, _)| name));
    // An alias loses one name, and gains another.
    let has_gained = read.iter().map(|(_, gain)| gain).sum::<isize>() > 0;
    match (dropped.first(), read.iter().find(|(_, gain)| *gain > 0)) {
        (Some(old), Some((new, _))) if has_gained => Err(format!(
            "it has the field {old:?}, which the type lacks, and lacks the type's field {new:?}: if that is a \
             rename, add `#[serde(alias = {old:?})]`; or convert the values in a new format, or deploy or roll \
             back with --rebuild"
        )),
        _ => Ok(dropped),
    }
}

fn count(value: Value, sign: isize, ignored: &[&[u8]], gains: &mut BTreeMap<String, isize>) {
    match value {
        Value::Array(items) => items.into_iter().for_each(|item| count(item, sign, ignored, gains)),
        Value::Object(fields) => {
            for (name, value) in fields {
                if !ignored.contains(&name.as_bytes()) {
                    count(value, sign, ignored, gains);
                } else if value.is_null() {
                    continue;
                }
                *gains.entry(name).or_default() += sign;
            }
        }
        _ => {}
    }
}
