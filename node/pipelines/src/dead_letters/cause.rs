//! The cause of a letter: its stage, its plugin, and its reason without the details of the record.

use sha2::{Digest as _, Sha256};

use super::letter::Letter;

/// The part of a reason that is shown, and the part of its pattern that identifies a cause.
const REASON_BYTES_MAX: usize = 300;
const PATTERN_BYTES_MAX: usize = 120;
const ID_BYTES: usize = 5;
const DETAIL: char = '…';

impl Letter {
    /// Returns the beginning of the reason.
    pub fn short_reason(&self) -> &str {
        let reason = self.error.as_ref().map_or("not a dead letter", |error| &error.reason);
        &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
    }

    pub fn reason_pattern(&self) -> String {
        pattern(self.short_reason())
    }

    /// Returns the id of the cause. Groups store it, so it must not change between releases.
    pub fn cause_id(&self) -> String {
        let (stage, plugin) =
            self.error.as_ref().map_or(("", None), |error| (&error.stage[..], error.plugin.as_deref()));
        let cause = [stage, plugin.unwrap_or_default(), &self.reason_pattern()].join("\n");
        hex::encode(&Sha256::digest(cause.as_bytes())[..ID_BYTES])
    }

    /// Returns the id of the letters with the same origin, or of those among them with one cause. The origin is all that
    /// decides whether a replay leaves a letter waiting. Groups store this id, too.
    pub fn origin_id(&self, cause: Option<&str>) -> String {
        let origin = self.error.as_ref().map(|error| {
            format!(
                "{}\n{}\n{}\n{}{}",
                error.stage,
                error.topic,
                error.offset < 0,
                error.repartitioned.is_some(),
                if error.is_in_state { "\nin state" } else { "" }
            )
        });
        let text = format!("\0{}\n{}", origin.unwrap_or_default(), cause.unwrap_or_default());
        hex::encode(&Sha256::digest(text.as_bytes())[..ID_BYTES])
    }

    pub fn is_cause_id(text: &str) -> bool {
        text.len() == 2 * ID_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    }
}

/// Replaces numbers, and values that are quoted as jq does it: `string ("abc") can't be added`.
fn pattern(mut reason: &str) -> String {
    let mut pattern = String::new();
    while let Some(first) = reason.chars().next().filter(|_| pattern.len() < PATTERN_BYTES_MAX) {
        let begins_word = !pattern.ends_with(|last: char| last.is_alphabetic() || last == '_')
            && !pattern.ends_with("UTF-");
        let detail_bytes = if pattern.ends_with('(') && matches!(first, '"' | '{' | '[') {
            reason.find(") ").or(reason.rfind(')')).unwrap_or(reason.len())
        } else if first.is_ascii_digit() && begins_word {
            let number = reason.split(|next: char| !next.is_ascii_digit() && next != '.').next();
            number.unwrap_or_default().trim_end_matches('.').len()
        } else {
            0
        };
        pattern.push(if detail_bytes > 0 { DETAIL } else { first });
        reason = &reason[detail_bytes.max(first.len_utf8())..];
    }
    if !reason.is_empty() {
        pattern.push(DETAIL);
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::super::examples::letter;
    use super::*;

    #[test]
    fn the_details_of_a_record_are_not_part_of_its_cause() {
        assert_eq!(pattern("not JSON at line 1 column 17."), "not JSON at line … column ….");
        assert_eq!(
            pattern("string (\"é (x\") and number (1.5) can't be added"),
            "string (…) and number (…) can't be added"
        );
        assert_eq!(pattern("field \"ip4\" is not UTF-8"), "field \"ip4\" is not UTF-8");
        assert_eq!(pattern("cut ({\"a\":"), "cut (…");
        assert_eq!(letter("column 3").cause_id(), letter("column 4711").cause_id());
        assert_ne!(letter("no field \"a\"").cause_id(), letter("no field \"b\"").cause_id());
        assert!(Letter::is_cause_id(&letter("why").cause_id()));
    }
}
