//! Posts each record alone, many at a time. The sink's queue keeps the order and retries.

use http_endpoint::refusal;
use millstream_sdk::prelude::*;
use millstream_sdk::run::http::Response;

use crate::{BAD_RECORD, Config, OnRefused, body_of, give_up, post};

pub(crate) fn deliver(sink: &mut Sink, config: &Config) -> Result<()> {
    if config.attempts.is_some() || config.on_refused != OnRefused::Stop {
        return Err(Error::stop(
            "a sink with a queue ignores `attempts` and `on_refused`: set `attempts` of the queue, and `on_error`",
        ));
    }
    let request = |message: &Message| {
        let (body, content_type) =
            body_of(config.format, std::slice::from_ref(message)).map_err(Error::reject)?;
        let request = |url| post(config, url, &body, content_type).for_message(message);
        config.endpoint().request(&config.url, request).map(Some)
    };
    sink.call_each(|_| None, request, |job, response| check(&job.message, response))
}

fn check(message: &Message, response: &Response) -> Result<()> {
    match response.status() {
        200..300 => metrics::counter("delivered", 1),
        status if BAD_RECORD.contains(&status) => metrics::counter("refused", 1).and(Err(refusal(status))),
        status => {
            let reason = format!("the server answers {status}: check `url` and the credentials");
            give_up(OnRefused::Stop, std::slice::from_ref(message), &reason)
        }
    }
}
