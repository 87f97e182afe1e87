//! Keeps the stages of a pipeline from committing, while a checkpoint looks for a moment without open transactions. They
//! stay in their groups, and continue by themselves if the checkpoint's node dies.
//!
//! No checkpoint relies on a hold: it only makes such a moment likely.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub(crate) const HOLD_TIME_MAX: Duration = Duration::from_secs(3);

/// The end of each hold, by pipeline.
#[derive(Default)]
pub(crate) struct Holds(watch::Sender<BTreeMap<String, Instant>>);

impl Holds {
    pub(crate) fn set(&self, pipeline: &str, is_held: bool) {
        self.0.send_modify(|holds| {
            holds.retain(|name, end| name != pipeline && *end > Instant::now());
            holds.extend(is_held.then(|| (pipeline.to_owned(), Instant::now() + HOLD_TIME_MAX)));
        });
    }

    pub(crate) async fn until_released(&self, pipeline: &str) {
        let Some(end) = self.0.borrow().get(pipeline).copied() else { return };
        let _ = timeout_at(end, self.0.subscribe().wait_for(|holds| !holds.contains_key(pipeline))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_when_it_is_released_or_by_itself() {
        let (holds, began) = (Holds::default(), Instant::now());
        holds.set("p", true);
        holds.until_released("other").await;
        tokio::join!(holds.until_released("p"), async { holds.set("p", false) });
        assert_eq!(began.elapsed(), Duration::ZERO);
        holds.set("p", true);
        holds.until_released("p").await;
        assert_eq!(began.elapsed(), HOLD_TIME_MAX);
    }
}
