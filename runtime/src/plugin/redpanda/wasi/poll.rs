//! `poll_oneoff`, with which modules sleep: it waits for the earliest of several times. The standard streams are
//! always ready.

use std::time::Duration;

use wasmtime::{Caller, Linker, Result};

use super::process::Clock;
use super::{Errno, parts};
use crate::engine::WASI;
use crate::plugin::redpanda::abi::Buffer;
use crate::plugin::redpanda::guest::State;

/// Maximum number of subscriptions per call. A runtime has one for its next timer and one for each open file.
const SUBSCRIPTIONS_MAX: u32 = 1024;
const SUBSCRIPTION_BYTES: usize = 48;
const EVENT_BYTES: usize = 32;

const CLOCK: u8 = 0;
const READ: u8 = 1;
const WRITE: u8 = 2;
/// Flag of a clock subscription: its time is a point in time, not a duration.
const ABSOLUTE: u16 = 1;

/// An event that a module waits for.
struct Subscription {
    /// Returned with the event.
    user_data: u64,
    kind: u8,
    result: Errno,
    /// Time until the event happens.
    wait: Duration,
}

pub(super) fn add_to_linker(linker: &mut Linker<State>) -> Result<()> {
    linker
        .func_wrap_async(WASI, "poll_oneoff", |caller, arguments| Box::new(poll_oneoff(caller, arguments)))?;
    Ok(())
}

async fn poll_oneoff(
    mut caller: Caller<'_, State>,
    (at, events_at, count, events_count_at): (u32, u32, u32, u32),
) -> Result<i32> {
    if count == 0 || count > SUBSCRIPTIONS_MAX {
        return Ok(Errno::Invalid as i32);
    }
    let subscriptions = subscriptions(&mut caller, at, count)?;
    let wait = subscriptions.iter().map(|subscription| subscription.wait).min().unwrap_or_default();
    if wait > Duration::ZERO {
        tokio::time::sleep(wait).await;
    }
    let happened = subscriptions.iter().filter(|subscription| subscription.wait <= wait);
    let events: Vec<u8> = happened.flat_map(Subscription::event).collect();
    let (mut memory, _) = parts(&mut caller);
    memory.put(events_at, &events)?;
    memory.put(events_count_at, &((events.len() / EVENT_BYTES) as u32).to_le_bytes())?;
    Ok(Errno::Success as i32)
}

fn subscriptions(caller: &mut Caller<'_, State>, at: u32, count: u32) -> Result<Vec<Subscription>> {
    let (memory, state) = parts(caller);
    let bytes = memory.get(Buffer { at, length: count * SUBSCRIPTION_BYTES as u32 })?;
    let (subscriptions, _) = bytes.as_chunks::<SUBSCRIPTION_BYTES>();
    Ok(subscriptions.iter().map(|bytes| Subscription::read(bytes, state)).collect())
}

impl Subscription {
    fn read(bytes: &[u8; SUBSCRIPTION_BYTES], state: &State) -> Self {
        let long = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
        let (user_data, kind, subject) = (long(0), bytes[8], long(16) as u32);
        let (result, wait) = match (kind, Clock::of(subject)) {
            (CLOCK, Some(clock)) => {
                let time = Duration::from_nanos(long(24));
                let is_absolute = long(40) as u16 & ABSOLUTE != 0;
                let wait = if is_absolute { time.saturating_sub(state.process.now(clock)) } else { time };
                (Errno::Success, wait)
            }
            (READ, _) if subject == 0 => (Errno::Success, Duration::ZERO),
            (WRITE, _) if [1, 2].contains(&subject) => (Errno::Success, Duration::ZERO),
            (READ | WRITE, _) => (Errno::BadFile, Duration::ZERO),
            _ => (Errno::Invalid, Duration::ZERO),
        };
        Self { user_data, kind, result, wait }
    }

    fn event(&self) -> [u8; EVENT_BYTES] {
        let mut event = [0; EVENT_BYTES];
        event[..8].copy_from_slice(&self.user_data.to_le_bytes());
        event[8..10].copy_from_slice(&(self.result as u16).to_le_bytes());
        event[10] = self.kind;
        event
    }
}
