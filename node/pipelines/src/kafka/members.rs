//! Registers workers, gives them their ids, and finds the dead ones.
//!
//! The documents say which workers are alive, so all workers agree on it. A worker marks another one as dead when the
//! topic has several of its own heartbeats in a row and none of the other's. So no clocks are compared, and a worker
//! that is slow or cut off itself blames nobody.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_api::plugins::plugin_hash;
use millstream_base::gather::Gather as _;
use millstream_base::ids::BrokerId;
use millstream_base::own_problems::Problem;
use millstream_runtime::pipeline::BUILTIN;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::state::{Registration, State, WORKER, Worker};
use super::{JoinError, Joining, KafkaBackend, RETRY_WAIT, to_json};
use crate::backend::{ClusterState as _, DocumentError, Documents as _};
use crate::stored::document::{PIPELINE, PipelineDocument};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A heartbeat that takes longer is given up, and the next one gets a new connection.
const HEARTBEAT_TIME_MAX: Duration = Duration::from_secs(3);
/// A worker is dead when it has missed this many heartbeats.
const MISSED_MAX: u64 = 8;
/// A worker stops its sources when it has not heard itself for this time, before the others start them.
const CUT_OFF_AFTER: Duration = Duration::from_secs(6);
/// The id of a dead worker is not given to another one for this time, because it may only be frozen.
const DEAD_KEPT_MS: i64 = 24 * 3600 * 1000;
/// How long a worker that stops tries to tell the others.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(3);

/// The heartbeats that a worker has read.
#[derive(Default)]
pub(super) struct Heartbeats {
    own_count: u64,
    own_read_at: Option<Instant>,
    /// For each other process: `own_count` at its last heartbeat, or when it was first missed.
    last: HashMap<Uuid, u64>,
    heard: HashSet<Uuid>,
    has_left: bool,
}

impl Heartbeats {
    pub(super) fn read_own(&mut self) {
        self.own_count += 1;
        self.own_read_at = Some(Instant::now());
    }

    pub(super) fn read_other(&mut self, instance: Uuid) {
        self.last.insert(instance, self.own_count);
        self.heard.insert(instance);
    }

    /// Returns those of the registered workers that have missed too many heartbeats. Forgets all other processes.
    fn silent(&mut self, mut workers: Vec<Worker>) -> Vec<Worker> {
        let registered: HashSet<Uuid> = workers.iter().map(|worker| worker.registration.instance).collect();
        self.last.retain(|instance, _| registered.contains(instance));
        self.heard.retain(|instance| registered.contains(instance));
        let now = self.own_count;
        workers.retain(|of| now - *self.last.entry(of.registration.instance).or_insert(now) >= MISSED_MAX);
        workers
    }
}

impl KafkaBackend {
    /// Returns the dead workers, each with the version of the document that says so.
    pub fn dead_workers(&self) -> BTreeSet<(BrokerId, u64)> {
        let dead = self.state().workers().into_iter().filter(|of| of.registration.dead_since_ms.is_some());
        dead.map(|worker| (worker.id, worker.version)).gather()
    }

    /// Registers the worker, unless live workers run another file. Returns true if it has to apply its file.
    pub(super) async fn register(&self, joining: &Joining) -> Result<bool, JoinError> {
        let file = fingerprint(&joining.file.text, joining.file.plugins.iter());
        let failed = |error: DocumentError| match error {
            DocumentError::Refused(why) => JoinError::Refused(why),
            error => JoinError::Unavailable(error.to_string()),
        };
        loop {
            let state = self.catch_up().await.map_err(failed)?;
            let others: Vec<Worker> =
                state.live_workers().filter(|of| of.registration.home != joining.home).collect();
            let (stored, version) = self.stored_file(&state);
            let applying = others.iter().filter(|other| other.registration.replaces == Some(version));
            let applying = applying.max_by_key(|other| other.version).map(|other| &other.registration.file);
            let differs = applying.or(stored.as_ref()).is_some_and(|running| *running != file);
            if differs && !joining.replaces && !others.is_empty() {
                self.refuse_if_heard(&others)?;
                // They may have been killed.
                self.mark_dead_workers().await;
                sleep(RETRY_WAIT).await;
                continue;
            }
            // Applying the same file again would undo deployments and rollbacks.
            let applies = joining.replaces || others.is_empty() || stored.as_ref() != Some(&file);
            let registration = Registration {
                instance: self.instance,
                home: joining.home,
                file: file.clone(),
                replaces: applies.then_some(version),
                dead_since_ms: None,
                level: Some(super::messages::LEVEL),
            };
            let ((id, replaces), newest) = (free_place(&state, joining.home), state.newest_document(WORKER));
            match self.put_compared(WORKER, &id.to_string(), to_json(&registration), replaces, newest).await {
                Ok(_) => {
                    self.id.get_or_init(|| id);
                    return Ok(applies);
                }
                Err(DocumentError::Conflict(_)) => {}
                Err(error) => return Err(failed(error)),
            }
        }
    }

    /// Returns the fingerprint of the file that was applied last, and the version of its document.
    fn stored_file(&self, state: &State) -> (Option<String>, u64) {
        let stored = state.parse::<PipelineDocument>(PIPELINE, &self.pipeline);
        let version = state.version(PIPELINE, &self.pipeline);
        (stored.map(|stored| fingerprint(&stored.text, stored.plugins.iter())), version)
    }

