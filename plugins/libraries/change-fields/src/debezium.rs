//! The marks that Debezium leaves in a row, with or without its envelope.

/// The start of the names of the headers that Debezium adds to each record, also to flattened rows and tombstones.
pub const DEBEZIUM_HEADERS: &str = "__debezium.";
const UNAVAILABLE: &str = "__debezium_unavailable_value";

/// Returns true for the placeholder of a large value that has not changed.
#[inline]
pub fn is_unavailable(json: &str) -> bool {
    // Debezium has further ones for bytes, for arrays of UUIDs and of integers, and for hstore.
    json.len() >= UNAVAILABLE.len()
        && matches!(json.as_bytes(), [b'[', ..] | [b'"', b'_' | b'X' | b'{', ..] | [b'"', b'b', b'6', ..])
        && matches!(
            json.trim_matches(['[', ']', '"']),
            UNAVAILABLE
                | "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="
                | "b68a35a7-17ad-35b3-af2a-ae46edb4545a"
                | "95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,97,108,117,101"
                | r#"{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}"#
        )
}
