//! Keeps client and server errors of parsed access logs, and counts them by status and path.
//!
//! Input: the output of `access-log-parser`. Output: a record for each request whose status is an error, for example:
//!
//! ```json
//! {"status":404,"path":"/favicon.ico","count":17,"time":"2015-05-17T10:05:03Z","client":"83.149.9.216"}
//! ```
//!
//! The key is `404 /favicon.ico`, so a compacted topic keeps the newest count of each pair. The counts are state, in one
//! partition, because `paths_max` holds for all of them together. Without state, as in a view, `count` is a text.

use std::borrow::Cow;

use millstream_sdk::description::{Description, Groups, Growth, Keys, Kind, Takes};
use millstream_sdk::prelude::*;
use millstream_sdk::{FieldPath, JsonFields};
use serde::{Deserialize, Serialize};

/// The largest valid `paths_max`.
const PATHS_MAX: usize = 50_000;
/// Longer paths are truncated, in the state and in the output.
const PATH_BYTES_MAX: usize = 512;
/// Stands for all paths that have no counter of their own.
const OTHER: &str = "(other)";
/// The name of a store, and its only key.
const PAIRS: &str = "pairs";
/// A consumer fails at a text where it computes. It would leave a null out.
const NO_COUNT: &str = "uncounted: give it its own stage";

/// The pipeline's `config:`.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, default)]
struct Config {
    /// The lowest status that is an error, from 100 to 999. Default: `400`.
    min_status: u16,
    /// The most pairs of status and path that are counted one by one, from 1 to 50000. The other paths of a status
    /// count as `(other)`. Default: `10000`.
    paths_max: usize,
}

/// The fields of a parsed line that this plugin needs. All other fields are ignored.
#[derive(Debug, Deserialize)]
struct Request<'a> {
    status: u16,
    #[serde(borrow, default)]
    path: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    time: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    client: Option<Cow<'a, str>>,
}

#[derive(Debug, Serialize)]
struct Counted<'a> {
    status: u16,
    /// `None` if the request line was invalid.
    path: Option<&'a str>,
    count: Count,
    time: Option<&'a str>,
    client: Option<&'a str>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Count {
    Known(u64),
    Unknown(&'static str),
}

struct AccessLogErrors {
    config: Config,
    status: JsonFields,
    /// By the keys of the outputs.
    counts: State<u64>,
    /// The number of the pairs that have their own counter.
    pairs: State<usize>,
}

impl AccessLogErrors {
    /// Returns true for JSON whose status is no error. Most are, and a scan finds that out much faster than serde.
    fn is_success(&self, record: &Record<'_>) -> bool {
        let mut found = [None];
        self.status.find_into(record.value(), &mut found).is_ok()
            && found[0]
                .and_then(|status| status.parse::<u16>().ok())
                .is_some_and(|status| status < self.config.min_status)
    }

    /// Counts a request. Returns the path under which it was counted, and the new count.
    fn count<'p>(&mut self, status: u16, mut path: &'p str) -> Result<(&'p str, Count)> {
        let Ok(pairs) = self.pairs.get(PAIRS).map(Option::unwrap_or_default) else {
            return Ok((path, Count::Unknown(NO_COUNT)));
        };
        if self.counts.get(format!("{status} {path}"))?.is_none() {
            if pairs < self.config.paths_max {
                self.pairs.put(PAIRS, pairs + 1)?;
            } else {
                path = OTHER;
            }
        }
        let count = self.counts.update(format!("{status} {path}"), |count| count.unwrap_or(0) + 1)?;
        Ok((path, Count::Known(count)))
    }
}

impl Default for Config {
    fn default() -> Self {
        Self { min_status: 400, paths_max: 10_000 }
    }
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description {
        keys: Keys::Changed,
        keeps_time: true,
        takes: Takes::Events,
        writes: Some(Kind::Events),
        groups: Some(Groups::Fields(Vec::new())),
        grows_with: Some(Growth::Groups),
        state_is_optional: true,
        state_sets: Some("count".to_owned()),
        ..Description::default()
    })
}

