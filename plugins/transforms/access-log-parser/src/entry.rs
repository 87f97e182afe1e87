//! The fields of a parsed line.

use millstream_sdk::JsonWriter;

use crate::line::{Line, LineError, excerpt, optional};
use crate::quoted::{Closing, unescape};
use crate::request::Request;
use crate::start::Start;
use crate::time::Time;

/// Room for the JSON of most entries.
const JSON_BYTES: usize = 768;

/// An entry of an access log. The fields in quotes still have their escapes.
#[derive(Clone, Debug)]
pub(crate) struct Entry<'a> {
    /// The virtual host, if the log has it.
    host: Option<&'a [u8]>,
    pub(crate) client: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    pub(crate) time: Time,
    request: &'a [u8],
    status: u16,
    bytes: u64,
    referrer: Option<&'a [u8]>,
    agent: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    /// Parses `client ident user [time] "request" status bytes`, and in the combined format also `"referrer" "agent"`.
    /// Servers may add more fields after the size and at the end, which are skipped.
    pub(crate) fn parse(line: &'a [u8]) -> Result<Self, LineError> {
        let mut rest = Line::new(line)?;
        let start = Start::parse(&mut rest, line)?;
        let time = rest.until(b"]").ok_or(LineError::Missing("end of the time"))?;
        let time = Time::parse(time)?;
        let space = rest.until(b" ").ok_or(LineError::Missing("request"))?;
        if !space.is_empty() {
            return Err(LineError::NotQuoted { field: "request", found: excerpt(space) });
        }
        let request = rest.quoted("request", Closing::BeforeStatus)?;
        let status = status(rest.word("status")?)?;
        let bytes = bytes(rest.word("size")?)?;
        rest.skip_unquoted();
        let (referrer, agent) = if rest.is_at_end() {
            (None, None)
        } else {
            let referrer = rest.quoted("referrer", Closing::BeforeQuote)?;
            (Some(referrer), Some(rest.quoted("agent", Closing::AtEnd)?))
        };
        Ok(Self {
            host: start.host,
            client: optional(start.client),
            user: optional(start.user),
            time,
            request,
            status,
            bytes,
            referrer: referrer.and_then(optional),
            agent: agent.and_then(optional),
        })
    }

    pub(crate) fn to_json(&self) -> JsonWriter {
        let request = Request::parse(self.request);
        let mut json = JsonWriter::with_capacity(JSON_BYTES);
        if self.host.is_some() {
            json.text("host", self.host);
        }
        json.text("client", self.client);
        json.text("user", self.user);
        json.text("time", Some(self.time.to_rfc3339(&mut [0; _])));
        json.integer("time_ms", self.time.epoch_ms());
        json.text("method", request.map(|request| request.method));
        json.text("path", request.map(|request| unescape(request.path)).as_deref());
        json.text("query", request.and_then(|request| request.query).map(unescape).as_deref());
        json.text("protocol", request.and_then(|request| request.protocol).map(unescape).as_deref());
        if let (None, Some(invalid)) = (request, optional(self.request)) {
            json.text("request", Some(&unescape(invalid)));
        }
        json.integer("status", self.status);
        json.integer("bytes", self.bytes);
        json.text("referrer", self.referrer.map(unescape).as_deref());
        json.text("agent", self.agent.map(unescape).as_deref());
        json
    }
}

fn status(word: &[u8]) -> Result<u16, LineError> {
    match *word {
        [a @ b'0'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9'] => {
            Ok([a, b, c].iter().fold(0, |status, digit| status * 10 + u16::from(digit - b'0')))
        }
        _ => Err(LineError::Status(excerpt(word))),
    }
}

fn bytes(word: &[u8]) -> Result<u64, LineError> {
    if word == b"-" {
        return Ok(0);
    }
    let digits = if word.iter().all(u8::is_ascii_digit) { str::from_utf8(word).ok() } else { None };
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| LineError::Bytes(excerpt(word)))
}
