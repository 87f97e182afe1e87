//! Calls the admin listener of a broker.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::Broker;

const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) fn get<T: DeserializeOwned>(broker: &Broker, path: &str) -> Result<T, String> {
    read(agent().get(broker.admin_url() + path).call())
}

/// A request that has failed may have taken effect.
pub(crate) fn post(broker: &Broker, path: &str, body: &Value) -> Result<Value, String> {
    let request = agent().post(broker.admin_url() + path);
    let answer = read(if body.is_null() { request.send_empty() } else { request.send_json(body) });
    tracing::info!(
        broker = broker.id,
        path,
        failure = answer.as_ref().err(),
        "the operator has made a request"
    );
    answer
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder()
        .timeout_global(Some(ANSWER_TIME_MAX))
        .http_status_as_error(false)
        .build()
        .into()
}

fn read<T: DeserializeOwned>(
    response: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<T, String> {
    let mut response = response.map_err(|error| error.to_string())?;
    let text = response.body_mut().read_to_string().map_err(|error| error.to_string())?;
    match response.status().is_success() {
        true => {
            Ok(serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error} in the answer {text}")))
        }
        false => Err(format!("{}: {text}", response.status())),
    }
}
