//! The state that the clients and the test share: the history, and the progress since the last fault. Changes wake
//! threads that wait for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use millstream_broker::clock::{SharedClock, SystemClock};

use super::history::{Acknowledged, History, RecordId};
use super::load::{Connection, PARTITIONS};
use super::node::patience;

pub(crate) struct Journal {
    clock: SharedClock,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) history: History,
    /// How clients connect. When it changes, they are restarted, as applications with other settings.
    pub(crate) connection: Connection,
    /// Number of records that each producer has sent.
    pub(crate) sent: BTreeMap<u32, u64>,
    /// `sent` at the time of the last fault.
    before_fault: BTreeMap<u32, u64>,
    /// Partitions that have acknowledged a record that was sent after the last fault.
    recovered: BTreeSet<i32>,
    /// Time of the last acknowledgement of each partition.
    acknowledged_at: BTreeMap<i32, Duration>,
    /// Longest time without an acknowledgement since [`Journal::watch`], of a partition that had not recovered.
    silence: Duration,
    pub(crate) phase: Phase,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Loading,
    /// Producers send no new records, and wait for outstanding acknowledgements.
    Finishing,
    /// Consumers read up to these end offsets (exclusive), by partition.
    Draining(BTreeMap<i32, i64>),
    /// The test has failed, and all clients stop.
    Abandoned,
}

impl Journal {
    pub(crate) fn new(connection: Connection) -> Self {
        let state = State { connection, ..State::default() };
        Self { clock: SystemClock::shared(), state: Mutex::new(state), changed: Condvar::new() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds this lock")
    }

    pub(crate) fn connection(&self) -> Connection {
        self.state().connection.clone()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    /// Waits until `condition` holds. Returns false if it does not hold in `time`.
    pub(crate) fn wait_until(&self, time: Duration, condition: impl Fn(&State) -> bool) -> bool {
        let waited = self.changed.wait_timeout_while(self.state(), time, |state| !condition(state));
        !waited.expect("no test panics while it holds this lock").1.timed_out()
    }

    /// Waits for as long as a fault shall last.
    pub(crate) fn wait(&self, time: Duration) {
        self.wait_until(time, |_| false);
    }

    pub(crate) fn acknowledge(&self, partition: i32, acknowledged: Acknowledged) {
        let now = self.clock.monotonic();
        self.change(|state| {
            let RecordId { producer, number } = acknowledged.record;
            let before = state.acknowledged_at.insert(partition, now).unwrap_or(now);
            if !state.recovered.contains(&partition) {
                state.silence = state.silence.max(now.saturating_sub(before));
            }
            if number >= state.before_fault.get(&producer).copied().unwrap_or(0) {
                state.recovered.insert(partition);
            }
            state.history.acknowledged.push(acknowledged);
        });
    }

    /// Begins to measure times without acknowledgements. To be called just before a fault.
    pub(crate) fn watch(&self) {
        let now = self.clock.monotonic();
        self.change(|state| {
            state.acknowledged_at = (0..PARTITIONS).map(|partition| (partition, now)).collect();
            state.silence = Duration::ZERO;
            state.recovered.clear();
            // No partition counts as recovered before the fault.
            state.before_fault = state.sent.keys().map(|producer| (*producer, u64::MAX)).collect();
        });
    }

    /// Records that a fault has begun. Acknowledgements of records that were sent earlier do not count as recovery.
    pub(crate) fn begin_fault(&self) {
        self.change(|state| {
            state.before_fault = state.sent.clone();
            state.recovered.clear();
        });
    }

    /// Waits until all partitions have acknowledged a record that was sent after the fault. Returns the longest time in
    /// which a partition acknowledged none. Fails the test if a partition does not recover.
    pub(crate) fn wait_until_recovered(&self) -> Duration {
        let missing = |state: &State| {
            (0..PARTITIONS).filter(|partition| !state.recovered.contains(partition)).collect::<Vec<_>>()
        };
        self.wait_until(patience(), |state| missing(state).is_empty() || state.phase == Phase::Abandoned);
        let (missing, silence) = {
            let state = self.state();
            (missing(&state), state.silence)
        };
        assert!(missing.is_empty(), "no new acknowledgement of partitions {missing:?}");
        silence
    }
}
