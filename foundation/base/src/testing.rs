//! How the tests of all crates wait, and how they report what they skip. The product does not call this module.
//!
//! A wait fails when it has seen no progress for the [`patience`]. `tests/support` has the same rule for scripts.

use std::fmt::Debug;
use std::io::Write as _;
use std::thread;
use std::time::Duration;

use crate::clock::{SharedClock, SystemClock};

/// Long enough for a debug build on a busy machine. Only a test that fails waits that long.
const PATIENCE: Duration = Duration::from_secs(120);
const FACTOR: &str = "MILLSTREAM_TEST_PATIENCE";
const POLL: Duration = Duration::from_millis(10);

/// Returns how long a test waits without progress. `MILLSTREAM_TEST_PATIENCE` multiplies it.
pub fn patience() -> Duration {
    let factor = std::env::var(FACTOR).ok().filter(|factor| !factor.is_empty());
    PATIENCE.mul_f64(factor.map_or(1.0, |factor| factor.parse().expect("the patience's factor is a number")))
}

/// Returns the limit of a wait whose value keeps changing, and of a long step that shows no progress.
pub fn wait_max() -> Duration {
    5 * patience()
}

/// Polls `condition` until it holds. Returns false if it does not hold within the [`patience`].
pub fn until(condition: impl FnMut() -> bool) -> bool {
    until_observed(condition, |holds| *holds)
}

/// Waits like [`until_observed`] for a value that equals `expected`.
pub fn until_equal<T: PartialEq + PartialEq<E> + Debug, E>(observe: impl FnMut() -> T, expected: E) -> bool {
    until_observed(observe, |value| <T as PartialEq<E>>::eq(value, &expected))
}

/// Waits like [`until_observed`] for a value of `least` or more.
pub fn until_at_least<T: PartialOrd + Debug>(observe: impl FnMut() -> T, least: T) -> bool {
    until_observed(observe, |value| *value >= least)
}

/// Polls a value until `is_done` accepts it. Prints the last value and returns false if the value has not changed for
/// the [`patience`], or still changes after [`wait_max`].
#[expect(clippy::print_stderr, reason = "the test harness shows it with the failure")]
pub fn until_observed<T: PartialEq + Debug>(
    observe: impl FnMut() -> T,
    is_done: impl Fn(&T) -> bool,
) -> bool {
    let waited = poll(&SystemClock::shared(), thread::sleep, observe, is_done);
    waited.inspect_err(|why| eprintln!("{why}")).is_ok()
}

fn poll<T: PartialEq + Debug>(
    clock: &SharedClock,
    sleep: impl Fn(Duration),
    mut observe: impl FnMut() -> T,
    is_done: impl Fn(&T) -> bool,
) -> Result<(), String> {
    let began = clock.monotonic();
    let mut last = observe();
    let mut changed_at = clock.monotonic();
    while !is_done(&last) {
        let now = clock.monotonic();
        if now - changed_at > patience() {
            return Err(format!("no progress for {:?}: the last value is {last:?}", patience()));
        }
        if now - began > wait_max() {
            return Err(format!("no end after {:?}: the last value is {last:?}", wait_max()));
        }
        sleep(POLL);
        let value = observe();
        if value != last {
            changed_at = clock.monotonic();
        }
        last = value;
    }
    Ok(())
}

/// Reports that the running test, or a part of it, does not run here.
pub fn skip(reason: &str) {
    // The harness names each thread after its test.
    let line = format!("skipped: {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // The harness would hide the output of `eprintln!`, because the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}

/// Waits for async tests. They panic with the place of their caller.
pub mod tasks {
    use std::fmt::Display;
    use std::panic::Location;

    use super::{POLL, patience};

    /// Returns the output of `future`. Fails the test if there is none within the [`patience`].
    #[track_caller]
    pub fn in_time<F: Future>(future: F) -> impl Future<Output = F::Output> {
        expect(Location::caller(), future)
    }

    /// Polls `condition` until it holds. Fails the test if it does not hold within the [`patience`].
    #[track_caller]
    pub fn until(condition: impl Fn() -> bool) -> impl Future<Output = ()> {
        eventually(Location::caller(), condition)
    }

    /// Does the same as [`until`], and names the condition in the failure.
    pub async fn eventually(what: impl Display, condition: impl Fn() -> bool) {
        let held = async {
            while !condition() {
                tokio::time::sleep(POLL / 2).await;
            }
        };
        expect(what, held).await;
    }

    async fn expect<F: Future>(what: impl Display, future: F) -> F::Output {
        // The box keeps the futures of tests small: they live on the stack.
        let ended = tokio::time::timeout(patience(), Box::pin(future)).await;
        ended.unwrap_or_else(|_| panic!("not within {:?}: {what}", patience()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clock::ManualClock;

    /// Waits for `goal`, while each poll takes a third of the patience. The last of `values` stays.
    fn wait_for(goal: u32, mut values: impl Iterator<Item = u32>) -> Result<(), String> {
        let clock = Arc::new(ManualClock::default());
        let mut value = 0;
        let observe = || {
            value = values.next().unwrap_or(value);
            value
        };
        let shared: SharedClock = clock.clone();
        poll(&shared, |_| clock.advance(patience() / 3), observe, |value| *value == goal)
    }

    #[test]
    fn progress_prolongs_a_wait() {
        assert_eq!(wait_for(12, 0..), Ok(()));
    }

    #[test]
    fn a_wait_fails_with_the_value_at_which_progress_has_stopped() {
        let why = wait_for(12, 0..=7).unwrap_err();
        assert!(why.starts_with("no progress") && why.ends_with("the last value is 7"), "{why}");
    }

    #[test]
    fn a_value_that_changes_for_ever_ends_the_wait() {
        assert!(wait_for(12, [0, 1].into_iter().cycle()).unwrap_err().starts_with("no end"));
    }
}
