//! The queue of a sink in a test. It offers one record at a time, and a retry ends the run with its error.

use std::time::Duration;

use crate::run::http::Response;
use crate::run::{Job, Partition};
use crate::{Error, Result};

pub(crate) fn take(_records_max: u32, timeout: Duration) -> Result<(Vec<Job>, u32)> {
    Ok((super::poll(1, timeout)?.into_iter().map(|message| Job::new(message, 1, 0)).collect(), 0))
}

pub(crate) fn receive(_answers: u32) {}

pub(crate) fn begin(_: &Job, _target: Option<&str>) -> bool {
    true
}

pub(crate) fn done(job: Job) -> Result<()> {
    job.outputs.into_iter().try_for_each(super::send)?;
    super::commit().map(drop)
}

pub(crate) fn retry(_: &Job, _after: Option<Duration>, reason: String) -> Result<()> {
    Err(Error::Retry(reason))
}

pub(crate) fn reject(Job { message, .. }: &Job, reason: String) -> Result<()> {
    let partition = Partition { topic: message.topic.clone(), partition: message.partition };
    super::reject(&partition, message.offset, &reason)?;
    super::commit().map(drop)
}

pub(crate) fn is_configured() -> bool {
    false
}

pub(crate) fn failed_response() -> Option<Response> {
    None
}
