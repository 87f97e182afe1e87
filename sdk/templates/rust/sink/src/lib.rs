//! my-plugin: writes a summary of each record.

use millstream_sdk::prelude::*;
use serde::Deserialize;

/// The pipeline's `config:`. Editors show the comments of its fields.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// Most bytes of one value.
    at_most: usize,
}

/// Returning `Ok` acknowledges the record. `Error::retry`, or `job.retry_after`, repeats only this record.
#[sink]
fn summary(sink: &mut Sink, config: &Config) -> Result<()> {
    sink.each(|job| {
        let (bytes, attempt) = (job.message.value().len(), job.attempt);
        if bytes > config.at_most {
            // The pipeline's `on_error` applies.
            return Err(Error::reject(format!("the value has {bytes} bytes, and the limit is {}", config.at_most)));
        }
        metrics::counter("records", 1)?;
        let summary = Outgoing::new(format!(r#"{{"bytes": {bytes}, "attempt": {attempt}}}"#));
        job.send(match job.message.key() {
            Some(key) => summary.key(key),
            None => summary,
        });
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use millstream_sdk::testing::RunTest;

    use super::*;

    #[test]
    fn sums_up_each_record_and_rejects_one_that_is_too_long() {
        let test = RunTest::new().message("in", 0, 0, "too long").message("in", 0, 1, "bcd");
        let done = test.sink(|sink| summary(sink, &Config { at_most: 3 }));
        assert_eq!(done.written, [Outgoing::new(r#"{"bytes": 3, "attempt": 1}"#)]);
        assert_eq!(done.rejected("in", 0, 0), Some("the value has 8 bytes, and the limit is 3"));
        assert_eq!(done.committed("in", 0), Some(2));
    }
}
