//! Timers. They are keys of the host's own stores, so that the changelog has them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::{BatchBuilder, RecordBatch};

use super::key::range_of;
use crate::batch::{InputBatch, Position};

/// The clock that makes a timer due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimerClock {
    /// The timestamps of the records.
    Event,
    /// The clock of the node.
    Wall,
    /// The clock of the node, for the end of a value's life. The host handles these.
    Expiry,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) clock: TimerClock,
    /// Milliseconds since the Unix epoch, not negative.
    pub(crate) at: i64,
    pub(crate) key: Vec<u8>,
}

/// Timers that one call gets.
pub(crate) const TIMERS_MAX: usize = 1000;
/// Calls with timers between two batches. A plugin may set timers whose time has passed again and again.
pub(crate) const TIMER_CALLS_MAX: usize = 100;
/// The digits of a time in a key, so that keys have the order of their times.
const TIME_DIGITS: usize = 16;

impl TimerClock {
    pub(crate) const ALL: [Self; 3] = [Self::Event, Self::Wall, Self::Expiry];

    fn store(self) -> &'static str {
        match self {
            Self::Event => "@timer-event",
            Self::Wall => "@timer-wall",
            Self::Expiry => "@timer-expiry",
        }
    }

    /// Returns the topic of batches with such timers. No topic can have this name.
    pub(crate) const fn topic(self) -> &'static str {
        match self {
            Self::Event => "timer:event",
            Self::Wall => "timer:wall",
            Self::Expiry => "timer:expiry",
        }
    }

    /// Returns the range of the keys of timers from `start` on and before `end`.
    pub(super) fn keys(self, start: i64, end: Option<i64>) -> Range<Vec<u8>> {
        range_of(self.store(), &digits(start), end.map(digits).as_ref().map(|end| end.as_slice()))
    }
}

/// Returns a time as hexadecimal digits.
fn digits(at: i64) -> [u8; TIME_DIGITS] {
    let bytes = at.max(0).to_be_bytes();
    std::array::from_fn(|digit| {
        let byte = bytes[digit / 2];
        b"0123456789abcdef"[usize::from(if digit % 2 == 0 { byte >> 4 } else { byte & 15 })]
    })
}

impl Timer {
    pub(super) fn to_key(&self) -> Vec<u8> {
        [self.clock.store().as_bytes(), b"/", &digits(self.at), b"/", &self.key].concat()
    }

    /// Returns the timer with this key; none if the key is another one.
    pub(super) fn of_key(clock: TimerClock, key: &[u8]) -> Option<Self> {
        let rest = key.strip_prefix(clock.store().as_bytes())?.strip_prefix(b"/")?;
        let (time, rest) = rest.split_at_checked(TIME_DIGITS)?;
        let at = i64::from_str_radix(str::from_utf8(time).ok()?, 16).ok()?;
        Some(Self { clock, at, key: rest.strip_prefix(b"/")?.to_vec() })
    }
}

/// True if this key of a changelog is a timer that waits for event time.
pub fn is_event_timer(key: &[u8]) -> bool {
    key.strip_prefix(TimerClock::Event.store().as_bytes()).is_some_and(|rest| rest.starts_with(b"/"))
}

/// True if this key of a changelog ends the lifetime of an entry.
pub fn is_expiry(key: &[u8]) -> bool {
    key.strip_prefix(TimerClock::Expiry.store().as_bytes()).is_some_and(|rest| rest.starts_with(b"/"))
}

/// Returns the time of the timer with this key of a changelog, if it waits for the node's clock.
pub fn wall_timer_at(key: &[u8]) -> Option<i64> {
    Timer::of_key(TimerClock::Wall, key).map(|timer| timer.at)
}

/// Returns due timers as a batch for the plugin; none without timers.
pub(crate) fn timer_batch(clock: TimerClock, partition: i32, timers: &[Timer]) -> Option<InputBatch> {
    let mut batch = BatchBuilder::new(usize::MAX);
    for timer in timers {
        batch.append(timer.at, Some(&timer.key), None, []).expect("the caller limits the number of timers");
    }
    let bytes: Bytes =
        if timers.is_empty() { return None } else { batch.finish().expect("it has records").into() };
    let batch = RecordBatch::new(&bytes).expect("it was just built");
    let topic: Arc<str> = clock.topic().into();
    InputBatch::open(Position::Stream, &topic, partition, &batch, &bytes, 0).expect("it was just built")
}

/// Returns the timers that a batch consists of; none if it has records of a topic.
pub(crate) fn timers_of(input: &InputBatch) -> Option<Vec<Timer>> {
    let clock = TimerClock::ALL.into_iter().find(|clock| clock.topic() == &*input.topic)?;
    let timer = |record| {
        let (key, ..) = input.fields(record).fields();
        Timer { clock, at: record.timestamp, key: key.unwrap_or_default().to_vec() }
    };
    Some(input.records.iter().map(timer).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_the_times() {
        let timer = |at, key: &str| Timer { clock: TimerClock::Event, at, key: key.into() };
        let keys = [timer(0, "z"), timer(9, "z"), timer(10, ""), timer(10, "/a"), timer(i64::MAX, "a")];
        for pair in keys.windows(2) {
            assert!(pair[0].to_key() < pair[1].to_key(), "{pair:?}");
        }
        let range = TimerClock::Event.keys(9, Some(11));
        let within: Vec<bool> = keys.iter().map(|timer| range.contains(&timer.to_key())).collect();
        assert_eq!(within, [false, true, true, true, false]);
        assert!(TimerClock::Event.keys(0, None).contains(&keys[4].to_key()));
        assert_eq!(timer(0x1a2b, "k").to_key(), b"@timer-event/0000000000001a2b/k");
        for timer in keys {
            assert_eq!(Timer::of_key(TimerClock::Event, &timer.to_key()), Some(timer));
        }
    }

    #[test]
    fn timers_go_through_a_batch() {
        let timers =
            [(5, "b"), (3, "a")].map(|(at, key)| Timer { clock: TimerClock::Wall, at, key: key.into() });
        let batch = timer_batch(TimerClock::Wall, 7, &timers).unwrap();
        assert_eq!((&*batch.topic, batch.partition), ("timer:wall", 7));
        assert_eq!(timers_of(&batch), Some(timers.to_vec()));
        assert_eq!(timers_of(&batch.slice(1..2)), Some(timers[1..].to_vec()));
        assert!(timer_batch(TimerClock::Wall, 0, &[]).is_none());
    }
}
