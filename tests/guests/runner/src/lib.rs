//! A sink that behaves as its configuration says, correctly or not, to test the host.

use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::run::{Partition, SeekTo};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    mode: String,
    /// Records of one poll.
    #[serde(default)]
    max: Option<u32>,
}

#[sink]
fn runner(sink: &mut Sink, config: &Config) -> Result<()> {
    let max = config.max.unwrap_or(100);
    log::info(format!("mode {}", config.mode));
    if begin(sink, &config.mode)? {
        return Ok(());
    }
    let wait = if matches!(&*config.mode, "long-poll" | "hoard") { 3600 * 1000 } else { 200 };
    let (mut is_sought, mut gathered) = (false, Vec::new());
    loop {
        let messages = sink.poll(max, Duration::from_millis(wait))?;
        if config.mode == "slow-above-8" && messages.len() > 8 {
            compute(u64::MAX);
        }
        for message in &messages {
            match &*config.mode {
                "crash-on-poison" | "seek-away" | "hoard" if message.value() == b"poison" => panic!("poison"),
                "crash-at-commit" => gathered.push(message.value().to_vec()),
                "reject" if message.value() == b"bad" => sink.reject(message, "it says so")?,
                // The sink continues although the host refuses the rejection.
                "reject-all" if message.value() == b"bad" => drop(sink.reject(message, "it says so")),
                "unhurried" => {
                    sink.send(Outgoing::new(message.value()))?;
                    sink.sleep(Duration::from_millis(50))?;
                }
                "pause" => obey(sink, message)?,
                // This takes longer than half a second on any machine.
                "busy" => {
                    compute(500_000_000);
                    sink.send(Outgoing::new(message.value()))?;
                }
                _ => sink.send(Outgoing::new(message.value()))?,
            }
        }
        match &*config.mode {
            "never-commit" => continue,
            // The test sees which records were polled, and that a poll for an hour has ended without any.
            "hoard" => {
                if messages.is_empty() {
                    sink.send(Outgoing::new("nothing"))?;
                }
                sink.sleep(Duration::ZERO)?;
                continue;
            }
            // Like a sink whose destination takes several records at once.
            "crash-at-commit" if gathered.len() < 3 && !messages.is_empty() => continue,
            _ => {}
        }
        assert!(!gathered.iter().any(|value| value == b"poison"), "poison");
        for value in gathered.drain(..) {
            sink.send(Outgoing::new(value))?;
        }
        sink.commit()?;
        if config.mode == "retry-after-commit" && !messages.is_empty() {
            return Err(Error::retry("once more"));
        }
        if config.mode == "twice" && !is_sought && !messages.is_empty() {
            is_sought = true;
            for partition in sink.assignment() {
                sink.seek(&partition, SeekTo::Beginning)?;
            }
        }
    }
}

/// Runs the part of a mode that comes before polling. Returns true if the mode has no other part.
fn begin(sink: &mut Sink, mode: &str) -> Result<bool> {
    match mode {
        "done" => return Ok(true),
        "retry" => return Err(Error::retry("not now")),
        "stop" => return Err(Error::stop("a person should look")),
        // These modes compute and never poll. Each of their turns is too short for a time limit.
        "spin-and-count" => loop {
            compute(1000);
            millstream_sdk::metrics::counter("turns", 1)?;
        },
        "spin-and-look" => loop {
            compute(1000);
            sink.assignment();
        },
        "spin-and-nap" => loop {
            compute(1_000_000);
            std::thread::sleep(Duration::from_millis(1));
        },
        "spin-and-retry" => {
            compute(100_000_000);
            return Err(Error::retry("not now"));
        }
        "spin" => loop {
            std::hint::black_box(0);
        },
        "foreign-topic" => sink.send(Outgoing::new("x").to("no-such-topic"))?,
        "seek-foreign" => {
            let nobody = Partition { topic: "in".to_owned(), partition: 99 };
            let owned = sink.seek(&nobody, SeekTo::Beginning)?;
            sink.send(Outgoing::new(format!("owned {owned}")))?;
            sink.commit()?;
        }
        // Leaves the committed offsets.
        "seek-away" => {
            while sink.assignment().is_empty() {
                sink.poll(1, Duration::from_millis(200))?;
            }
            sink.seek(&Partition { topic: "in".to_owned(), partition: 0 }, SeekTo::Offset(2))?;
        }
        "subscribe-other" => sink.subscribe(&["other"])?,
        "subscribe-foreign" => sink.subscribe(&["in", "no-such-topic"])?,
        _ => {}
    }
    Ok(false)
}

fn compute(turns: u64) {
    let step =
        |last: u64, turn| last.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(turn).rotate_left(7);
    std::hint::black_box((0..std::hint::black_box(turns)).fold(1, step));
}

/// Pauses or resumes partition N of the record's topic if the record is `pause N` or `resume N`. Other records are
/// passed on.
fn obey(sink: &mut Sink, message: &Message) -> Result<()> {
    let of =
        |number: &str| Partition { topic: message.topic.clone(), partition: number.parse().unwrap_or(0) };
    let done = match message.text()?.split_once(' ') {
        Some(("pause", number)) => sink.pause(&of(number))?,
        Some(("resume", number)) => sink.resume(&of(number))?,
        _ => return sink.send(Outgoing::new(message.value())),
    };
    sink.send(Outgoing::new(format!("{}: {done}", message.text()?)))
}
