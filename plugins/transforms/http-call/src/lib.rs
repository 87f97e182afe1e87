//! Asks a service about each record, and adds its answer as a field. `docs/guides/calls.md` describes the settings.

use http_endpoint::{BasicAuth, Found, Headers, Query, RequestTemplate, is_json, refusal, text_of};
use millstream_sdk::calls::{Calls, Request, Response};
use millstream_sdk::description::{Description, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::{Expected, JsonFields};
use serde::Deserialize;
use serde_json::Value;

/// As much as the host takes.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
struct Config {
    /// The URL, with placeholders like {value.id} after the host. The host must be granted.
    url: String,
    /// GET, POST, PUT, PATCH or DELETE. Default: POST with a body, otherwise GET.
    method: Option<String>,
    /// JSON whose texts may have placeholders.
    body: Option<Value>,
    /// A body of plain text, with placeholders.
    text: Option<String>,
    /// A body like "q={value.text}&to=de", sent as a form.
    form: Option<String>,
    /// The name of a granted secret, sent as a bearer token.
    token: Option<String>,
    /// {user, password: {secret: NAME}}: Basic authentication. `user` can be a secret too, and `password` is optional.
    basic_auth: Option<BasicAuth>,
    /// {NAME: VALUE}; a value is a text, {secret: NAME}, or {secret: NAME, prefix: "Token "}. They replace the default
    /// User-Agent and Content-Type.
    #[serde(default)]
    headers: Headers,
    /// {PARAMETER: {secret: NAME}}: keys in the URL's query.
    #[serde(default)]
    query: Query,
    /// The path of the wanted field in the response. Default: the whole response.
    select: Option<String>,
    /// The field that gets the response. A response that is not JSON becomes a text. Default: `response`.
    #[serde(rename = "as")]
    field: Option<String>,
    /// The handling of a record if a placeholder has no value, the status is 404 or 410, or `select` finds nothing.
    /// `keep` sets the field to null. Default: `reject`.
    #[serde(default)]
    missing: Missing,
    /// The handling of a record whose call fails after all retries. Default: `wait`.
    #[serde(default)]
    unavailable: Unavailable,
}

http_endpoint::impl_endpoint!(Config);

#[derive(Clone, Copy, Default, PartialEq, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Missing {
    #[default]
    Reject,
    Keep,
    Drop,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Unavailable {
    #[default]
    Wait,
    Reject,
}

struct Http {
    config: Config,
    template: RequestTemplate,
    selected: JsonFields,
    answered: Expected,
    calls: Calls,
    /// False if a secret could not be read for a request of the batch. No record is to blame for that.
    has_secrets: bool,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let keeps_records = config.missing != Missing::Drop;
    Ok(Description { keeps_records, keeps_time: true, reads: Reads::Json, ..Description::default() })
}

#[transform]
impl Transform for Http {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let Config { url, method, body, text, form, .. } = &config;
        let usual = if body.is_some() || text.is_some() || form.is_some() { "POST" } else { "GET" };
        let method = method.as_deref().unwrap_or(usual);
        let template = RequestTemplate::new(method, url, body.as_ref(), text.as_deref(), form.as_deref())?;
        if config.select.as_ref().is_some_and(|path| path.contains('[') && !path.starts_with('/')) {
            return Err(Error::stop("`select` has brackets: name an element like choices.0.text"));
        }
        let mut selected = JsonFields::default();
        config.select.as_ref().map(|path| selected.add(path)).transpose().map_err(Error::stop)?;
        let answered = Expected::named("an answer of the service");
        Ok(Self { config, template, selected, answered, calls: Calls::default(), has_secrets: true })
    }

    fn begin_batch<'a>(&mut self, records: impl Iterator<Item = Record<'a>>) {
        // Other records could not take an answer.
        let objects = records.filter(|record| record.json_object().is_ok());
        self.has_secrets = true;
        self.calls = Calls::start(objects, |record| {
            let request = self.request(record);
            self.has_secrets &= !matches!(request, Err(Error::Retry(_)));
            Ok(request?.ok())
        });
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if record.value().is_none() {
            out.keep(&record);
            return Ok(());
        }
        let mut object = record.json_object()?;
        let answer = match self.calls.response(&record) {
            Ok(Some(response)) => self.answer(&response)?,
            Ok(None) => Err(self.request(&record)?.err().unwrap_or_default()),
            Err(Error::Retry(reason))
                if self.has_secrets && self.config.unavailable == Unavailable::Reject =>
            {
                return Err(Error::Reject(reason));
            }
            Err(error) => return Err(error),
        };
        self.answered.note(answer.is_ok());
        let field = self.config.field.as_deref().unwrap_or("response");
        match (answer, self.config.missing) {
            (Ok(json), _) => object.set_json(field, &json)?,
            (Err(_), Missing::Keep) => object.set(field, &())?,
            (Err(_), Missing::Drop) => return Ok(()),
            (Err(why), Missing::Reject) => {
                return Err(Error::reject(format!("{why} (`missing: keep` writes null instead)")));
            }
        }
        out.record(&record).value(&object).emit()
    }
}

impl Http {
    fn request(&self, record: &Record<'_>) -> Found<Request> {
        let request = self.template.fill(&self.config.endpoint(), record)?;
        Ok(request.map(|request| request.body_bytes_max(RESPONSE_BYTES_MAX)))
    }

    /// Returns the JSON for the field.
    fn answer(&self, response: &Response) -> Found<String> {
        match response.status() {
            200..300 => {}
            status @ (404 | 410) => return Ok(Err(format!("the service answers {status}"))),
            status => return Err(refusal(status)),
        }
        let text = text_of(response).map_err(Error::reject)?;
        let json = if text.is_empty() { "null" } else { text.trim() };
        let is_declared =
            response.header("content-type").is_some_and(|kind| kind.to_lowercase().contains("json"));
        let needs_json = is_declared || self.config.select.is_some();
        let is_json = is_json(json);
        Ok(match &self.config.select {
            _ if needs_json && !is_json => return Err(Error::reject("the answer is not JSON")),
            Some(path) => {
                let found = self.selected.find(Some(json.as_bytes()))?[0];
                found.map(on_one_line).ok_or_else(|| format!("the answer has no field {path}"))
            }
            None if is_json && (is_declared || text.is_empty() || json.starts_with(['{', '['])) => {
                Ok(on_one_line(json))
            }
            None => Ok(Value::from(text).to_string()),
        })
    }
}

/// No string of valid JSON has a line break, so the lines can be trimmed.
fn on_one_line(json: &str) -> String {
    json.split(['\n', '\r']).map(str::trim_ascii).collect()
}

#[cfg(test)]
mod tests;
