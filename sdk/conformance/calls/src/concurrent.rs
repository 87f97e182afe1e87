//! The calls for concurrent requests.

use serde_json::{Map, Value, json};

use crate::Answer;
use crate::arguments::{bytes, shown, text};

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/0.6/calls", world: "caller" });
}

use bindings::millstream::calls::calls;

pub fn make(name: &str, call: &Value) -> Option<Answer> {
    match name {
        "calls.start" => Some(Ok(start(call).into())),
        "calls.next" => Some(next()),
        _ => None,
    }
}

fn start(call: &Value) -> u32 {
    let headers = call["headers"].as_array().into_iter().flatten();
    calls::start(&calls::Request {
        method: text(&call["method"]),
        url: text(&call["url"]),
        headers: headers.map(|header| (text(&header["name"]), text(&header["value"]))).collect(),
        body: bytes(&call["body"]),
        timeout_ms: call["timeout_ms"].as_u64().and_then(|millis| millis.try_into().ok()),
        offset: call["offset"].as_i64(),
    })
}

fn next() -> Answer {
    let Some(calls::Answer { call, outcome }) = calls::next() else { return Ok(Value::Null) };
    let calls::Response { status, headers, body } = outcome.map_err(|error| match error {
        calls::Error::Stopping => ("stopping", String::new()),
        calls::Error::NotGranted(says) => ("not-granted", says),
        calls::Error::Invalid(says) => ("invalid", says),
        calls::Error::Unavailable(says) => ("unavailable", says),
    })?;
    let headers: Map<String, Value> = headers.into_iter().map(|(name, value)| (name, value.into())).collect();
    Ok(json!({"call": call, "status": status, "headers": headers, "body": shown(Some(&body))}))
}
