//! The simulated world, and one run of it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::invariants::{Checked, Invariants};
use super::machine::{Machine, applied};
use super::network::Network;
use crate::log::testing::SeededRandom;
use crate::metadata::Metadata;

/// The duration of the faults.
const CHAOS: Duration = Duration::from_secs(10);
/// The time in which the cluster must heal after the faults.
const HEAL: Duration = Duration::from_secs(60);
const HEALED_INTERVAL: Duration = Duration::from_millis(100);
const CLIENTS: usize = 3;
/// The number of voters that a controller chooses by itself. It keeps more if an operator had chosen them.
const VOTERS: usize = 3;

pub(super) struct World {
    began: Instant,
    pub(super) machines: Arc<Vec<Machine>>,
    pub(super) network: Network,
    pub(super) tasks: TaskTracker,
    invariants: Mutex<Invariants>,
    values: AtomicU64,
    is_chaos: AtomicBool,
    /// The first violation of an invariant.
    broken: Mutex<Option<String>>,
    is_broken: CancellationToken,
    pub(super) history: History,
}

pub(super) type History = Arc<Mutex<Vec<String>>>;

/// Adds an event to the history, which is printed after a failure.
macro_rules! note {
    ($world:expr, $($text:tt)*) => { $world.note(format!($($text)*)) };
}
pub(super) use note;

impl World {
    pub(super) fn new(machines: usize, random: &mut SeededRandom, history: History) -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            machines: Arc::new((0..machines).map(|index| Machine::new(index, random)).collect()),
            network: Network::new(machines, random.next_u64()),
            tasks: TaskTracker::new(),
            invariants: Mutex::default(),
            values: AtomicU64::new(1),
            is_chaos: AtomicBool::new(true),
            broken: Mutex::default(),
            is_broken: CancellationToken::new(),
            history,
        })
    }

    pub(super) fn note(&self, what: String) {
        let at = self.began.elapsed().as_millis();
        self.history.lock().expect("it is only added to").push(format!("{at:>6} ms  {what}"));
    }

    pub(super) fn is_chaos(&self) -> bool {
        self.is_chaos.load(Ordering::Relaxed)
    }

    pub(super) fn next_value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn invariants(&self) -> MutexGuard<'_, Invariants> {
        self.invariants.lock().expect("a broken invariant does not panic")
    }

    pub(super) fn check(&self, checked: Checked) {
        if let Err(why) = checked {
            self.broken(why);
        }
    }

    pub(super) fn broken(&self, why: String) {
        note!(self, "BROKEN: {why}");
        self.broken.lock().expect("it is only replaced").get_or_insert(why);
        self.is_broken.cancel();
    }

    /// Checks that a broker's image includes the entry `at_least`, which was visible before.
    pub(super) fn shown(&self, machine: usize, what: &str, at_least: u64, metadata: &Metadata) {
        let shown = self.invariants().monotonic_reads.shown(machine, what, at_least, applied(metadata));
        self.check(shown);
    }

    /// Runs the simulation until the faults are over and the cluster has healed. Returns the number of acknowledged
    /// writes.
    pub(super) async fn run(self: Arc<Self>, mut random: SeededRandom) -> Result<usize, String> {
        self.start_machines();
        for _ in 0..CLIENTS {
            self.tasks.spawn(Arc::clone(&self).run_client(SeededRandom::new(random.next_u64())));
        }
        self.tasks.spawn(Arc::clone(&self).run_faults(SeededRandom::new(random.next_u64())));
        let ended = self.is_broken.run_until_cancelled(self.heal_after(CHAOS)).await;
        self.first_violation()?;
        ended.unwrap_or(Ok(()))?;
        Ok(self.invariants().acknowledged.len())
    }

    pub(super) fn start_machines(self: &Arc<Self>) {
        for index in 0..self.machines.len() {
            self.tasks.spawn(Arc::clone(self).run_machine(index));
        }
    }

    pub(super) fn first_violation(&self) -> Checked {
        self.broken.lock().expect("it is only replaced").take().map_or(Ok(()), Err)
    }

    async fn heal_after(&self, chaos: Duration) -> Result<(), String> {
        sleep(chaos).await;
        note!(self, "the faults have ended");
        self.is_chaos.store(false, Ordering::Relaxed);
        self.heal().await
    }

    /// Ends all faults, and waits until the cluster has healed.
    pub(super) async fn heal(&self) -> Result<(), String> {
        self.network.mend();
        self.machines.iter().for_each(Machine::mend);
        let mut reason = String::new();
        let healed = async {
            while let Err(why) = self.check_healed().await {
                reason = why;
                sleep(HEALED_INTERVAL).await;
            }
        };
        if timeout(HEAL, healed).await.is_err() {
            return Err(format!("not healed: {reason}"));
        }
        note!(self, "the cluster has healed");
        let image = self.machines[0].member().ok_or("it was there")?.0.image();
        self.invariants().at_most_once.check_versions(image.next_document_version)
    }

    /// Checks that the cluster has healed. Otherwise returns the reason.
    async fn check_healed(&self) -> Result<(), String> {
        let mut members = Vec::new();
        for machine in self.machines.iter() {
            let member = machine.member().ok_or_else(|| format!("{} is no member", machine.index))?;
            members.push(member.0);
        }
        for metadata in &members {
            let (id, image) = (metadata.node_id(), metadata.image());
            if let Some(other) = members.iter().find(|other| !image.is_alive(other.node_id())) {
                return Err(format!("{} is not alive for {id}", other.node_id()));
            }
            let voters = metadata.voters().len();
            if image.chosen_voters().is_none() && voters < VOTERS {
                return Err(format!("{voters} brokers vote, says {id}"));
            }
        }
        self.write_everywhere().await?;
        let last = members.iter().map(applied).max().unwrap_or_default();
        for metadata in &members {
            // An entry that no response waits for arrives with the next heartbeat.
            let mut published = metadata.published();
            let caught_up = published.wait_for(|now| now.applied_index >= Some(last));
            let caught_up = timeout(HEALED_INTERVAL * 10, caught_up).await;
            caught_up
                .map_err(|_| format!("{} lags behind {last}", metadata.node_id()))?
                .map_err(|e| e.to_string())?;
        }
        Ok(())
    }
}
