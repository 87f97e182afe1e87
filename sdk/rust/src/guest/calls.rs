//! Concurrent calls in a component.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::bindings::caller::millstream::calls::calls as host;
use crate::run::http::{Request, Response};
use crate::{Error, Result};

thread_local! {
    /// The calls that the plugin holds, and the answers that have arrived while it waited for another one.
    static OPEN: RefCell<BTreeMap<u32, Option<Result<host::Response, host::Error>>>> = const { RefCell::new(BTreeMap::new()) };
}

#[derive(Debug)]
pub(crate) struct Started(u32);

impl Started {
    pub(crate) fn new(request: &Request, offset: Option<i64>) -> Self {
        let headers =
            request.headers.iter().map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into()));
        let number = host::start(&host::Request {
            method: request.method().to_owned(),
            url: request.url().to_owned(),
            headers: headers.collect(),
            body: Some(request.body.clone()),
            timeout_ms: request.timeout.map(|time| time.as_millis().try_into().unwrap_or(u32::MAX)),
            offset,
        });
        OPEN.with_borrow_mut(|open| open.insert(number, None));
        Self(number)
    }

    pub(crate) fn is_answered(&self) -> bool {
        OPEN.with_borrow(|open| open.get(&self.0).is_some_and(Option::is_some))
    }

    pub(crate) fn wait(self) -> Result<Response> {
        let outcome = loop {
            if let Some(outcome) = OPEN.with_borrow_mut(|open| open.get_mut(&self.0)?.take()) {
                break outcome;
            }
            if !receive() {
                return Err(Error::stop("the call was cancelled at the end of its batch"));
            }
        };
        let host::Response { status, headers, body } = outcome.map_err(|error| match error {
            host::Error::Stopping => Error::Stopping,
            host::Error::NotGranted(text) => Error::Stop(text),
            host::Error::Invalid(text) => Error::Reject(text),
            host::Error::Unavailable(text) => Error::Retry(text),
        })?;
        Ok(Response {
            status,
            headers: headers.into_iter().map(|(name, value)| (name, value.into())).collect(),
            body,
        })
    }
}

/// Waits for the answer of any call. Returns false if none is open.
pub(super) fn receive() -> bool {
    let Some(answer) = host::next() else { return false };
    OPEN.with_borrow_mut(|open| open.get_mut(&answer.call).map(|place| place.replace(answer.outcome)));
    true
}

impl Drop for Started {
    fn drop(&mut self) {
        OPEN.with_borrow_mut(|open| open.remove(&self.0));
    }
}
