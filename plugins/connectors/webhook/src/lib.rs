//! Posts the records of its topics to a URL, in batches, and commits the batches that the server has accepted. If the
//! server can't be reached or is overloaded, the plugin retries. If it refuses a batch, the plugin halves the batch until
//! it has found the bad records. A sink with a `queue` sends each record [alone](queued) instead.

mod event;
mod queued;

use std::collections::BTreeMap;
use std::time::Duration;

use http_endpoint::{Backoff, BasicAuth, Headers, Query};
use millstream_sdk::prelude::*;
use millstream_sdk::run::{Partition, http};
use serde::Deserialize;

/// The largest body that the node sends.
const BODY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The statuses that blame the records of a request.
const BAD_RECORD: [u16; 4] = [400, 409, 413, 422];

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
struct Config {
    /// Where to post; its host must be granted.
    url: String,
    /// The name of a granted secret, sent as a bearer token.
    token: Option<String>,
    /// {user, password: {secret: NAME}}: Basic authentication. `user` can be a secret too, and `password` is optional.
    basic_auth: Option<BasicAuth>,
    /// {NAME: VALUE}; a value is a text, {secret: NAME}, or {secret: NAME, prefix: "Token "}. They replace the default
    /// User-Agent and Content-Type.
    #[serde(default)]
    headers: Headers,
    /// {PARAMETER: {secret: NAME}}: keys in the URL's query.
    #[serde(default)]
    query: Query,
    /// The body: `json` is an array of events, and `ndjson` has one on each line. `value` sends a request for each
    /// record, with only its value. Default: `json`.
    #[serde(default)]
    format: Format,
    /// The most records of one request. Default: `100`.
    #[serde(default = "default_max_records")]
    max_records: u32,
    /// The timeout of a request. Default: `10s`.
    #[serde(default = "default_timeout_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    timeout_ms: u64,
    /// The most requests for a batch while the server fails. Default: no limit.
    attempts: Option<u32>,
    /// With `stop`, a bad record goes to `on_error`. `skip` skips and logs records that can't be delivered, whatever
    /// `on_error` says. Default: `stop`.
    #[serde(default)]
    on_refused: OnRefused,
}

http_endpoint::impl_endpoint!(Config);

fn default_max_records() -> u32 {
    100
}

fn default_timeout_ms() -> u64 {
    10_000
}

/// The format of the batch in a request.
#[derive(Deserialize, Clone, Copy, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    /// An array.
    #[default]
    Json,
    /// One record per line.
    Ndjson,
    /// The value of one record, unchanged.
    Value,
}

/// Decides what happens to records that can't be delivered.
#[derive(Deserialize, Clone, Copy, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum OnRefused {
    /// A bad record goes to the sink's `on_error`, which stops the sink by default.
    #[default]
    Stop,
    Skip,
}

/// The result of sending a batch.
enum Outcome {
    Accepted,
    /// The batch has a bad record, or is too large.
    Refused(String),
    /// The failure does not depend on the records: the server is not available, or the URL or the credentials are wrong.
    Failed(String),
}

#[sink]
fn webhook(sink: &mut Sink, config: &Config) -> Result<()> {
    if sink.has_queue() {
        return queued::deliver(sink, config);
    }
    let max_records = if config.format == Format::Value { 1 } else { config.max_records };
    loop {
        let messages = sink.poll(max_records, Duration::from_secs(1))?;
        let mut rest = &messages[..];
        // After a crash, the host repeats the uncommitted rest of the poll. The next request must depend on nothing else, or
        // its records would get another key.
        while !rest.is_empty() {
            let (done, left) = rest.split_at(deliver_first(sink, config, rest)?);
            if !left.is_empty() {
                sink.commit_offsets(&offsets_after(done))?;
            }
            rest = left;
        }
        if !messages.is_empty() {
            sink.commit()?;
        }
    }
}

/// Delivers the records, or their first half if the server refuses them together, and so on. Returns how many are done.
fn deliver_first(sink: &mut Sink, config: &Config, messages: &[Message]) -> Result<usize> {
    match send(sink, config, messages)? {
        Outcome::Accepted => metrics::counter("delivered", messages.len() as u64)?,
        Outcome::Refused(_) if messages.len() > 1 => {
            return deliver_first(sink, config, &messages[..messages.len() / 2]);
        }
        Outcome::Refused(reason) if config.on_refused == OnRefused::Stop => {
            metrics::counter("refused", 1)?;
            sink.reject(&messages[0], reason)?;
        }
        Outcome::Refused(reason) | Outcome::Failed(reason) => give_up(config.on_refused, messages, &reason)?,
    }
    Ok(messages.len())
}

