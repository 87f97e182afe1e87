//! Subscribes to an MQTT broker under `sources:`, and publishes to it under `sinks:`, both with QoS 1.
//!
//! **Invariant:** a message is acknowledged on one side only after the other side has stored it.

mod config;
mod filters;
mod headers;
mod packet;
mod publish;
mod session;
mod subscribe;

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::{self, Check};

use config::Config;
use session::{Lifetime, Session};

#[source(sink = publish::run, check = check, stop_warning = stop_warning, leftovers = leftovers, clean_up = clean_up)]
fn mqtt(source: &mut Source, config: &Config) -> Result<()> {
    subscribe::run(source, config)
}

/// Uses a session of its own: with the source's client id, it would disconnect a source that runs.
fn check(check: &mut Check, config: &Config) -> Result<()> {
    let mut session = Session::open(config, Lifetime::Connection)?;
    check.ok(format_args!("connected to the MQTT broker at {}", config.connection.address()));
    if !config.subscribe.is_empty() {
        subscribe::try_filters(&mut session, &config.subscribe)?;
        check.ok("the broker accepts the subscriptions");
        filters::overlap_warning(&config.subscribe).into_iter().for_each(|warning| check.warning(warning));
    }
    Ok(())
}

fn stop_warning(config: &Config) -> Option<String> {
    (!connector::is_sink()).then(|| {
        format!(
            "while the source does not run, the MQTT broker at {} queues its messages, and drops those beyond its limit",
            config.connection.address()
        )
    })
}

fn leftovers(config: &Config) -> Vec<String> {
    if connector::is_sink() {
        return Vec::new();
    }
    vec![format!(
        "the MQTT broker at {} keeps its session, and queues its messages. To remove it, connect once with a clean session \
         and the client id {}",
        config.connection.address(),
        subscribe::client_id(config)
    )]
}

fn clean_up(config: &Config) -> Result<Vec<String>> {
    if connector::is_sink() {
        return Ok(Vec::new());
    }
    let client_id = subscribe::client_id(config);
    Session::open(config, Lifetime::Ending(&client_id))?;
    Ok(vec![format!("ended the session {client_id}")])
}
