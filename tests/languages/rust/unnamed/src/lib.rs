//! Posts values as JSON arrays, without naming their records.

use std::time::Duration;

use millstream_sdk::calls::{Call, Request};
use millstream_sdk::prelude::*;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Config {
    url: String,
    /// The most records of a request.
    size: usize,
    uses_wasi: bool,
    /// Otherwise it retries.
    rejects: bool,
    commits_first: bool,
    /// Sends all requests of a poll for its first record.
    names_first: bool,
}

#[sink]
fn post(sink: &mut Sink, config: &Config) -> Result<()> {
    loop {
        let messages = sink.poll(100, Duration::from_secs(1))?;
        if let Some(first) = messages.first().filter(|first| first.offset == 0) {
            let partition =
                millstream_sdk::run::Partition { topic: first.topic.clone(), partition: first.partition };
            assert_eq!(sink.committed(&partition)?, None, "a stored poll is not a commit");
        }
        if config.commits_first {
            sink.commit()?;
        }
        for batch in messages.chunks(config.size) {
            while !is_delivered(config, batch, &messages[0])? {
                if config.rejects {
                    sink.reject(&batch[0], "not delivered")?;
                    break;
                }
                sink.sleep(Duration::from_millis(200))?;
            }
        }
        sink.commit()?;
    }
}

fn is_delivered(config: &Config, batch: &[Message], first: &Message) -> Result<bool> {
    let events = batch.iter().map(|message| Ok(format!(r#"{{"value":{}}}"#, message.text()?)));
    let body = format!("[{}]", events.collect::<Result<Vec<_>>>()?.join(","));
    let request = Request::post(&config.url).body(body).timeout(Duration::from_secs(1));
    let request = if config.names_first { request.for_message(first) } else { request };
    match if config.uses_wasi { request.send() } else { Call::start(request).wait() } {
        Err(Error::Retry(_)) => Ok(false),
        sent => Ok(sent?.is_success()),
    }
}
