//! Helpers for commands that follow a stream of events while brokers stop and start.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::remark;

/// Pause before a node that did not answer is queried again.
const PAUSE: Duration = Duration::from_secs(1);

/// Repeats a query while the node can't be reached or is busy: it may be restarting, or have too many clients. Returns
/// none if the user interrupts.
pub(crate) fn retry_until_answered<T>(
    query: impl FnMut() -> Result<T, Failure>,
    interrupt: &Interrupt,
) -> Result<Option<T>, Failure> {
    retry_every(PAUSE, query, interrupt)
}

fn retry_every<T>(
    pause: Duration,
    mut query: impl FnMut() -> Result<T, Failure>,
    interrupt: &Interrupt,
) -> Result<Option<T>, Failure> {
    let mut is_reported = false;
    while !interrupt.requested() {
        match query() {
            Err(failure @ (Failure::Unreachable { .. } | Failure::Busy { .. })) => {
                if !is_reported {
                    remark(format_args!("{failure}; retrying until there is an answer"));
                    is_reported = true;
                }
                std::thread::sleep(pause);
            }
            outcome => return outcome.map(Some),
        }
    }
    Ok(None)
}

/// Brokers from which the queried broker gets no answer.
#[derive(Default)]
pub(crate) struct SilentBrokers(BTreeSet<i32>);

impl SilentBrokers {
    /// Reports the brokers that have become silent since the last call.
    pub(crate) fn report(&mut self, now: impl IntoIterator<Item = i32>) {
        for broker in self.new_among(now.into_iter().collect()) {
            remark(format_args!("broker {broker} does not answer: its data is not shown"));
        }
    }

    fn new_among(&mut self, now: BTreeSet<i32>) -> Vec<i32> {
        let new = now.difference(&self.0).copied().collect();
        self.0 = now;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_repeated_while_a_node_is_unreachable_or_busy() {
        let unreachable = || {
            let (address, reason) = ("n".to_owned(), "r".to_owned());
            Failure::Unreachable { address, reason, option: "--admin" }
        };
        let busy = || Failure::Busy { address: "n".to_owned(), reason: "r".to_owned() };
        let refused = || Failure::Admin { address: "n".to_owned(), reason: "r".to_owned() };
        let interrupt = Interrupt::default();
        let mut answers = vec![Ok(7), Err(busy()), Err(unreachable())];
        let next = || answers.pop().expect("it ends with an answer");
        assert_eq!(retry_every(Duration::ZERO, next, &interrupt).unwrap(), Some(7));
        let outcome = retry_every(Duration::ZERO, || Err::<u8, _>(refused()), &interrupt);
        assert!(matches!(outcome, Err(Failure::Admin { .. })), "a permanent error is returned");
        let query = || {
            interrupt.request();
            Err::<u8, _>(unreachable())
        };
        assert_eq!(retry_every(Duration::ZERO, query, &interrupt).unwrap(), None);
    }

    #[test]
    fn a_silent_broker_is_reported_once() {
        let mut silent = SilentBrokers::default();
        let mut new_among = |now: &[i32]| silent.new_among(now.iter().copied().collect());
        assert_eq!(new_among(&[3]), [3]);
        assert_eq!(new_among(&[2, 3]), [2]);
        assert_eq!(new_among(&[2]), [0; 0]);
        assert_eq!(new_among(&[2, 3]), [3], "it was there in between");
    }
}
