//! Lines of syslog: RFC 5424, RFC 3164, and the files of rsyslog, which have no priority.
//!
//! ```text
//! <165>1 2026-03-01T10:00:00.003Z web1 shop 4711 ID47 [origin ip="10.0.0.1"] it works
//! <34>Mar  1 10:00:00 web1 sshd[4711]: it works
//! 2026-03-01T10:00:00.123456+01:00 web1 sshd[4711]: it works
//! ```

mod structured;
mod time;

use crate::value::{Fields, Value, quoted, shown};

pub(crate) const NAMES: [&str; 10] =
    ["time", "host", "app", "pid", "priority", "facility", "severity", "msgid", "data", "message"];

const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert clock \
                          local0 local1 local2 local3 local4 local5 local6 local7";
const SEVERITIES: &str = "emerg alert crit err warning notice info debug";
const PRIORITY_MAX: usize = 191;

/// The parts of a line behind its priority.
#[derive(Default)]
struct Parts<'a> {
    time: Option<String>,
    host: Option<&'a str>,
    app: Option<&'a str>,
    pid: Option<&'a str>,
    msgid: Option<&'a str>,
    /// A JSON object.
    data: Option<String>,
    message: &'a str,
}

/// Parses a line. A time without a year gets `year`, or one that follows from the record's `timestamp`.
pub(crate) fn parse(line: &str, year: Option<u16>, timestamp: i64) -> Result<Fields<'_>, String> {
    let (priority, rest) = priority(line)?;
    let parts = match rest.strip_prefix("1 ") {
        Some(rest) => rfc_5424(rest)?,
        None => rfc_3164(rest, year, timestamp)?,
    };
    let name =
        |names: &'static str, at: Option<usize>| Value::from(at.and_then(|at| names.split(' ').nth(at)));
    let values = [
        parts.time.map_or(Value::Null, |time| Value::Text(time.into())),
        parts.host.into(),
        parts.app.into(),
        parts.pid.into(),
        priority.map_or(Value::Null, |priority| Value::Json(priority.to_string().into())),
        name(FACILITIES, priority.map(|priority| priority / 8)),
        name(SEVERITIES, priority.map(|priority| priority % 8)),
        parts.msgid.into(),
        parts.data.map_or(Value::Null, |data| Value::Json(data.into())),
        Some(parts.message).into(),
    ];
    Ok(Fields(NAMES.into_iter().zip(values).collect()))
}

fn priority(line: &str) -> Result<(Option<usize>, &str), String> {
    let Some(rest) = line.strip_prefix('<') else { return Ok((None, line)) };
    let parsed = rest.split_once('>').and_then(|(digits, rest)| Some((digits.parse().ok()?, rest)));
    match parsed {
        Some((priority @ 0..=PRIORITY_MAX, rest)) => Ok((Some(priority), rest)),
        _ => {
            Err(format!("it begins with no priority from <0> to <{PRIORITY_MAX}>: {}", quoted(&shown(line))))
        }
    }
}

/// Returns the next word, and the rest behind its blank.
fn word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

fn rfc_5424(mut rest: &str) -> Result<Parts<'_>, String> {
    let mut next = |what: &str| {
        let (text, after) = word(rest);
        rest = after;
        if text.is_empty() {
            Err(format!("its {what} is missing"))
        } else {
            Ok(Some(text).filter(|text| *text != "-"))
        }
    };
    let (time, host, app) = (next("time")?, next("host")?, next("application")?);
    let (pid, msgid) = (next("process id")?, next("message id")?);
    let time = time.map(|text| time::rfc_3339(text).ok_or_else(|| no_time(text))).transpose()?;
    let (data, message) = match word(rest) {
        ("-", message) => (None, message),
        _ => {
            let reason =
                || format!("its structured data is not like [id name=\"value\"]: {}", quoted(&shown(rest)));
            structured::parse(rest).map(|(data, message)| (Some(data), message)).ok_or_else(reason)?
        }
    };
    Ok(Parts { time, host, app, pid, msgid, data, message: message.trim_start_matches('\u{feff}') })
}

fn rfc_3164(text: &str, year: Option<u16>, timestamp: i64) -> Result<Parts<'_>, String> {
    let text = text.trim_start_matches(' ');
    let (first, rest) = word(text);
    let time =
        time::rfc_3339(first).map(|time| (time, rest)).or_else(|| time::with_month(text, year, timestamp));
    let (time, rest) = time.ok_or_else(|| no_time(text))?;
    // Programs that write to the local socket name no host. An address of IPv6 can end with two colons.
    let (host, rest) = match word(rest.trim_start_matches(' ')) {
        (tag, _) if tag.ends_with(':') && !tag.ends_with("::") => (None, rest.trim_start_matches(' ')),
        (host, rest) => (Some(host).filter(|host| !host.is_empty()), rest),
    };
    let parts = Parts { time: Some(time), host, message: rest, ..Parts::default() };
    let Some((app, pid, message)) = tag(rest) else { return Ok(parts) };
    Ok(Parts { app: Some(app), pid, message: message.strip_prefix(' ').unwrap_or(message), ..parts })
}

/// Reads `app[pid]:` or `app:`, and returns both with the rest.
fn tag(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let (app, rest) = text.split_at(text.find([' ', '[', ':']).filter(|end| *end > 0)?);
    let Some(rest) = rest.strip_prefix('[') else { return Some((app, None, rest.strip_prefix(':')?)) };
    let (pid, rest) = rest.split_once(']').filter(|(pid, _)| !pid.contains(' '))?;
    Some((app, Some(pid), rest.strip_prefix(':').unwrap_or(rest)))
}

fn no_time(text: &str) -> String {
    format!(
        "a time like \"Mar  1 10:00:00\" or \"2026-03-01T10:00:00Z\" is expected at {}",
        quoted(&shown(text))
    )
}
