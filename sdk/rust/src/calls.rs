//! Many HTTP requests at a time, to hosts that the pipeline grants. The host keeps connections, and applies the pipeline's
//! `calls:` settings: concurrency, rate, retries, cache and proxy.
//!
//! A transform starts the calls of a batch in [`begin_batch`](crate::Transform::begin_batch), and takes each answer with its
//! record. A source or sink uses [`Call`]; a sink names the record with [`Request::for_message`].
//!
//! ```
//! use millstream_sdk::calls::{Calls, Request, Response};
//! use millstream_sdk::prelude::*;
//!
//! struct Translate(Calls);
//!
//! #[transform]
//! impl Transform for Translate {
//!     type Config = ();
//!
//!     fn new((): ()) -> Result<Self> {
//!         Ok(Self(Calls::default()))
//!     }
//!
//!     fn begin_batch<'a>(&mut self, records: impl Iterator<Item = Record<'a>>) {
//!         self.0 = Calls::start(records, |record| {
//!             Ok(record.value().map(|text| Request::post("https://api.example.com/translate").body(text)))
//!         });
//!     }
//!
//!     fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
//!         let Some(response) = self.0.response(&record)? else { return Ok(()) };
//!         out.record(&record).value(response.success()?.body()).emit()
//!     }
//! }
//!
//! let mut harness = millstream_sdk::testing::Harness::<Translate>::new("null").unwrap();
//! harness.http(|_| Ok(Response::new(200, "Hallo")));
//! assert_eq!(harness.run(["hello"]).unwrap().outputs[0].text(), "Hallo");
//! ```
//!
//! A service that stays unavailable is an [`Error::Retry`], after which the stage waits for it. An invalid request or a
//! response that is too large is an [`Error::Reject`], and a host that is not granted an [`Error::Stop`].

use std::collections::BTreeMap;

#[cfg(target_family = "wasm")]
use crate::guest::calls::Started;
pub use crate::run::http::{Request, Response};
use crate::{Error, Record, Result};

/// A request that is on its way. If it is dropped, it may never be sent.
#[derive(Debug)]
#[must_use]
pub struct Call {
    started: Started,
    request: Request,
}

impl Call {
    /// Starts a call without waiting.
    pub fn start(request: Request) -> Self {
        Self::new(request, None)
    }

    /// Starts a call for a record of the present batch. Unless it is GET or HEAD, the host adds an `Idempotency-Key`.
    pub fn start_for(record: &Record<'_>, request: Request) -> Self {
        Self::new(request, Some(record.offset()))
    }

    fn new(request: Request, offset: Option<i64>) -> Self {
        Self { started: Started::new(&request, offset), request: request.body([]) }
    }

    /// Returns true if [`Self::wait`] returns at once. [`Sink::take`](crate::Sink::take) waits for that.
    pub fn is_answered(&self) -> bool {
        self.started.is_answered()
    }

    /// Waits for the response, and decompresses it as [`Request::send`] does.
    pub fn wait(self) -> Result<Response> {
        let response = self.started.wait()?;
        if let Some(max) = self.request.body_bytes_max.filter(|max| response.body().len() > *max) {
            return Err(Error::reject(format!("the response has more than {max} bytes (body_bytes_max)")));
        }
        self.request.decoded(response).map_err(|error| Error::reject(error.reason()))
    }
}

/// A call for each record of a batch.
#[derive(Debug, Default)]
pub struct Calls(BTreeMap<u32, Result<Call>>);

impl Calls {
    /// Starts a call for each record for which `request` returns one.
    pub fn start<'a>(
        records: impl Iterator<Item = Record<'a>>,
        mut request: impl FnMut(&Record<'a>) -> Result<Option<Request>>,
    ) -> Self {
        let calls = records.filter_map(|record| {
            Some((
                record.index,
                request(&record).transpose()?.map(|request| Call::start_for(&record, request)),
            ))
        });
        Self(calls.collect())
    }

    /// Waits for the response to a record's request, and takes it. If the request could not be made, returns that error.
    pub fn response(&mut self, record: &Record<'_>) -> Result<Option<Response>> {
        self.0.remove(&record.index).map(|call| call?.wait()).transpose()
    }
}

/// In a test, the answer is there at once.
#[cfg(not(target_family = "wasm"))]
#[derive(Debug)]
struct Started(Result<Response>);

#[cfg(not(target_family = "wasm"))]
impl Started {
    fn new(request: &Request, _offset: Option<i64>) -> Self {
        Self(crate::run::host::http(request))
    }

    #[expect(clippy::unused_self, reason = "as in a component")]
    fn is_answered(&self) -> bool {
        true
    }

    fn wait(self) -> Result<Response> {
        self.0.and_then(|response| match response.status() {
            501 | 505 => Ok(response),
            _ if response.is_retriable() => response.success(),
            _ => Ok(response),
        })
    }
}
