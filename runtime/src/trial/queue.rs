//! The queue of a sink in a trial run. The wall clock stands still, and jumps to the next due time when all records wait.

use std::sync::Arc;

use millstream_planner::queue::QueueSpec;
use tokio_util::sync::CancellationToken;

use super::{TrialError, TrialRecord};
use crate::clock::{Clock as _, SharedClock, TrialClock};
use crate::environment::Environment;
use crate::outputs::RejectedRecord;
use crate::stage::memory::MemoryCluster;
use crate::stage::{Delivery, OnError, StageShared, StageSpec, dead_letter_headers};
use crate::state::{MemoryStores, StateBackend};

/// No topic of a case has a space in its name.
pub(super) const LETTERS_TOPIC: &str = "dead letters";

/// The queue of a [`RunTrial`](super::RunTrial).
pub struct QueueTrial {
    pub spec: QueueSpec,
    /// The wall clock at first.
    pub now_ms: i64,
    /// The time that may pass.
    pub after_ms: u64,
}

impl QueueTrial {
    /// Creates the sink. It cancels `stop` when the next attempt would be too late.
    pub(super) fn stage(
        &self,
        mut spec: StageSpec,
        cluster: &MemoryCluster,
        clock: Arc<TrialClock>,
        environment: Environment,
        stop: CancellationToken,
    ) -> Result<StageShared, TrialError> {
        if !spec.plugins[0].plugin.uses_queue() {
            return Err(TrialError::Polls);
        }
        spec.runner.as_mut().expect("it is a sink").queue = Some(self.spec.clone());
        (spec.on_error, spec.delivery) = (OnError::DeadLetter(LETTERS_TOPIC.into()), Delivery::ExactlyOnce);
        cluster.create_topic(&spec.stored_name().changelog(), cluster.end_offsets(&spec.from[0]).len());
        let (changelogs, stores) = (Arc::new(cluster.clone()), Arc::new(MemoryStores::default()));
        let backend = StateBackend { changelogs: changelogs.clone(), stores, placement: changelogs };
        let shared =
            StageShared::for_trial(spec, &(clock.clone() as SharedClock), environment).with_state(&backend);
        let end_ms = self.now_ms.saturating_add_unsigned(self.after_ms);
        shared.on_idle_queue(Box::new(move |due_ms| {
            match due_ms <= end_ms {
                true => clock.advance(due_ms.abs_diff(clock.wall_ms())),
                false => stop.cancel(),
            }
            true
        }));
        Ok(shared)
    }
}

/// Returns the input that a dead letter is of, with the reason.
pub(super) fn rejection(letter: &TrialRecord, base_offset: i64) -> Option<RejectedRecord> {
    let header = |name| {
        let (_, value) = letter.headers.iter().rfind(|(key, _)| key == name)?;
        Some(String::from_utf8_lossy(value.as_ref()?).into_owned())
    };
    let offset: i64 = header(dead_letter_headers::OFFSET)?.parse().ok()?;
    Some(RejectedRecord {
        index: (offset - base_offset).try_into().ok()?,
        reason: header(dead_letter_headers::REASON)?,
    })
}