#[transform]
impl Transform for AccessLogErrors {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        if !(100..=999).contains(&config.min_status) {
            return Err(Error::stop(format!("`min_status` is {}: use 100 to 999", config.min_status)));
        }
        if !(1..=PATHS_MAX).contains(&config.paths_max) {
            return Err(Error::stop(format!("`paths_max` is {}: use 1 to {PATHS_MAX}", config.paths_max)));
        }
        let mut status = JsonFields::default();
        status.add_path(FieldPath::direct(vec!["status".to_owned()])?);
        Ok(Self { config, status, counts: State::open("counts")?, pairs: State::open(PAIRS)? })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if self.is_success(&record) {
            return Ok(());
        }
        let request: Request<'_> = record.json()?;
        if request.status < self.config.min_status {
            return Ok(());
        }
        // Requests without a path are counted under `-`, as in the log. A path begins with a slash.
        let path = request.path.as_deref().unwrap_or("-");
        let (path, count) = self.count(request.status, &path[..path.floor_char_boundary(PATH_BYTES_MAX)])?;
        let counted = Counted {
            status: request.status,
            path: (path != "-").then_some(path),
            count,
            time: request.time.as_deref(),
            client: request.client.as_deref(),
        };
        out.record(&record).key(format!("{} {path}", request.status)).json(&counted).emit()
    }
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::Harness;

    use super::*;

    /// Checks the keys and the counts of the outputs for requests with these statuses and paths.
    #[track_caller]
    fn check(config: &str, requests: &[(u16, &str)], expect: &[(&str, u64)]) {
        let line =
            |(status, path): &(u16, &str)| format!(r#"{{"status":{status},"path":"{path}","new":[]}}"#);
        let outcome =
            Harness::<AccessLogErrors>::new(config).unwrap().run(requests.iter().map(line)).unwrap();
        assert_eq!(outcome.rejected, []);
        let counts: Vec<_> = outcome
            .outputs
            .iter()
            .map(|output| (output.key_text(), output.json()["count"].as_u64().unwrap()))
            .collect();
        let expect: Vec<_> = expect.iter().map(|(key, count)| ((*key).to_owned(), *count)).collect();
        assert_eq!(counts, expect);
    }

    #[test]
    fn errors_are_counted_by_status_and_path() {
        check(
            "null",
            &[(200, "/a"), (404, "/a"), (399, "/a"), (404, "/b"), (404, "/a"), (500, "/a"), (400, "/a")],
            &[("404 /a", 1), ("404 /b", 1), ("404 /a", 2), ("500 /a", 1), ("400 /a", 1)],
        );
        check(r#"{"min_status": 500}"#, &[(404, "/a"), (500, "/a")], &[("500 /a", 1)]);
    }

    #[test]
    fn beyond_the_limit_paths_are_counted_together() {
        check(
            r#"{"paths_max": 2}"#,
            &[(404, "/a"), (404, "/b"), (404, "/c"), (404, "/d"), (500, "/c"), (404, "/a")],
            &[
                ("404 /a", 1),
                ("404 /b", 1),
                ("404 (other)", 1),
                ("404 (other)", 2),
                ("500 (other)", 1),
                ("404 /a", 2),
            ],
        );
    }

    #[test]
    fn long_paths_are_truncated_between_characters() {
        let long = format!("/{}", "é".repeat(1000));
        let key = format!("404 {}", &long[..511]);
        check("null", &[(404, &long), (404, &long[..1001])], &[(&key, 1), (&key, 2)]);
    }

    #[test]
    fn the_output_has_the_fields_of_the_request() {
        let line = r#"{"client":"::1","time":"2015-05-17T10:05:03Z","status":400,"path":null}"#;
        let outcome = Harness::<AccessLogErrors>::new("null").unwrap().run([line]).unwrap();
        assert_eq!(outcome.outputs[0].key_text(), "400 -");
        let expect = r#"{"status":400,"path":null,"count":1,"time":"2015-05-17T10:05:03Z","client":"::1"}"#;
        assert_eq!(outcome.outputs[0].text(), expect);
    }

    #[test]
    fn a_record_that_the_parser_did_not_write_is_rejected() {
        let mut harness = Harness::<AccessLogErrors>::new("null").unwrap();
        let outcome = harness.run(["not JSON", "{}", r#"{"status":"404"}"#, r#"{"status":70000}"#]).unwrap();
        assert_eq!((outcome.outputs.len(), outcome.rejected.len()), (0, 4));
        assert!(outcome.rejected[1].reason.contains("missing field `status`"), "{:?}", outcome.rejected[1]);
    }

    #[test]
    fn a_wrong_configuration_is_refused() {
        let check = |config: &str, expect: &str| {
            let refused = Harness::<AccessLogErrors>::new(config).err().unwrap();
            assert!(refused.reason().contains(expect), "{refused:?}");
        };
        check(r#"{"min_status": 0}"#, "`min_status` is 0: use 100 to 999");
        check(r#"{"paths_max": 0}"#, "`paths_max` is 0: use 1 to 50000");
        check(r#"{"minstatus": 400}"#, "unknown field `minstatus`");
    }
}
