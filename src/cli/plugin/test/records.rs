//! The records of a plugin's case, which come from one partition and are compared as the plugin returns them.

use std::path::Path;

use millstream_runtime::printable::printable;
use millstream_runtime::trial::TrialRecord;

use crate::cli::cases::compare::{describe, pair};
use crate::cli::cases::records::{Actual, Record};
use crate::cli::cases::times::Time;
use crate::cli::cases::values::{SHOWN_BYTES_MAX, text};

/// Returns the records of an `input`, whose files are in `dir`. Their time is 0 by default.
pub(super) fn inputs(written: &[Record], dir: &Path) -> Result<Vec<TrialRecord>, String> {
    let mut records = Vec::new();
    for record in written {
        record.check_as_input()?;
        if record.topic.is_some() || record.partition.is_some() {
            return Err(
                "the inputs of a plugin have one `topic` and `partition`: set them on the case".to_owned()
            );
        }
        records.extend(in_milliseconds(record).to_inputs(dir, 0)?);
    }
    Ok(records)
}

/// Returns the records of an `output`, whose files are in `dir`.
pub(super) fn expected(written: &[Record], dir: &Path) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    for record in written {
        record.check_as_output()?;
        records.extend(in_milliseconds(record).to_expected(dir)?);
    }
    Ok(records)
}

fn in_milliseconds(record: &Record) -> Record {
    Record { timestamp: record.timestamp.map(Time::never_in_seconds), ..record.clone() }
}

/// Describes how the outputs differ from the expected ones; none if they don't.
pub(super) fn compare_outputs(expected: &[Record], actual: &[Actual], any_order: bool) -> Option<String> {
    describe(expected, actual, &pair(expected, actual), any_order, |at| format!("output {at}: "))
        .map(|problem| format!("output: {problem}"))
}

/// Returns an output as one line. The value has no quotes, so that JSON stays readable.
pub(super) fn output_line(topic: &str, record: &TrialRecord) -> String {
    let key = record.key.as_deref().map(|key| format!(" key={}", text(Some(key)))).unwrap_or_default();
    let headers: Vec<_> =
        record.headers.iter().map(|(name, value)| format!(" {name}={}", text(value.as_deref()))).collect();
    let value = record.value.as_deref().map_or("null".into(), String::from_utf8_lossy);
    printable(&format!("{topic}{key}{}: {value}", headers.concat()), SHOWN_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use millstream_runtime::stage::ORDER_HEADER;

    use super::*;
    use crate::cli::cases::parse_cases;

    fn records(text: &str) -> Result<Vec<TrialRecord>, String> {
        inputs(&parse_cases::<Record>(text)?, Path::new(""))
    }

    /// Each of the records in `found` goes to another partition of the topic `t`.
    fn problem(expected: &str, found: &str) -> String {
        let returned = |(partition, record)| Actual::returned("t", Some(partition), &record);
        let actual: Vec<Actual> = (0..).zip(records(found).unwrap()).map(returned).collect();
        compare_outputs(&parse_cases::<Record>(expected).unwrap(), &actual, false).unwrap_or_default()
    }

    #[test]
    fn a_timestamp_is_any_whole_number_of_milliseconds() {
        assert_eq!(records("[{}]").unwrap(), [TrialRecord::default()]);
        for (written, ms) in [
            ("-5", -5),
            ("9223372036854775807", i64::MAX),
            ("1_000", 1000),
            ("'1700000000'", 1_700_000_000),
            ("1970-01-01T00:00:01Z", 1000),
        ] {
            assert_eq!(records(&format!("timestamp: {written}")).unwrap()[0].timestamp, ms);
        }
    }

    #[test]
    fn an_input_has_no_partition_of_its_own() {
        assert!(records("partition: 1").unwrap_err().contains("set them on the case"));
    }

    #[test]
    fn the_order_of_all_outputs_and_all_their_headers_are_compared() {
        assert_eq!(problem("[{}, {value: b, topic: t, partition: 1}]", "[a, b]"), "");
        assert!(problem("[b, a]", "[a, b]").contains("another order"));
        assert!(problem("[{}, a]", "[a, b]").contains("another order"));
        assert!(problem("[{topic: u}]", "[a]").contains("topic is t, not u"));
        assert!(problem("[{value: null}]", "[a]").contains("value is a, not null"));
        let with_header = format!("headers: {{'{ORDER_HEADER}': x}}");
        assert!(problem("headers: {}", &with_header).contains("is not expected"));
    }

    #[test]
    fn a_problem_names_the_index_of_its_output() {
        assert!(problem("[a, b, c]", "[a, b, d]").contains("output 2: value is d, not c"));
        assert!(problem("[a, b, c]", "[a, c]").contains("missing     output 1: {value: b}"));
        assert!(problem("[a, b, c]", "[a, c, b]").contains("found       output 1: {value: c}"));
    }

    #[test]
    fn a_long_value_is_shown_from_its_first_difference_on() {
        let same = "x".repeat(SHOWN_BYTES_MAX);
        let found = problem(&format!("value: {same}a"), &format!("value: {same}b{same}"));
        assert!(found.starts_with("output: 1 of 1 record(s) differ"), "{found}");
        assert!(found.contains("value is \"bxx"), "{found}");
        assert!(found.ends_with("x\" and 1 more bytes from byte 4096 on, not \"a\""), "{found}");
    }

    #[test]
    fn only_the_first_unexpected_outputs_are_shown() {
        let found = problem("[a]", &"- a\n".repeat(24));
        let found: Vec<&str> = found.lines().collect();
        assert_eq!(found[0], "output: 24 record(s) instead of 1");
        assert_eq!(found[1], "  unexpected  output 1: {value: a}");
        assert_eq!((found.len(), found[11]), (12, "  and 13 more"));
    }
}
