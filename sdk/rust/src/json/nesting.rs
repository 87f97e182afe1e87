//! The limit of arrays and objects inside each other.

pub use millstream_value::nesting::JSON_LEVELS_MAX;

use crate::Result;

/// Rejects JSON that is nested more than [`JSON_LEVELS_MAX`] levels deep. It reads no further than that level, and
/// leaves other mistakes to the parser. [`JsonObject`](crate::JsonObject), [`JsonFields`](crate::JsonFields) and
/// [`Record::json`](crate::Record::json) call it.
pub fn check_json_nesting(json: &[u8]) -> Result<()> {
    Ok(millstream_value::nesting::check(json)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{JsonFields, JsonObject};

    fn nested(levels: usize) -> String {
        format!(r#"{{"id":1,"a":{}{}}}"#, "[".repeat(levels - 1), "]".repeat(levels - 1))
    }

    /// Symptom: `mask` ran into its time limit. Cause: it parsed the rest of the value again at each level.
    #[test]
    fn all_readers_have_the_same_limit() {
        let mut fields = JsonFields::default();
        fields.add("id").unwrap();
        let read = |json: &str| [JsonObject::parse(json).err(), fields.find(Some(json.as_bytes())).err()];
        assert_eq!(read(&nested(JSON_LEVELS_MAX)), [None, None]);
        for error in [JSON_LEVELS_MAX + 1, 400_000].into_iter().flat_map(|levels| read(&nested(levels))) {
            assert!(error.unwrap().reason().starts_with("the JSON is nested more than 128 levels deep"));
        }
    }

    #[test]
    fn brackets_in_strings_and_side_by_side_are_no_levels() {
        let open = "[{".repeat(300);
        for text in
            [format!(r#"["\"{open}\\"]"#), format!("[{}1]", "{},".repeat(300)), format!("text {open}")]
        {
            assert_eq!(check_json_nesting(text.as_bytes()), Ok(()), "{text}");
        }
    }
}