    fn refuse_if_heard(&self, others: &[Worker]) -> Result<(), JoinError> {
        let heartbeats = self.heartbeats.lock();
        if others.iter().all(|other| !heartbeats.heard.contains(&other.registration.instance)) {
            return Ok(());
        }
        let ids: Vec<String> = others.iter().map(|other| other.id.to_string()).collect();
        Err(JoinError::OtherFile { pipeline: self.pipeline.clone(), workers: ids.join(", ") })
    }

    pub(super) async fn deregister(&self) {
        self.heartbeats.lock().has_left = true;
        let mut workers = self.state().workers().into_iter();
        let Some(own) = workers.find(|worker| worker.registration.instance == self.instance) else { return };
        let name = own.id.to_string();
        if !matches!(timeout(LEAVE_TIME_MAX, self.delete(WORKER, &name, Some(own.version))).await, Ok(Ok(())))
        {
            tracing::warn!(
                "can't tell the other workers that this one stops: they take over in some seconds"
            );
        }
    }

    /// Sends heartbeats and acts on those of all workers, as long as the worker runs.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let sending = async {
            loop {
                // A heartbeat that is lost counts as missed.
                let _ = timeout(HEARTBEAT_TIME_MAX, self.send_heartbeat()).await;
                sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        let listening = async {
            loop {
                sleep(RETRY_WAIT).await;
                self.note_cut_off();
            }
        };
        let marking = async {
            let mut own = None;
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                if self.id.get().is_some() {
                    self.stay_registered(&mut own).await;
                    self.mark_dead_workers().await;
                }
            }
        };
        tokio::join!(sending, listening, marking);
    }

    fn note_cut_off(&self) {
        let is_cut_off = self.heartbeats.lock().own_read_at.is_some_and(|at| at.elapsed() >= CUT_OFF_AFTER);
        if self.state().is_cut_off == is_cut_off {
            return;
        }
        self.state.send_modify(|state| Arc::make_mut(state).is_cut_off = is_cut_off);
        let what = format!(
            "its heartbeats in topic {} are not arriving, so it runs no source",
            self.messages.topic()
        );
        let remedy = "check the cluster and the network: the worker continues by itself".to_owned();
        match is_cut_off {
            true => tracing::warn!("this worker has lost the cluster: {what}; {remedy}"),
            false => tracing::warn!("this worker reaches the cluster again"),
        }
        self.problems.set("heartbeats", is_cut_off.then_some(Problem { what, remedy }));
    }

    /// Registers again if the others have marked this worker as dead. `own` is its last known registration.
    async fn stay_registered(&self, own: &mut Option<Registration>) {
        let Some(&id) = self.id.get().filter(|_| !self.heartbeats.lock().has_left) else { return };
        let found = self.state().workers().into_iter().find(|worker| worker.id == id);
        let replaces = match found {
            Some(worker) if worker.registration.instance != self.instance => {
                let why = format!(
                    "another process has become worker {id}: give each worker a data directory of its own, not a \
                     copy, and start this one again"
                );
                self.failure.get_or_init(|| why);
                return;
            }
            Some(Worker { version, registration, .. }) => {
                if own.insert(registration).dead_since_ms.take().is_none() {
                    return;
                }
                version
            }
            None => 0,
        };
        let Some(own) = own else { return };
        if let Err(error) = self.put(WORKER, &id.to_string(), to_json(own), Some(replaces)).await {
            tracing::debug!(%error, "can't register again now");
        }
    }

    async fn mark_dead_workers(&self) {
        let (state, now_ms) = (self.state(), self.clock.wall_ms());
        let others = state.live_workers().filter(|other| other.registration.instance != self.instance);
        let silent = self.heartbeats.lock().silent(others.collect());
        // If a write fails, another worker has been faster, or the next round tries again.
        for Worker { id, version, registration } in silent {
            let dead = to_json(&Registration { dead_since_ms: Some(now_ms), ..registration });
            if self.put(WORKER, &id.to_string(), dead, Some(version)).await.is_ok() {
                tracing::warn!("worker {id} has stopped answering: the others take over its work");
            }
        }
        for Worker { id, version, registration } in state.workers() {
            if registration.dead_since_ms.is_some_and(|since| now_ms.saturating_sub(since) > DEAD_KEPT_MS) {
                let _ = self.delete(WORKER, &id.to_string(), Some(version)).await;
            }
        }
    }
}

/// Returns the id that the data directory has had, or else the lowest free one, and the version of its document.
fn free_place(state: &State, home: Uuid) -> (BrokerId, u64) {
    if let Some(before) = state.workers().iter().find(|worker| worker.registration.home == home) {
        return (before.id, before.version);
    }
    let free = (1..i32::MAX).find(|id| state.document(WORKER, &id.to_string()).is_none());
    (BrokerId(free.unwrap_or(i32::MAX)), 0)
}

/// Returns a hash of a file and its plugins. Line ends, the comments at the top, and built-in plugins don't change it.
fn fingerprint<'a>(text: &'a str, plugins: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let lines = text.trim_end().lines().skip_while(|line| line.is_empty() || line.starts_with('#'));
    let hashes = plugins.filter(|(file, _)| !file.starts_with(BUILTIN)).map(|(_, sha256)| sha256.as_str());
    plugin_hash(lines.chain(hashes).collect::<Vec<_>>().join("\n").as_bytes())
}
