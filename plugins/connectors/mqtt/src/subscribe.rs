//! The source: a lasting session whose messages are acknowledged after they are in the topic.

use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::{self, Figure};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::filters;
use crate::headers::RETAINED;
use crate::packet::{self, FAILURE, PUBACK, Packet, SUBSCRIBE, UNSUBSCRIBE, sized};
use crate::session::{Lifetime, Session};

const SESSION_LOST: &str = "subscribed, but the broker had lost the session: messages may be missing";

/// The session that the broker should have.
#[derive(Default, Deserialize, Serialize)]
struct Position {
    client_id: String,
    filters: Vec<String>,
    /// How often the broker had lost it.
    sessions_lost: u64,
}

pub(crate) fn run(source: &mut Source, config: &Config) -> Result<()> {
    let client_id = client_id(config);
    filters::overlap_warning(&config.subscribe).into_iter().for_each(log::warn);
    let saved: Position =
        source.load_position()?.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let mut session = Session::open(config, Lifetime::Lasting(&client_id))?;
    // With another client id, the messages that were queued for the former one are missing, too.
    let is_lost = !saved.client_id.is_empty() && !session.was_kept;
    if is_lost {
        log::warn(
            "the MQTT broker has lost the session: messages that were published in the meantime are missing",
        );
    }
    let sessions_lost = saved.sessions_lost + u64::from(is_lost);
    // Filters stay in the position until the broker has answered the SUBSCRIBE that follows their UNSUBSCRIBE.
    let mut position = Position { client_id, filters: config.subscribe.clone(), sessions_lost };
    for filter in saved.filters.into_iter().filter(|filter| !config.subscribe.contains(filter)) {
        let properties = session.no_properties();
        let id = (position.filters.len() as u16 + 2).to_be_bytes();
        packet::write(&mut session.output, UNSUBSCRIBE, &[&id, properties, &sized(filter.as_bytes())]);
        position.filters.push(filter);
    }
    source.save_position(serde_json::to_vec(&position)?)?;
    position.filters.truncate(config.subscribe.len());
    ask_for(&mut session, &config.subscribe, !config.connection.legacy);
    let mut status = "subscribing";
    loop {
        let mut acknowledgements = Vec::new();
        let packets = session.exchange(Duration::from_secs(1))?;
        let has_packets = !packets.is_empty();
        for packet in packets {
            match packet {
                Packet::Publish { id, topic, payload, headers, is_retained } => {
                    let mut message = Outgoing::new(payload).key(topic);
                    for (name, value) in headers.into_iter().filter(|_| config.carries_headers()) {
                        message = message.header(name, value);
                    }
                    source.send(if is_retained { message.header(RETAINED, "true") } else { message })?;
                    id.into_iter()
                        .for_each(|id| packet::write(&mut acknowledgements, PUBACK, &[&id.to_be_bytes()]));
                }
                Packet::SubAck { codes } => {
                    check_granted(&config.subscribe, &codes)?;
                    source.save_position(serde_json::to_vec(&position)?)?;
                    status = if sessions_lost == 0 { "subscribed" } else { SESSION_LOST };
                }
                _ => {}
            }
        }
        if has_packets {
            source.flush()?;
            session.output.extend(acknowledgements);
            session.flush()?;
        }
        let lost = [Figure::count("sessions lost", sessions_lost)];
        connector::set_status(status, &lost[..usize::from(sessions_lost > 0)]);
    }
}

/// Subscribes, and returns when the broker has granted all filters.
pub(crate) fn try_filters(session: &mut Session<'_>, filters: &[String]) -> Result<()> {
    ask_for(session, filters, false);
    loop {
        for packet in session.await_packets()? {
            if let Packet::SubAck { codes } = packet {
                return check_granted(filters, &codes);
            }
        }
    }
}

/// With `retained_once`, retained messages come only for a subscription that the session does not have yet.
fn ask_for(session: &mut Session<'_>, filters: &[String], retained_once: bool) {
    let options = if retained_once { 0x11 } else { 0x01 };
    let list: Vec<u8> =
        filters.iter().flat_map(|filter| sized(filter.as_bytes()).into_iter().chain([options])).collect();
    let properties = session.no_properties();
    packet::write(&mut session.output, SUBSCRIBE, &[&[0, 1], properties, &list]);
}

fn check_granted(filters: &[String], codes: &[u8]) -> Result<()> {
    let refused = filters.iter().zip(codes).find(|(_, code)| !(1..FAILURE).contains(*code));
    let Some((filter, code)) = refused else { return Ok(()) };
    // Code 0 grants only QoS 0.
    let reason = packet::reason(if *code == 0 { 0x9b } else { *code });
    Err(Error::stop(format_args!("the MQTT broker refuses the subscription {filter:?}: {reason}")))
}

pub(crate) fn client_id(config: &Config) -> String {
    config.client_id.clone().unwrap_or_else(|| {
        let names = connector::identity();
        format!("millstream-{}-{}-{}", names.cluster, names.pipeline, names.name)
    })
}
