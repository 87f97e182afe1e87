//! The beginning of a line: the virtual host, the client, and the user.

use std::net::IpAddr;

use millstream_sdk::find_byte;

use crate::line::{Line, LineError, excerpt};

/// The fields before the time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Start<'a> {
    /// The virtual host, if it is the first field.
    pub(crate) host: Option<&'a [u8]>,
    pub(crate) client: &'a [u8],
    pub(crate) user: &'a [u8],
}

impl<'a> Start<'a> {
    /// Takes the line up to the bracket that opens the time, and skips the bracket. The name of a user may have spaces,
    /// but only if the field before it is a plain `-`. Otherwise the fields could be mistaken for others.
    pub(crate) fn parse(rest: &mut Line<'a>, line: &[u8]) -> Result<Self, LineError> {
        let parsed = rest.until(b" [").and_then(|start| Self::read(Line::new(start).ok()?));
        parsed.ok_or_else(|| LineError::Start(excerpt(line)))
    }

    fn read(mut start: Line<'a>) -> Option<Self> {
        let (host, client) = host_and_client(&mut start)?;
        let ident = start.word("ident").ok()?;
        let user = start.rest;
        let is_plain = !user.is_empty() && (ident == b"-" || !user.contains(&b' '));
        is_plain.then_some(Self { host, client, user })
    }
}

/// Returns the virtual host, if there is one, and the client. Of two addresses, the first one is the client for which a
/// proxy forwarded the request.
fn host_and_client<'a>(start: &mut Line<'a>) -> Option<(Option<&'a [u8]>, &'a [u8])> {
    let first = address(start)?;
    let mut behind = *start;
    let Some(second) = address(&mut behind) else { return Some((None, first)) };
    let is_second = second != b"-" && (is_ip(second) || is_host_and_port(first) && has_two_words(behind));
    if !is_second {
        return Some((None, first));
    }
    *start = behind;
    Some(match first {
        b"-" => (None, second),
        first if is_ip(first) => (None, first),
        first => (Some(first), second),
    })
}

/// Takes a host or an address. In a list, each proxy has added the address from which it got the request, so the first
/// one is the client's.
fn address<'a>(start: &mut Line<'a>) -> Option<&'a [u8]> {
    let first = start.word("client").ok()?;
    let mut last = first;
    while last.ends_with(b",") {
        last = start.word("client").ok()?;
    }
    Some(&first[..find_byte(first, *b",").unwrap_or(first.len())])
}

fn is_ip(word: &[u8]) -> bool {
    str::from_utf8(word).is_ok_and(|word| word.parse::<IpAddr>().is_ok())
}

fn is_host_and_port(word: &[u8]) -> bool {
    let mut parts = word.split(|&byte| byte == b':');
    let (host, port) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    !host.is_empty() && !port.is_empty() && port.iter().all(u8::is_ascii_digit) && parts.next().is_none()
}

fn has_two_words(mut line: Line<'_>) -> bool {
    line.word("ident").is_ok() && !line.is_at_end()
}
