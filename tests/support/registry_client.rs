//! A client of the schema registry's HTTP API.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_base::testing::patience;
use serde_json::{Value, json};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Clone)]
pub(crate) struct RegistryClient {
    pub(crate) url: String,
    /// `USER:PASSWORD`
    pub(crate) login: Option<String>,
}

impl RegistryClient {
    pub(crate) fn at(admin: impl std::fmt::Display) -> Self {
        Self { url: format!("http://{admin}/registry"), login: None }
    }

    /// Sends `METHOD TARGET`. Returns the body of the answer, or else its error code, which is 0 if there is no answer.
    pub(crate) fn send(&self, line: &str, body: &Value) -> Result<Value, u64> {
        let (method, target) = line.split_once(' ').expect("a method and a target");
        let mut request = ureq::http::Request::builder().method(method).uri(format!("{}{target}", self.url));
        if let Some(login) = &self.login {
            request = request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(login)));
        }
        let agent = crate::http_client::agent(Some(patience()));
        let sent = match body {
            Value::Null => agent.run(request.body(()).expect("a valid request")),
            _ => agent.run(
                request.header("content-type", CONTENT_TYPE).body(body.to_string()).expect("a valid request"),
            ),
        };
        let mut answer = sent.map_err(|_| 0_u64)?;
        let text = answer.body_mut().read_to_string().map_err(|_| 0_u64)?;
        let body: Value = serde_json::from_str(&text).expect("every answer is JSON");
        // The admin listener of a broker that starts has no registry yet.
        if answer.status().is_success() { Ok(body) } else { Err(body["error_code"].as_u64().unwrap_or(0)) }
    }

    pub(crate) fn call(&self, line: &str) -> Result<Value, u64> {
        self.send(line, &Value::Null)
    }

    /// Registers an Avro record with one optional field, and returns its id.
    pub(crate) fn register(&self, subject: &str, field: &str) -> Result<u64, u64> {
        let fields = [json!({ "name": field, "type": "int", "default": 0 })];
        let body =
            json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() });
        let answer = self.send(&format!("POST /subjects/{subject}/versions"), &body)?;
        Ok(answer["id"].as_u64().expect("an id"))
    }
}
