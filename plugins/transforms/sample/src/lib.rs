//! Keeps a share of the records, or all records of a share of the keys or fields.
//!
//! ```yaml
//! config: {share: 10%, by: user}
//! ```
//!
//! A hash of the record decides, so the answer does not depend on partitions, offsets or clocks, and a larger share has
//! all records of a smaller one.

use std::collections::HashSet;

use millstream_sdk::description::{Description, ORDER_HEADER};
use millstream_sdk::prelude::*;
use record_identity::{By, Identity, Missing, first_bits, sha256};
use serde::Deserialize;

const DROPPED_RECORDS: &str = "dropped_records";

/// The number of an instance's first records among which equal ones are counted.
const WATCHED_RECORDS: usize = 1000;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The share that is kept: from 0 to 1, or like 10%.
    share: Share,
    /// The fields, `$key` or `$value` whose records are all kept or all dropped. A key and a field with the same text
    /// are in the same sample. `$offset` tells equal records apart. Default: key, value and headers.
    by: Option<By>,
    /// Another seed gives another sample. Default: `0`.
    #[serde(default)]
    seed: u64,
    /// The handling of a record in which a part of `by` is missing or null. `keep` passes it on, and `group` takes null
    /// as a value. Default: `reject`.
    #[serde(default)]
    missing: Missing,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(untagged, expecting = "`share` is neither a number like 0.1 nor a percentage like 10%")]
enum Share {
    Fraction(f64),
    Percent(String),
}

struct Sample {
    share: f64,
    seed: String,
    unit: Unit,
}

/// The thing of which a share is kept.
enum Unit {
    /// Has the hashes of the first records, and their number.
    Record(HashSet<u64>, usize),
    Offset,
    Group(Identity),
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description { keeps_time: true, ..Description::default() })
}

#[transform]
impl Transform for Sample {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let share = match &config.share {
            Share::Fraction(share) => Some(*share),
            Share::Percent(text) => text
                .strip_suffix('%')
                .and_then(|number| number.trim().parse().ok())
                .map(|percent: f64| percent / 100.0),
        };
        let share = share.filter(|share| (0.0..=1.0).contains(share));
        let share = share.ok_or_else(|| Error::stop("`share` is out of range: use 0 to 1, or 0% to 100%"))?;
        let unit = match config.by.map(By::paths) {
            None => Unit::Record(HashSet::new(), 0),
            Some(paths) if paths == ["$offset"] => Unit::Offset,
            Some(paths) if paths.is_empty() || paths.iter().any(|path| path == "$offset") => {
                return Err(Error::stop("`by` needs fields, $key or $value; or only $offset"));
            }
            Some(paths) => Unit::Group(Identity::new(paths, config.missing)?),
        };
        Ok(Self { share, seed: format!("{}:", config.seed), unit })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        // A floating point number has 53 bits, so this is exact.
        let is_kept = |hash: u64| ((hash >> 11) as f64) < self.share * (1_u64 << 53) as f64;
        if self.unit.hash(&self.seed, &record)?.is_none_or(is_kept) {
            out.keep(&record);
            return Ok(());
        }
        metrics::counter(DROPPED_RECORDS, 1)
    }
}

impl Unit {
    /// Returns `None` for a record that is kept in any case.
    fn hash(&mut self, seed: &str, record: &Record<'_>) -> Result<Option<u64>> {
        let hash = |bytes: &[u8]| first_bits(&sha256([seed.as_bytes(), bytes]));
        match self {
            Self::Group(identity) => Ok(identity.of(record)?.map(|identity| {
                // A key and a field with the same text are in the same sample.
                let text = identity.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
                hash(text.unwrap_or(&identity))
            })),
            Self::Offset if record.position() == millstream_sdk::Position::Ingest => {
                Err(Error::stop("records have no offsets on an ingest: delete `by`, or use a stage"))
            }
            Self::Offset => Ok(Some(hash(format!("{} {}", record.partition(), record.offset()).as_bytes()))),
            Self::Record(seen, count) => {
                let own = record.headers().filter(|header| header.key != ORDER_HEADER.as_bytes());
                let headers = own.flat_map(|header| [Some(header.key), header.value]);
                let parts = [record.key(), record.value()].into_iter().chain(headers);
                let parts = parts.flat_map(|part| [part.unwrap_or_default(), b"\0"]);
                let hash = first_bits(&sha256([seed.as_bytes()].into_iter().chain(parts)));
                if *count < WATCHED_RECORDS {
                    seen.insert(hash);
                    *count += 1;
                    if *count == WATCHED_RECORDS && seen.len() < WATCHED_RECORDS / 2 {
                        log::warn(
                            "most records are equal to others, and equal ones are all kept or all dropped, so the \
                             share can be far off: write `by: $offset`",
                        );
                    }
                }
                Ok(Some(hash))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::{Harness, Input};

    use super::Sample;

    /// Returns the positions of the records that are kept.
    fn kept(config: &str, records: impl IntoIterator<Item = Input>) -> Vec<usize> {
        let outcome = Harness::<Sample>::new(config).unwrap().run(records).unwrap();
        outcome.outputs.iter().map(|output| output.input).collect()
    }

    #[test]
    fn a_share_is_kept_whatever_the_time_is_and_a_larger_one_has_it() {
        let records = |time| (0..10_000).map(move |number| Input::value(number.to_string()).timestamp(time));
        let tenth = kept(r#"{"share":0.1}"#, records(0));
        assert!((900..1100).contains(&tenth.len()), "{}", tenth.len());
        assert_eq!(kept(r#"{"share":"10%"}"#, records(7)), tenth);
        assert_ne!(kept(r#"{"share":0.1,"seed":1}"#, records(0)), tenth);
        let half = kept(r#"{"share":0.5}"#, records(0));
        assert!(tenth.iter().all(|at| half.contains(at)));
        assert_eq!(
            [0, 1].map(|share| kept(&format!(r#"{{"share":{share}}}"#), records(0)).len()),
            [0, 10_000]
        );
    }

    #[test]
    fn keys_and_fields_with_the_same_text_are_in_the_same_sample() {
        let keys =
            kept(r#"{"share":0.5,"by":"$key"}"#, (0..100).map(|id| Input::null().key(format!("u{id}"))));
        let fields = (0..100).map(|id| Input::value(format!(r#"{{"user":"\u0075{id}"}}"#)));
        assert_eq!(kept(r#"{"share":0.5,"by":"user"}"#, fields), keys);
        assert!((35..65).contains(&keys.len()), "{keys:?}");
    }

    #[test]
    fn equal_records_get_a_warning_and_offsets_tell_them_apart() {
        let mut harness = Harness::<Sample>::new(r#"{"share":0}"#).unwrap();
        assert!(harness.run(["ping"; 1000]).unwrap().log[0].1.contains("`by: $offset`"));
        assert_eq!(harness.counter("dropped_records"), 1000);
        let half = kept(r#"{"share":0.5,"by":"$offset"}"#, ["ping"; 1000].map(Input::from));
        assert!((440..560).contains(&half.len()), "{}", half.len());
    }

    #[test]
    fn a_share_is_at_most_everything() {
        for share in ["10", "-0.1", "\"101%\"", "\"half\"", "true"] {
            let refused = Harness::<Sample>::new(&format!(r#"{{"share":{share}}}"#)).err().unwrap();
            assert!(refused.reason().contains("`share`"), "{refused:?}");
        }
    }
}
