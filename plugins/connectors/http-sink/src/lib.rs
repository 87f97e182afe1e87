//! Sends a request for each record, many at a time. `docs/guides/calls.md` describes the settings.

mod requests;

use millstream_sdk::prelude::*;

use self::requests::Requests;

#[sink]
fn http_sink(sink: &mut Sink, requests: &Requests) -> Result<()> {
    sink.call_each(
        |message| requests.resource(message),
        |message| requests.of(message),
        |job, response| requests.check(&job.message, response),
    )
}
