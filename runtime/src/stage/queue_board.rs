//! The tasks of a sink report their queues here, and find the orders of operators.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::queue::{ORDER_RECORDS_MAX, QueueAction, QueueOrder};
use millstream_api::stage::{Stage, plugin_warning};

use super::spec::OnError;
use super::status::StageShared;

/// Orders wait for their task at most a second, unless its plugin hangs.
const ORDERS_MAX: usize = 100 * ORDER_RECORDS_MAX;

/// The number of a partition, the id of a parked record, and the action.
type Order = ((i32, u64), QueueAction);

/// Gets the next time at which a record may be due, and returns true if it has moved the clock.
type OnIdle = Box<dyn Fn(i64) -> bool + Send>;

#[derive(Default)]
pub(super) struct QueueBoard {
    /// For each task, its parked records, and the reason why others are held up.
    tasks: BTreeMap<u32, (u64, Option<String>)>,
    last_error: Option<String>,
    orders: Vec<Order>,
    /// The partitions whose task will take further orders before its last commit.
    open: BTreeSet<i32>,
    on_idle: Option<OnIdle>,
}

impl StageShared {
    pub(crate) fn set_queue(
        &self,
        task: u32,
        parked: u64,
        trouble: Option<String>,
        last_error: Option<&str>,
    ) {
        let mut board = self.queues.lock();
        board.tasks.insert(task, (parked, trouble));
        let total: u64 = board.tasks.values().map(|(parked, _)| parked).sum();
        self.metrics.parked.set(total.try_into().unwrap_or(i64::MAX));
        board.last_error = last_error.map(str::to_owned);
    }

    /// Lets a test skip the times in which all records wait.
    pub(crate) fn on_idle_queue(&self, on_idle: OnIdle) {
        self.queues.lock().on_idle = Some(on_idle);
    }

    /// Returns true if a test has moved the clock.
    pub(crate) fn skips_time(&self, until_ms: impl FnOnce() -> Option<i64>) -> bool {
        self.queues.lock().on_idle.as_ref().is_some_and(|on_idle| until_ms().is_some_and(on_idle))
    }

    pub(crate) fn last_failed_attempt(&self) -> Option<String> {
        self.queues.lock().last_error.clone()
    }

    pub(super) fn add_queues(&self, stage: &mut Stage) {
        for (parked, trouble) in self.queues.lock().tasks.values() {
            stage.records_waiting += parked;
            // The error may quote the plugin's configuration.
            let warning = trouble.as_ref().map(|trouble| plugin_warning(&self.spec.plugins[0].name, trouble));
            stage.warnings.extend(warning.filter(|warning| !stage.warnings.contains(warning)));
        }
    }

    /// Returns the number of records that it has accepted.
    pub(crate) fn add_queue_order(&self, QueueOrder { action, records }: &QueueOrder) -> usize {
        // A rejected record would stop the sink at each start.
        if *action == QueueAction::Reject && self.spec.on_error == OnError::Stop {
            return 0;
        }
        let QueueBoard { orders, open, .. } = &mut *self.queues.lock();
        let own = records.iter().filter(|record| open.contains(&record.partition));
        let before = orders.len();
        orders.extend(own.take(ORDERS_MAX - before).map(|record| ((record.partition, record.id), *action)));
        orders.len() - before
    }

    pub(crate) fn accept_queue_orders(&self, partition: i32) {
        self.queues.lock().open.insert(partition);
    }

    pub(crate) fn refuse_queue_orders(&self, is_own: impl Fn(i32) -> bool) {
        self.queues.lock().open.retain(|partition| !is_own(*partition));
    }

    pub(crate) fn take_queue_orders(&self, mut is_own: impl FnMut(i32) -> bool) -> Vec<Order> {
        self.queues.lock().orders.extract_if(.., |((partition, _), _)| is_own(*partition)).collect()
    }
}
