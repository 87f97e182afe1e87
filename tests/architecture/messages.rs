//! Checks the numbers of the messages between brokers.

use std::collections::BTreeMap;

use crate::workspace::SOURCES;

/// Symptom: brokers take one message for another. Cause: two types have the same number. The compiler refuses a number
/// that is in the table twice. This test refuses two types with one number, and numbers that are not in the table.
#[test]
fn each_message_between_brokers_has_a_number_of_its_own() {
    let mut owners = BTreeMap::new();
    for file in SOURCES.iter().filter(|file| file.is_in(&["broker/src"]) && !file.is_test()) {
        for number in file.code().flat_map(message_numbers) {
            let is_in_table = number.starts_with("Kind::") || number.starts_with("PeerApiKey::");
            assert!(is_in_table, "{}: {number} is not from codec/numbers.rs", file.path);
            if let Some(other) = owners.insert(number.clone(), &file.path) {
                panic!("{other} and {} both have {number}", file.path);
            }
        }
    }
    assert!(owners.len() > 40, "the numbers are written in another way: only {} found", owners.len());
}

/// Returns the numbers that a line gives to types: `const KIND: u8 = Kind::Join as u8;`, or `Join -> Joined;` in
/// `calls!`.
fn message_numbers(line: &str) -> Vec<String> {
    let line = line.trim().trim_end_matches(';');
    let is_name = |text: &str| text.chars().all(char::is_alphanumeric);
    if let Some((request, response)) = line.split_once(" -> ").filter(|(a, b)| is_name(a) && is_name(b)) {
        return vec![
            format!("Kind::{request} as u8"),
            format!("Kind::{response} as u8"),
            format!("PeerApiKey::{request} as i16"),
        ];
    }
    let constants = ["const KIND: u8 = ", "const API_KEY: i16 = "];
    let number = constants.iter().find_map(|constant| line.strip_prefix(constant));
    // The definition of `calls!` has no numbers.
    number.filter(|number| !number.contains('$')).map(str::to_owned).into_iter().collect()
}
