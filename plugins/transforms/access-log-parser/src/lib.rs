//! Parses the access logs of web servers into JSON.
//!
//! Input: one line for each record, in the common or the combined log format of Apache and nginx. The virtual host may
//! come first (`vhost_combined`). The client may be a list of forwarded addresses, of which the first one is used.
//! There may be more fields after the size and at the end. Output: the key is the client, and the value is for example:
//!
//! ```json
//! {"client":"83.149.9.216","user":null,"time":"2015-05-17T10:05:03Z","time_ms":1431857103000,"method":"GET",
//!  "path":"/search","query":"q=mill","protocol":"HTTP/1.1","status":200,"bytes":203023,"referrer":null,
//!  "agent":"curl/8.0"}
//! ```
//!
//! A `-` in the line becomes null, and 0 for `bytes`, as in Apache. If the request line is invalid (for example after a
//! TLS handshake on a plain port), `method`, `path`, `query` and `protocol` are null, and `request` has the original
//! text. `host` exists if the line has the virtual host. A line that can't be parsed is rejected with the reason.
//!
//! ```yaml
//! config:
//!   timestamp: request    # the record gets the time of the request; without this, it keeps its own timestamp
//! ```
//!
//! Topics delete records by their timestamps. With `timestamp: request`, give the output topic a `retention.ms` that is
//! longer than the log is old. Otherwise an import of last month's log is deleted at the next check.

mod entry;
mod line;
mod quoted;
mod request;
mod start;
mod time;

use entry::Entry;
use millstream_sdk::description::{Description, Keys};
use millstream_sdk::prelude::*;
use serde::Deserialize;

/// The pipeline's `config:`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The output's timestamp: that of the `record`, or the time of the `request`. Default: `record`.
    #[serde(default)]
    timestamp: Timestamp,
}

/// The timestamp of the output.
#[derive(Clone, Copy, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Timestamp {
    #[default]
    Record,
    Request,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        keys: Keys::Changed,
        sets_time: matches!(config.timestamp, Timestamp::Request),
        ..Description::default()
    })
}

#[transform]
fn access_log_parser(record: Record, out: &mut Output, config: &Config) -> Result<()> {
    let entry = match Entry::parse(record.bytes()?) {
        Err(line::LineError::Empty) => return metrics::counter("empty_lines", 1),
        entry => entry?,
    };
    let parsed = out.record(&record).value(entry.to_json());
    let parsed = match config.timestamp {
        Timestamp::Record => parsed,
        Timestamp::Request => parsed.timestamp(entry.time.epoch_ms()),
    };
    match entry.client.map(line::text) {
        Some(client) => parsed.key(client).emit(),
        None => parsed.null_key().emit(),
    }
}

#[cfg(test)]
mod tests;
