//! Posts each value as a job of the host's queue, and rejects the record unless the service takes it.

use millstream_sdk::calls::{Call, Request};
use millstream_sdk::prelude::*;

#[derive(serde::Deserialize)]
struct Config {
    url: String,
}

#[sink]
fn post(sink: &mut Sink, config: &Config) -> Result<()> {
    sink.each(|job| {
        let response = Call::start(Request::post(&config.url).body(job.message.value())).wait()?;
        if response.is_success() { Ok(()) } else { Err(Error::reject("refused")) }
    })
}
