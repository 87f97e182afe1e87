//! The sink: commits records after the broker has acknowledged their messages.

use std::collections::BTreeMap;
use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector;

use crate::config::{Config, check_topic};
use crate::headers::{self, Properties};
use crate::packet::{self, FAILURE, PUBLISH_QOS_1, Packet, sized};
use crate::session::{Lifetime, Session};

/// A message's id is its place in its poll, so this must stay below 65,535.
const POLLED_MAX: u32 = 1_000;
/// The limit of unacknowledged messages if the broker states none.
const IN_FLIGHT: u16 = 20;

pub(crate) fn run(sink: &mut Sink, config: &Config) -> Result<()> {
    let mut session = Session::open(config, Lifetime::Connection)?;
    let in_flight_max = usize::from(session.limits.in_flight.unwrap_or(IN_FLIGHT).max(1));
    connector::set_status("connected", &[]);
    let mut has_warned = false;
    loop {
        let messages = sink.poll(POLLED_MAX, Duration::from_secs(1))?;
        let mut in_flight = BTreeMap::new();
        for (id, message) in (1_u16..).zip(&messages) {
            match write(&mut session, config, id, message) {
                Ok(skipped) => {
                    in_flight.insert(id, message);
                    report_skipped(&skipped, &mut has_warned)?;
                }
                Err(reason) => {
                    // With `on_error: stop`, a rejection commits the records before it.
                    settle(sink, &mut session, &mut in_flight, 0)?;
                    sink.reject(message, reason)?;
                }
            }
            settle(sink, &mut session, &mut in_flight, in_flight_max - 1)?;
        }
        settle(sink, &mut session, &mut in_flight, 0)?;
        sink.commit()?;
        session.exchange(Duration::ZERO)?;
    }
}

fn report_skipped(headers: &[&str], has_warned: &mut bool) -> Result<()> {
    let Some(name) = headers.first() else { return Ok(()) };
    if !std::mem::replace(has_warned, true) {
        log::warn(format!(
            "the header {name:?} is left out: MQTT takes only text of up to 65,535 bytes without control \
             characters. `headers_skipped` counts such headers"
        ));
    }
    metrics::counter("headers_skipped", headers.len() as u64)
}

/// Queues a message. Returns the names of the headers that it lacks.
fn write<'m>(
    session: &mut Session<'_>,
    config: &Config,
    id: u16,
    message: &'m Message,
) -> Result<Vec<&'m str>, String> {
    let topic = topic(config.publish.as_deref().unwrap_or_default(), &message.topic, message.key())?;
    let properties = match config.carries_headers() {
        true => headers::write(message.headers(), message.value())?,
        false => Properties { bytes: session.no_properties().to_vec(), skipped: Vec::new() },
    };
    let parts = [&sized(topic.as_bytes()), &id.to_be_bytes()[..], &properties.bytes, message.value()];
    let start = session.output.len();
    packet::write(&mut session.output, PUBLISH_QOS_1 | u8::from(config.retain), &parts);
    let size = session.output.len() - start;
    if let Some(max) = session.limits.packet_bytes.filter(|max| size > *max as usize) {
        session.output.truncate(start);
        return Err(format!("the message has {size} bytes, and the MQTT broker takes at most {max}"));
    }
    Ok(properties.skipped)
}

/// Waits until at most `left` messages are unacknowledged.
fn settle(
    sink: &mut Sink,
    session: &mut Session<'_>,
    in_flight: &mut BTreeMap<u16, &Message>,
    left: usize,
) -> Result<()> {
    while in_flight.len() > left {
        for packet in session.await_packets()? {
            let Packet::PubAck { id, code } = packet else { continue };
            let Some(message) = in_flight.remove(&id).filter(|_| code >= FAILURE) else { continue };
            let reason = packet::reason(code);
            match code {
                // The topic, the size or the payload of this message.
                0x87 | 0x90 | 0x95 | 0x99 => {
                    sink.reject(message, format!("the MQTT broker refuses the message: {reason}"))?;
                }
                _ => return Err(session.retry(format_args!("refuses a message: {reason}"))),
            }
        }
    }
    Ok(())
}

fn topic(template: &str, kafka_topic: &str, key: Option<&[u8]>) -> Result<String, String> {
    let mut topic = template.replace("{topic}", kafka_topic);
    if topic.contains("{key}") {
        let key = key.ok_or("the record has no key for the MQTT topic")?;
        topic = topic.replace("{key}", str::from_utf8(key).map_err(|_| "the record's key is not UTF-8")?);
    }
    if topic.starts_with('$') && !template.starts_with('$') {
        return Err("the MQTT topic would begin with $, which brokers keep for themselves".into());
    }
    check_topic(&topic).map_err(|reason| format!("the MQTT topic {reason}"))?;
    Ok(topic)
}

#[cfg(test)]
mod tests {
    use super::topic;

    #[test]
    fn a_key_stays_text_in_the_topic() {
        assert_eq!(topic("{topic}/{key}", "t", Some(b"{topic}/{key}")).unwrap(), "t/{topic}/{key}");
        assert_eq!(topic("fixed", "t", None).unwrap(), "fixed");
        for key in [None, Some(&b"#"[..]), Some(b"\xff"), Some(b"$SYS/x"), Some(b"")] {
            assert!(topic("{key}", "t", key).is_err(), "{key:?}");
        }
    }
}
