//! Tests of the registry through its HTTP API, over a log in memory.

mod access;
mod api;
mod memory_log;
mod model;
mod records;

use std::sync::Arc;

use millstream_client::Operation;
use serde_json::{Value, json};

use self::memory_log::MemoryLog;
use crate::{Registry, Request, Rights};

/// A client's permissions, each like `READ orders`, with `cluster` for the whole registry. None stands for all.
struct Granted(Option<&'static [&'static str]>);

impl Rights for Granted {
    fn may(&self, operation: Operation, subject: Option<&str>) -> bool {
        let needed = format!("{operation} {}", subject.unwrap_or("cluster"));
        self.0.is_none_or(|granted| granted.contains(&needed.as_str()))
    }

    fn client(&self) -> String {
        "User:alice".to_owned()
    }
}

#[derive(Clone)]
struct Client {
    registry: Arc<Registry>,
    rights: Arc<Granted>,
}

impl Client {
    fn new() -> Self {
        Self::of(&MemoryLog::default())
    }

    /// Returns a client of a broker that has just started.
    fn of(log: &MemoryLog) -> Self {
        Self { registry: Arc::new(Registry::new(log.clone())), rights: Arc::new(Granted(None)) }
    }

    fn with(&self, granted: &'static [&'static str]) -> Self {
        Self { rights: Arc::new(Granted(Some(granted))), ..self.clone() }
    }

    /// Sends `METHOD TARGET`, and returns the body of the answer, or else its error code.
    async fn send(&self, line: &str, body: Value) -> Result<Value, u64> {
        let (method, target) = line.split_once(' ').unwrap();
        let request = Request { method: method.into(), target: target.into(), body: body.to_string().into() };
        let answer = self.registry.answer(request, self.rights.clone()).await;
        let body: Value = serde_json::from_slice(&answer.body).unwrap();
        if answer.status == 200 {
            return Ok(body);
        }
        assert_eq!(body.as_object().unwrap().keys().collect::<Vec<_>>(), ["error_code", "message"]);
        assert!(body["error_code"].to_string().starts_with(&answer.status.to_string()), "{body}");
        Err(body["error_code"].as_u64().unwrap())
    }

    /// Returns the id and the version.
    async fn register(&self, subject: &str, body: Value) -> Result<(u64, u64), u64> {
        let answer = self.send(&format!("POST /subjects/{subject}/versions"), body).await?;
        Ok((answer["id"].as_u64().unwrap(), answer["version"].as_u64().unwrap()))
    }

    /// Runs lines like `METHOD TARGET [BODY] -> ANSWER`. An answer is JSON, or `!` and an error code.
    async fn check(&self, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (request, expected) = line.split_once(" -> ").unwrap();
            let (request, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
            let expected = match expected.strip_prefix('!') {
                Some(code) => Err(code.parse().unwrap()),
                None => Ok(serde_json::from_str(expected).unwrap()),
            };
            assert_eq!(
                self.send(request, serde_json::from_str(body).unwrap_or_default()).await,
                expected,
                "{line}"
            );
        }
    }
}

/// Returns the request for an Avro record with fields of the type int. A name that ends with `?` has a default.
fn record(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "int", "default": 0 }),
        None => json!({ "name": name, "type": "int" }),
    };
    let fields: Vec<Value> = fields.iter().map(field).collect();
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() })
}

/// Returns the request for a schema that uses the record `R` of a subject.
fn list_of(subject: &str, version: i32) -> Value {
    let references = [json!({ "name": "R", "subject": subject, "version": version })];
    json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": references })
}
