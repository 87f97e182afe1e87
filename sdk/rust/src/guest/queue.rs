//! The queue of a sink in a component.

use std::time::Duration;

use millstream_record::RecordIter;

use super::bindings::worker::millstream::queue::queue as host;
use crate::run::http::Response;
use crate::run::{Job, Message};
use crate::{Error, Result};

/// Returns the offers, and the number of calls that have their answer.
pub(crate) fn take(records_max: u32, timeout: Duration) -> Result<(Vec<Job>, u32)> {
    let taken = host::take(records_max, timeout.as_millis().try_into().unwrap_or(u32::MAX));
    let taken = taken.map_err(|error| match error {
        host::Error::Stopping => Error::Stopping,
        host::Error::Unavailable(text) => Error::Retry(text),
        host::Error::NotGranted(text) | host::Error::Invalid(text) => Error::Stop(text),
    })?;
    let mut jobs = Vec::new();
    for batch in &taken.batches {
        for (ticket, record) in (batch.first_ticket..).zip(RecordIter::new(&batch.records)) {
            let record = record.map_err(Error::stop)?;
            let headers =
                record.headers.map(|of| (String::from_utf8_lossy(of.key).into(), of.value.map(Vec::from)));
            let message = Message {
                topic: batch.topic.clone(),
                partition: batch.partition,
                offset: batch.base_offset + i64::from(record.offset_delta),
                timestamp: batch.base_timestamp.wrapping_add(record.timestamp_delta),
                key: record.key.map(Vec::from),
                value: record.value.map(Vec::from),
                headers: headers.collect(),
            };
            jobs.push(Job::new(message, batch.attempt, ticket));
        }
    }
    Ok((jobs, taken.answers))
}

pub(crate) fn receive(answers: u32) {
    for _ in 0..answers {
        super::calls::receive();
    }
}

pub(crate) fn begin(job: &Job, target: Option<&str>) -> bool {
    host::begin(job.ticket, target)
}

pub(crate) fn done(job: Job) -> Result<()> {
    let mut outputs = Vec::new();
    job.outputs.iter().for_each(|message| message.pack(&mut outputs));
    host::done(job.ticket, &outputs);
    Ok(())
}

pub(crate) fn retry(job: &Job, after: Option<Duration>, reason: String) -> Result<()> {
    host::retry(job.ticket, after.map(|time| time.as_millis().try_into().unwrap_or(u64::MAX)), &reason);
    Ok(())
}

pub(crate) fn reject(job: &Job, reason: String) -> Result<()> {
    host::reject(job.ticket, &reason);
    Ok(())
}

pub(crate) fn is_configured() -> bool {
    host::is_configured()
}

pub(crate) fn failed_response() -> Option<Response> {
    let host::Response { status, headers, body } = host::failed_response()?;
    let headers = headers.into_iter().map(|(name, value)| (name, value.into())).collect();
    Some(Response { status, headers, body })
}
