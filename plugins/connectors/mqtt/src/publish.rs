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

/// The messages of a poll that are neither acknowledged nor rejected, by id.
type Unsettled<'m> = BTreeMap<u16, &'m Message>;

pub(crate) fn run(sink: &mut Sink, config: &Config) -> Result<()> {
    let mut session = Session::open(config, Lifetime::Connection)?;
    let in_flight_max = usize::from(session.limits.in_flight.unwrap_or(IN_FLIGHT).max(1));
    connector::set_status("connected", &[]);
    let mut has_warned = false;
    loop {
        let messages = sink.poll(POLLED_MAX, Duration::from_secs(1))?;
        let mut unsettled: Unsettled<'_> = (1_u16..).zip(&messages).collect();
        let mut outcome = publish(sink, &mut session, config, &mut unsettled, in_flight_max, &mut has_warned);
        // A broker may disconnect when it refuses a message, so a repeated poll would never get past that one. The rest is
        // sent one by one, because a disconnect can lose the answers to earlier messages.
        let mut left = usize::MAX;
        while matches!(outcome, Err(Error::Retry(_))) && unsettled.len() < left {
            left = unsettled.len();
            session = Session::open(config, Lifetime::Connection)?;
            outcome = publish(sink, &mut session, config, &mut unsettled, 1, &mut has_warned);
        }
        outcome?;
        sink.commit()?;
        session.exchange(Duration::ZERO)?;
    }
}

fn publish(
    sink: &mut Sink,
    session: &mut Session<'_>,
    config: &Config,
    unsettled: &mut Unsettled<'_>,
    in_flight_max: usize,
    has_warned: &mut bool,
) -> Result<()> {
    for (id, message) in unsettled.clone() {
        match write(session, config, id, message) {
            Ok(skipped) => report_skipped(&skipped, has_warned)?,
            Err(reason) => {
                // With `on_error: stop`, a rejection commits the records before it.
                settle(sink, session, unsettled, id - 1, 0)?;
                sink.reject(message, reason)?;
                unsettled.remove(&id);
            }
        }
        settle(sink, session, unsettled, id, in_flight_max - 1)?;
    }
    settle(sink, session, unsettled, u16::MAX, 0)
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

/// Waits until at most `left` of the messages up to `last_sent` are unacknowledged.
fn settle(
    sink: &mut Sink,
    session: &mut Session<'_>,
    unsettled: &mut Unsettled<'_>,
    last_sent: u16,
    left: usize,
) -> Result<()> {
    while unsettled.range(..=last_sent).count() > left {
        for packet in session.await_packets()? {
            let Packet::PubAck { id, code } = packet else { continue };
            let Some(&message) = unsettled.get(&id).filter(|_| id <= last_sent) else { continue };
            let reason = || packet::reason(code);
            match code {
                ..FAILURE => {}
                // The topic, the size or the payload of this message.
                0x87 | 0x90 | 0x95 | 0x99 => {
                    sink.reject(message, format!("the MQTT broker refuses the message: {}", reason()))?;
                }
                _ => return Err(session.retry(format_args!("refuses a message: {}", reason()))),
            }
            unsettled.remove(&id);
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
