//! Checks the names in a pipeline file.

use super::super::problem::{Place, Problems};
use super::{GROUP_BYTES_MAX, NAME_BYTES_MAX, TOPIC_NAME_BYTES_MAX};

/// Names of pipelines, stages and plugins are used in group names, metrics, thread names and URLs.
pub(super) fn check_name(name: &str, what: &str, place: Place, problems: &mut Problems) {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_name_byte) {
        let remedy = format!("use 1 to {NAME_BYTES_MAX} of a-z, A-Z, 0-9, \".\", \"_\" and \"-\"");
        problems.error(place, format!("{name:?} is not a valid name for a {what}"), Some(remedy));
    }
}

pub(super) fn check_topic_name(name: &str, place: Place, problems: &mut Problems) {
    let valid = (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_name_byte)
        && name != "."
        && name != "..";
    if !valid {
        let remedy = format!("use 1 to {TOPIC_NAME_BYTES_MAX} of a-z, A-Z, 0-9, \".\", \"_\" and \"-\"");
        problems.error(place, format!("{name:?} is not a valid name for a topic"), Some(remedy));
    }
}

/// Kafka accepts any non-empty group name. Control characters are refused because names are displayed on one line.
pub(super) fn check_group(group: &str, what: &str, place: Place, problems: &mut Problems) {
    if group.is_empty() || group.len() > GROUP_BYTES_MAX || group.contains(char::is_control) {
        let message = format!("{group:?} is not a valid \"group\" of {what}");
        let remedy = format!("use 1 to {GROUP_BYTES_MAX} bytes without control characters");
        problems.error(place, message, Some(remedy));
    }
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}
