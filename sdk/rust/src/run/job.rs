//! Sinks whose records the host schedules: it keeps the order of each key, repeats failed records, and commits.
//!
//! ```
//! use std::time::Duration;
//!
//! use millstream_sdk::calls::{Call, Request};
//! use millstream_sdk::prelude::*;
//!
//! #[sink]
//! fn notify(sink: &mut Sink) -> Result<()> {
//!     sink.each(|job| {
//!         let request = Request::post("https://api.example.com/notify");
//!         let request = request.body(job.message.value()).for_message(&job.message);
//!         match Call::start(request).wait()?.status() {
//!             423 => job.retry_after(Duration::from_secs(60), "the account is locked"),
//!             200..300 => Ok(()),
//!             status => Err(Error::reject(format!("the service answers {status}"))),
//!         }
//!     })
//! }
//! ```

use std::time::Duration;

use super::http::{Request, Response};
use super::{Message, Outgoing, Sink, host};
use crate::calls::Call;
use crate::description::RECORD_HTTP_HEADER;
use crate::{Error, Result};

/// The host offers at most its concurrency.
const TAKEN_MAX: u32 = 4096;

/// An attempt at one record. Call [`Self::begin`] right before the work, and [`Self::end`] after it.
#[derive(Debug)]
pub struct Job {
    /// The record.
    pub message: Message,
    /// 1 at first, and one more after each failure that counts towards `attempts` of the sink's queue.
    pub attempt: u32,
    #[cfg_attr(not(target_family = "wasm"), expect(dead_code, reason = "a test has one job at a time"))]
    pub(crate) ticket: u32,
    pub(crate) outputs: Vec<Outgoing>,
    after: Option<Duration>,
}

impl Job {
    pub(crate) fn new(message: Message, attempt: u32, ticket: u32) -> Self {
        Self { message, attempt, ticket, outputs: Vec::new(), after: None }
    }

    /// Returns false if it is not the record's turn. Drop the job then: the host offers it again. Records of a partition with
    /// the same `target`, such as a URL, keep their order like those of a key.
    #[must_use]
    pub fn begin(&self, target: Option<&str>) -> bool {
        host::queue::begin(self, target)
    }

    /// Adds a message for the pipeline's `to:`. It is written only if the attempt succeeds.
    pub fn send(&mut self, message: Outgoing) {
        self.outputs.push(message);
    }

    /// Returns the error with which the record is tried again after this time.
    pub fn retry_after(&mut self, time: Duration, reason: impl std::fmt::Display) -> Result<()> {
        self.after = Some(time);
        Err(Error::retry(reason))
    }

    /// Returns the response, if that is why the call that [`Call::wait`] has just waited for has
    /// failed with [`Error::Retry`].
    pub fn failed_response(&self) -> Option<Response> {
        host::queue::failed_response()
    }

    /// Acknowledges, retries or rejects the record. Returns any other error, which should end the sink.
    pub fn end(self, result: Result<()>) -> Result<()> {
        match result {
            Ok(()) => host::queue::done(self),
            Err(Error::Retry(reason)) => host::queue::retry(&self, self.after, reason),
            Err(Error::Reject(reason)) => host::queue::reject(&self, reason),
            Err(error) => Err(error),
        }
    }
}

impl Sink {
    /// Returns true if the pipeline gives this sink a `queue:`. It can't poll or commit then.
    pub fn has_queue(&self) -> bool {
        host::queue::is_configured()
    }

    /// Calls a function for one record after the other, until the sink is told to stop. Its result concerns only that record,
    /// unless it is [`Error::Stop`].
    pub fn each(&mut self, mut handle: impl FnMut(&mut Job) -> Result<()>) -> Result<()> {
        loop {
            for mut job in host::queue::take(TAKEN_MAX, Duration::from_secs(1))?.0 {
                if job.begin(None) {
                    let result = handle(&mut job);
                    job.end(result)?;
                }
            }
        }
    }

    /// Makes a call for each record, many at a time, until the sink is told to stop. `request` returns none for a record that
    /// needs no call, and `check` judges the response. Records with the same `target` keep [their order](Job::begin).
    pub fn call_each(
        &mut self,
        target: impl Fn(&Message) -> Option<String>,
        mut request: impl FnMut(&Message) -> Result<Option<Request>>,
        mut check: impl FnMut(&mut Job, &Response) -> Result<()>,
    ) -> Result<()> {
        let mut open: Vec<(Job, Call)> = Vec::new();
        loop {
            for job in self.take(Duration::from_secs(1))? {
                if !job.begin(target(&job.message).as_deref()) {
                    continue;
                }
                match request(&job.message) {
                    Ok(Some(request)) => {
                        let is_named = request.header_value(RECORD_HTTP_HEADER).is_some();
                        let call =
                            Call::start(if is_named { request } else { request.for_message(&job.message) });
                        open.push((job, call));
                    }
                    unsent => job.end(unsent.map(drop))?,
                }
            }
            // The other answers are acknowledged even if one of them stops the sink, so that they are not repeated.
            let mut ended = Ok(());
            for (mut job, call) in open.extract_if(.., |(_, call)| call.is_answered()) {
                let result = call.wait().and_then(|response| check(&mut job, &response));
                ended = ended.and(job.end(result));
            }
            ended?;
        }
    }

    /// Waits until records are offered or a [`Call`] is answered, for a sink that works on many records at
    /// a time. It withdraws earlier offers. A sink that calls this can't poll or commit.
    pub fn take(&mut self, timeout: Duration) -> Result<Vec<Job>> {
        let (jobs, answers) = host::queue::take(TAKEN_MAX, timeout)?;
        host::queue::receive(answers);
        Ok(jobs)
    }
}
