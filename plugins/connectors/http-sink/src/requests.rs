//! The settings, the request for a record, and the meaning of its response.

use std::hash::Hasher as _;

use http_endpoint::{BasicAuth, Headers, Query, RequestTemplate, is_json, refusal};
use millstream_sdk::calls::{Request, Response};
use millstream_sdk::prelude::*;
use serde::Deserialize;
use serde_json::Value;
use siphasher::sip::SipHasher13;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
struct Config {
    /// The URL, with placeholders like {key} after the host. The host must be granted.
    url: String,
    /// GET, POST, PUT, PATCH or DELETE. Default: POST.
    method: Option<String>,
    /// JSON whose texts may have placeholders. Default: the record's value.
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
    /// The handling of a record without a value. `delete` sends DELETE to the URL, and accepts 404 and 410.
    /// Default: `reject`.
    #[serde(default)]
    tombstones: Tombstones,
}

http_endpoint::impl_endpoint!(Config);

#[derive(Clone, Copy, Default, PartialEq, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Tombstones {
    #[default]
    Reject,
    Skip,
    Delete,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(try_from = "Config")]
pub(crate) struct Requests {
    config: Config,
    method: String,
    write: RequestTemplate,
    delete: RequestTemplate,
}

impl TryFrom<Config> for Requests {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        let Config { url, method, body, text, form, tombstones, .. } = &config;
        if *tombstones == Tombstones::Delete && (!url.contains("{key}") || url.contains("{value")) {
            return Err("`tombstones: delete` needs a `url` with {key}, and without {value}".to_owned());
        }
        let reason = |error: Error| error.reason().to_owned();
        let method = method.as_deref().unwrap_or("POST").to_uppercase();
        let write = RequestTemplate::new(&method, url, body.as_ref(), text.as_deref(), form.as_deref())
            .map_err(reason)?;
        let delete = RequestTemplate::new("DELETE", url, None, None, None).map_err(reason)?;
        Ok(Self { config, method, write, delete })
    }
}

impl Requests {
    /// Returns the URL whose content the record replaces.
    pub(crate) fn resource(&self, message: &Message) -> Option<String> {
        matches!(self.method.as_str(), "PUT" | "PATCH").then(|| self.write.url(message).ok()?.ok())?
    }

    /// Returns none for a record that is skipped.
    pub(crate) fn of(&self, message: &Message) -> Result<Option<Request>> {
        let template = match self.config.tombstones {
            _ if !message.is_tombstone() => &self.write,
            Tombstones::Reject => {
                return Err(Error::reject("it is a tombstone: set `tombstones` to skip or delete"));
            }
            Tombstones::Skip => return Ok(None),
            Tombstones::Delete => &self.delete,
        };
        let mut request = template.fill(&self.config.endpoint(), message)?.map_err(Error::reject)?;
        if !template.has_body() && !matches!(request.method(), "GET" | "DELETE") {
            request = self.with_default(request.body(message.value()), "content-type", content_type(message));
        }
        let key = self.key(message.before_replay().as_ref().unwrap_or(message), request.sent_body());
        Ok(Some(self.with_default(request.for_message(message), "idempotency-key", &key)))
    }

    /// Services remember keys while a node is upgraded. So this is the key of release 0.4, byte by byte, and not the host's.
    fn key(&self, message: &Message, body: &[u8]) -> String {
        let mut hash = SipHasher13::new();
        for text in [&self.config.url, &self.method, &message.topic] {
            hash.write(text.as_bytes());
            hash.write(&[0xff]);
        }
        // The timestamp tells a topic from an earlier one of the same name.
        hash.write(&message.timestamp.to_le_bytes());
        hash.write(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes());
        hash.write(body);
        format!("{:016x}-{}-{}", hash.finish(), message.partition, message.offset)
    }

    fn with_default(&self, request: Request, name: &str, value: &str) -> Request {
        if self.config.headers.has(name) { request } else { request.header(name, value) }
    }

    pub(crate) fn check(&self, message: &Message, response: &Response) -> Result<()> {
        match response.status() {
            200..300 => Ok(()),
            // A delete may be repeated.
            404 | 410 if message.is_tombstone() || self.method == "DELETE" => Ok(()),
            status @ (300..400 | 404 | 405) if !self.config.url.contains('{') => {
                Err(Error::stop(format!("the service answers {status}: check `url` and `method`")))
            }
            status => Err(refusal(status)),
        }
    }
}

fn content_type(message: &Message) -> &'static str {
    match message.text() {
        Ok(text) if is_json(text) => "application/json",
        Ok(_) => "text/plain; charset=utf-8",
        Err(_) => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_the_one_that_release_0_4_has_sent() {
        let requests: Requests =
            serde_json::from_str(r#"{"url": "http://127.0.0.1:42951/up-sink"}"#).unwrap();
        let mut message = Message::default();
        message.topic = "up-sink.in".to_owned();
        message.offset = 1;
        message.timestamp = 1_700_000_000_000;
        assert_eq!(requests.key(&message, br#"{"n":1}"#), "6ced858cf65a9416-0-1");
    }
}
