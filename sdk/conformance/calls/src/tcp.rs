//! The calls for TCP, of contract 0.5. They use the connection that was opened last.

use std::cell::RefCell;

use serde_json::{Value, json};

use self::bindings::millstream::tcp::tcp::{self, Connection, Error};
use crate::Answer;
use crate::arguments::{bytes, shown, text, u32_of};

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/0.5/tcp", world: "tcp-user" });
}

/// The timeout of a call that names none.
const TIMEOUT_MS: u32 = 30_000;

thread_local! {
    static OPEN: RefCell<Vec<Connection>> = const { RefCell::new(Vec::new()) };
}

pub fn make(name: &str, call: &Value) -> Option<Answer> {
    let timeout_ms = call.get("timeout_ms").map_or(TIMEOUT_MS, u32_of);
    let answer = match name.strip_prefix("tcp.")? {
        "connect" => connect(call, timeout_ms),
        function => OPEN.with_borrow(|open| use_connection(open.last()?, function, call, timeout_ms))?,
    };
    Some(answer.map_err(|error| match error {
        Error::Stopping => ("stopping", String::new()),
        Error::NotGranted(says) => ("not-granted", says),
        Error::Invalid(says) => ("invalid", says),
        Error::TimedOut(says) => ("timed-out", says),
        Error::Closed(says) => ("closed", says),
        Error::Tls(says) => ("tls", says),
        Error::Unavailable(says) => ("unavailable", says),
    }))
}

/// Closes all connections, and opens `times` new ones.
fn connect(call: &Value, timeout_ms: u32) -> Result<Value, Error> {
    OPEN.take();
    let address = text(&call["address"]);
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let host = call["host"].as_str().unwrap_or(host);
    let open = |_| tcp::connect(host, port.parse().unwrap_or_default(), timeout_ms);
    OPEN.set((0..call["times"].as_u64().unwrap_or(1)).map(open).collect::<Result<_, _>>()?);
    Ok(Value::Null)
}

fn use_connection(
    connection: &Connection,
    function: &str,
    call: &Value,
    timeout_ms: u32,
) -> Option<Result<Value, Error>> {
    let done = |()| Value::Null;
    Some(match function {
        "connection.read" => {
            connection.read(u32_of(&call["max_bytes"]), timeout_ms).map(|read| shown(Some(&read)))
        }
        "connection.write" => {
            connection.write(&bytes(&call["bytes"]).unwrap_or_default(), timeout_ms).map(done)
        }
        "connection.start-tls" => connection.start_tls(timeout_ms).map(done),
        "connection.requires-tls" => Ok(json!(connection.requires_tls())),
        "connection.channel-binding" => Ok(json!(connection.channel_binding().map(hex::encode))),
        _ => return None,
    })
}
