//! A round is the work of a sink from a poll to its commit, or to its next poll.
//!
//! A plugin returns when a call says that it must stop. In the middle of a round, the next instance would then repeat the
//! requests and messages of that round. So a sink is told to stop only after its round, unless it is stuck.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// A round without progress for this long is stuck.
const STALL_TIME: Duration = Duration::from_secs(10);
/// The longest wait for a round if the sink stops. Changes of pipelines and the node's shutdown wait meanwhile.
const STOP_WAIT_MAX: Duration = Duration::from_secs(60);
/// The same if another version is deployed.
const SWAP_WAIT_MAX: Duration = Duration::from_secs(120);
/// The time that a round should take if the plugin waits for each record.
const ROUND_TIME: Duration = Duration::from_secs(5);
/// The most records of the first poll of a plugin that may send HTTP requests.
const FIRST_RECORDS_MAX: usize = 100;

/// The rounds of one instance. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Rounds {
    /// Cancelled when the instance is to stop. The plugin may not have been told yet.
    pub(super) ending: CancellationToken,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    current: Option<Round>,
    records_max: Option<usize>,
}

struct Round {
    began: Instant,
    stuck_at: Instant,
    records: usize,
    /// The number of answered requests and of sleeps.
    waits: usize,
    /// Fewer records than this take no less time.
    concurrency: usize,
}

impl Rounds {
    pub(super) fn new(ending: CancellationToken, has_http: bool) -> Self {
        let state = State { current: None, records_max: has_http.then_some(FIRST_RECORDS_MAX) };
        Self { ending, state: Arc::new(Mutex::new(state)) }
    }

    /// Returns the most records of a poll with which a round ends in time.
    pub(super) fn records_max(&self) -> usize {
        self.state.lock().records_max.unwrap_or(usize::MAX)
    }

    pub(super) fn begin(&self, records: usize) {
        let began = Instant::now();
        self.state.lock().current =
            Some(Round { began, stuck_at: began + STALL_TIME, records, waits: 0, concurrency: 0 });
    }

    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        let Some(round) = state.current.take().filter(|round| round.records > 0) else { return };
        let fitting = round.records as f64 * ROUND_TIME.div_duration_f64(round.began.elapsed());
        // Smaller polls don't help a plugin that waits a few times for all records. It takes several records to recognise one.
        state.records_max =
            (round.waits > round.records / 2).then_some((fitting as usize).max(8).max(round.concurrency));
    }

    pub(super) fn note_concurrency(&self, concurrency: usize) {
        if let Some(round) = &mut self.state.lock().current {
            round.concurrency = round.concurrency.max(concurrency);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.state.lock().current.is_some()
    }

    /// Notes that the plugin has done something that the next instance would repeat.
    pub(super) fn progress(&self) {
        if let Some(round) = &mut self.state.lock().current {
            round.stuck_at = Instant::now() + STALL_TIME;
        }
    }

    /// Notes an HTTP response. A status that asks for a retry is no progress.
    pub(crate) fn answered(&self, status: u16) {
        if !matches!(status, 408 | 429 | 500..) {
            self.progress();
            self.state.lock().current.iter_mut().for_each(|round| round.waits += 1);
        }
    }

    /// Notes a sleep. Returns true if the round is not stuck when the sleep ends.
    pub(super) fn outlasts_sleep(&self, time: Duration) -> bool {
        self.state.lock().current.as_mut().is_some_and(|round| {
            round.waits += 1;
            time < round.stuck_at.saturating_duration_since(Instant::now())
        })
    }

    /// Waits for as long as the current round may continue. `stop` is cancelled when the sink stops.
    pub(super) async fn until_overdue(&self, stop: &CancellationToken) {
        let stuck_at = || self.state.lock().current.as_ref().map(|round| round.stuck_at);
        let stuck = async {
            while let Some(at) = stuck_at().filter(|at| *at > Instant::now()) {
                sleep_until(at).await;
            }
        };
        tokio::select! {
            () = stuck => {}
            () = sleep(SWAP_WAIT_MAX) => {}
            () = async { stop.cancelled().await; sleep(STOP_WAIT_MAX).await } => {}
        }
    }
}
