//! Pairs the columns of two composite keys by their names.

use millstream_sdk::check_json_nesting;
pub use millstream_value::key::is_pairing_unclear;
use millstream_value::key::{likeness, places_by_name};
use record_identity::ignores_quotes;
use serde_json::value::RawValue;

/// In a join with a foreign key, the names of a referenced key's values, as a JSON array. It is empty if they are unknown,
/// and in the rows that refer to that key.
pub const COLUMNS_HEADER: &str = "__by.columns";
/// The same names in the order in which a query selects them. Its keys have them in the order of its input.
pub const SELECTED_HEADER: &str = "__by.selected";
/// In [`FOUND_HEADER`](millstream_sdk::description::FOUND_HEADER): the key is made of a text.
pub const AS_TEXT: &[u8] = b"text";
/// A stage has made the key of a field, but no field of the row has it.
pub const IN_DOUBT: &[u8] = b"doubt";
/// The same in the first edition, for a key like `"x"`. The text x finds it if no row has that key.
pub const MAY_BE_JSON: &[u8] = b"quotes";
/// In [`READING_HEADER`](millstream_sdk::description::READING_HEADER): a producer has written the key, and means the value in
/// it.
pub const AS_JSON: &[u8] = b"json";

/// Returns the JSON of each value of a key that is an array.
pub fn values_of(key: &[u8]) -> Option<Vec<&str>> {
    if !key.starts_with(b"[") || check_json_nesting(key).is_err() {
        return None;
    }
    let values: Vec<&RawValue> = serde_json::from_slice(key).ok()?;
    Some(values.into_iter().map(RawValue::get).collect())
}

/// Pairs columns by name if all wanted ones have a namesake, and otherwise by position.
pub fn places_of_namesakes(wanted: &[String], names: &[String]) -> Vec<usize> {
    let places: Option<Vec<usize>> = places_by_name(wanted, names).into_iter().collect();
    places.unwrap_or_else(|| (0..wanted.len()).collect())
}

/// Returns the places for fields that a pipeline's file lists. In the first edition, the order of the list is its
/// meaning: `[to, from]` finds the way back in a table with the key `[from, to]`.
pub fn places_of_listed(listed: &[String], names: &[String]) -> Vec<usize> {
    if ignores_quotes() { places_of_namesakes(listed, names) } else { (0..listed.len()).collect() }
}

/// Does the same for the key of a query. The list has the `selected` order, unless its names fit that of the key better. In the
/// first edition, it has the key's order in case of doubt.
pub fn places_of_selected(listed: &[String], names: &[String], selected: &[String]) -> Vec<usize> {
    let fit =
        |order: &[String]| listed.iter().zip(order).filter(|(one, other)| likeness(one, other) > 0).count();
    let is_selected = fit(selected) + usize::from(ignores_quotes()) > fit(names);
    if !is_selected || selected.len() != listed.len() {
        return places_of_listed(listed, names);
    }
    let in_key = places_of_namesakes(selected, names);
    places_of_listed(listed, selected).into_iter().map(|at| in_key[at]).collect()
}
