//! A transform with state. With each record it makes the calls that its configuration lists for it, and writes their
//! results. `README.md` of the kit describes it.

#![cfg(target_family = "wasm")]

mod comparison;

use std::cell::{Cell, RefCell};

use conformance_calls::{answers, host, state};
use serde_json::{Value, json};

use self::bindings::exports::millstream::plugin::transform::{
    BatchError, BatchInfo, BatchOutput, Guest, Message, MessageBody, Output,
};

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/0.2", world: "transformer" });
}

const KNOWN: [conformance_calls::Calls; 2] = [host, state];

struct Conformance;

thread_local! {
    /// The configuration, and the results of the calls in `init`.
    static STATE: RefCell<(Value, Vec<Value>)> = const { RefCell::new((Value::Null, Vec::new())) };
    static HAS_RETRIED: Cell<bool> = const { Cell::new(false) };
}

impl Guest for Conformance {
    fn init(config: String) -> Result<(), String> {
        let config: Value = serde_json::from_str(&config).map_err(|error| error.to_string())?;
        let report = answers(&config["init"], &KNOWN);
        STATE.set((config, report));
        Ok(())
    }

    fn transform(batch: BatchInfo, messages: Vec<Message>) -> Result<BatchOutput, BatchError> {
        let mut outputs = Vec::new();
        for (message, index) in messages.iter().zip(0..) {
            let seen =
                if batch.topic.starts_with("timer:") { timer(&batch, message) } else { report(message)? };
            let value = Some(seen.to_string().into_bytes());
            let body = Some(MessageBody { key: None, value, headers: Vec::new() });
            outputs.push(Output { index, topic: None, partition: None, timestamp: None, body });
        }
        Ok(BatchOutput { outputs, rejected: Vec::new() })
    }
}

fn timer(batch: &BatchInfo, message: &Message) -> Value {
    let shown =
        |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    json!({
        "topic": batch.topic, "partition": batch.partition, "timestamp": message.timestamp,
        "key": shown(&message.key), "value": shown(&message.value),
    })
}

/// Makes the calls of a record, and returns their results. With the first record, those of `init` come before.
fn report(message: &Message) -> Result<Value, BatchError> {
    let (config, init) = STATE.with_borrow(Clone::clone);
    let is_of_record = |call: &&Value| call["record"].as_i64().unwrap_or_default() == message.offset;
    let calls = config["calls"].as_array().into_iter().flatten().filter(is_of_record).cloned().collect();
    let mut report = if message.offset == 0 { init } else { Vec::new() };
    report.extend(answers(&Value::Array(calls), &KNOWN));
    let fails = |how: &str| config[how]["record"].as_i64() == Some(message.offset);
    if fails("retry") && !HAS_RETRIED.replace(true) {
        return Err(BatchError::Retry("later".to_owned()));
    }
    if fails("trap") {
        answers(&config["trap"]["calls"], &KNOWN);
        panic!("told to trap");
    }
    Ok(Value::Array(report))
}

#[expect(unsafe_code, reason = "generated code")]
mod exported {
    use super::Conformance;

    crate::bindings::export!(Conformance with_types_in crate::bindings);
}
