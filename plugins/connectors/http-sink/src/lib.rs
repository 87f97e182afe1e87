//! Sends a request for each record, many at a time. `docs/guides/calls.md` describes the settings.
//!
//! This is not a mode of `webhook`, because brokers of 0.3 can't load a plugin that imports calls.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http_endpoint::Backoff;
use millstream_sdk::calls::Call;
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;

use self::requests::Requests;

/// The highest concurrency. The host makes polls smaller for a slow service.
const POLL_RECORDS: u32 = 1024;

/// A record that is not delivered yet.
struct Waiting<'a> {
    message: &'a Message,
    /// The URL, if its requests must keep their order.
    resource: Option<String>,
}

#[sink]
fn http_sink(sink: &mut Sink, requests: &Requests) -> Result<()> {
    loop {
        let messages = sink.poll(POLL_RECORDS, Duration::from_secs(1))?;
        let waiting =
            messages.iter().map(|message| Waiting { message, resource: requests.resource(message) });
        let mut waiting: BTreeMap<_, _> = waiting.enumerate().collect();
        if let Err(error) = deliver(sink, requests, &mut waiting) {
            // The first error is the one to report.
            let _ = sink.commit_offsets(&delivered(&messages, &waiting));
            return Err(error);
        }
        if !messages.is_empty() {
            sink.commit()?;
        }
    }
}

/// Sends the records in waves, and removes those that are done.
fn deliver(sink: &mut Sink, requests: &Requests, waiting: &mut BTreeMap<usize, Waiting<'_>>) -> Result<()> {
    let mut backoff = Backoff::default();
    while !waiting.is_empty() {
        let mut outage = None;
        for (index, call) in start_wave(requests, waiting) {
            let message = waiting[&index].message;
            let sent = call.and_then(|call| {
                let Some(response) = call.map(Call::wait).transpose()? else { return Ok(()) };
                requests.check(message, &response)
            });
            match sent {
                Ok(()) => {}
                Err(Error::Reject(reason)) => sink.reject(message, reason)?,
                Err(Error::Retry(reason)) => {
                    outage = Some(reason);
                    continue;
                }
                Err(error) => return Err(error),
            }
            waiting.remove(&index);
        }
        if let Some(reason) = outage {
            // The host obeys Retry-After.
            let wait = backoff.wait(None);
            log::warn(format!("{reason}: retrying in {wait:?}"));
            sink.sleep(wait)?;
        } else {
            backoff = Backoff::default();
        }
    }
    Ok(())
}

/// Starts the calls of the records before which none waits with the same key or resource.
fn start_wave(
    requests: &Requests,
    waiting: &BTreeMap<usize, Waiting<'_>>,
) -> Vec<(usize, Result<Option<Call>>)> {
    let mut keys = BTreeSet::new();
    let mut resources = BTreeSet::new();
    let mut calls = Vec::new();
    for (index, Waiting { message, resource }) in waiting {
        let leads_key = message.key().is_none_or(|key| keys.insert(key));
        let leads_resource = resource.as_ref().is_none_or(|url| resources.insert(url));
        if leads_key && leads_resource {
            calls.push((*index, requests.of(message).map(|request| request.map(Call::start))));
        }
    }
    calls
}

/// Returns the offset of each partition below which all records are done.
fn delivered(messages: &[Message], waiting: &BTreeMap<usize, Waiting<'_>>) -> Vec<(Partition, i64)> {
    let partition = |of: &Message| Partition { topic: of.topic.clone(), partition: of.partition };
    let mut offsets = BTreeMap::new();
    offsets.extend(messages.iter().map(|message| (partition(message), message.offset + 1)));
    offsets.extend(waiting.values().rev().map(|first| (partition(first.message), first.message.offset)));
    offsets.into_iter().collect()
}