fn offsets_after(messages: &[Message]) -> Vec<(Partition, i64)> {
    let next = |Message { topic, partition, offset, .. }: &Message| {
        (Partition { topic: topic.clone(), partition: *partition }, offset + 1)
    };
    messages.iter().map(next).collect::<BTreeMap<_, _>>().into_iter().collect()
}

/// Sends a batch, and retries after temporary failures. A request that the node does not send, as to a host that is not
/// granted, is an error.
fn send(sink: &mut Sink, config: &Config, messages: &[Message]) -> Result<Outcome> {
    let (body, content_type) = match body_of(config.format, messages) {
        Ok(body) => body,
        Err(reason) => return Ok(Outcome::Refused(reason)),
    };
    let request = |url| post(config, url, &body, content_type).for_message(&messages[0]);
    let mut backoff = Backoff::default();
    let mut attempt = 0_u32;
    loop {
        let (reason, response) = match config.endpoint().send(&config.url, request) {
            Ok(answer) if answer.response.is_success() => return Ok(Outcome::Accepted),
            Ok(answer) if answer.response.is_retriable() => (answer.failure(), Some(answer.response)),
            Ok(answer) if BAD_RECORD.contains(&answer.response.status()) => {
                return Ok(Outcome::Refused(answer.failure()));
            }
            Ok(answer) => return Ok(Outcome::Failed(answer.failure())),
            Err(Error::Retry(reason)) => (reason, None),
            Err(error) => return Err(error),
        };
        metrics::counter("retries", 1)?;
        // With 409, the server is still at work on an earlier attempt.
        if response.as_ref().is_none_or(|response| response.status() != 409) {
            attempt = attempt.saturating_add(1);
        }
        if config.attempts.is_some_and(|attempts| attempt >= attempts) {
            let reason = format!("{reason}, {attempt} times");
            // Many servers answer 500 to a record that they can't process.
            let is_refused = response.is_some_and(|response| response.status() == 500);
            return Ok(if is_refused { Outcome::Refused(reason) } else { Outcome::Failed(reason) });
        }
        let wait = backoff.wait(response.and_then(|response| response.retry_after()));
        log::warn(format!("{reason}: retrying in {wait:?}"));
        sink.sleep(wait)?;
    }
}

/// Returns a body and its content type, or the reason why the records can't be sent together.
fn body_of(format: Format, messages: &[Message]) -> Result<(Vec<u8>, &'static str), String> {
    let (body, content_type) = match (format, messages) {
        (Format::Json, _) => (event::body(messages, false).into_bytes(), "application/json"),
        (Format::Ndjson, _) => (event::body(messages, true).into_bytes(), "application/x-ndjson"),
        (Format::Value, [message]) if message.is_tombstone() => {
            return Err("it is a tombstone, and `format: value` needs a value".to_owned());
        }
        (Format::Value, [message]) => (message.value().to_vec(), event::content_type(message.value())),
        (Format::Value, _) => return Err("a request has only one value".to_owned()),
    };
    if body.len() > BODY_BYTES_MAX {
        return Err(format!("the request would have more than {BODY_BYTES_MAX} bytes"));
    }
    Ok((body, content_type))
}

fn post(config: &Config, url: String, body: &[u8], content_type: &str) -> http::Request {
    let timeout = Duration::from_millis(config.timeout_ms);
    let request = http::Request::post(url).timeout(timeout).body(body).discard_response_body();
    if config.headers.has("content-type") { request } else { request.header("Content-Type", content_type) }
}

fn give_up(on_refused: OnRefused, messages: &[Message], reason: &str) -> Result<()> {
    metrics::counter("refused", messages.len() as u64)?;
    let Message { topic, partition, offset, .. } = &messages[0];
    let said = format!("{} records from {topic}-{partition} at {offset} on: {reason}", messages.len());
    match on_refused {
        OnRefused::Stop => Err(Error::stop(said)),
        OnRefused::Skip => {
            log::warn(format!("skipped {said}"));
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests;
