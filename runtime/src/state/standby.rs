//! A standby: a copy of a partition that another node works on. It follows the changelog and the tables, so that this node
//! can take the partition over at once.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Changelog, StateError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::blocking::blocking;
use super::changelog::Form;
use super::copies::Copies;
use super::copy::Progress;
use super::table::{Table, Tables};

/// The wait after an error, before the copies are opened again.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// The handle of a standby's task, which ends when this is dropped.
pub(super) struct Standby {
    status: Arc<Status>,
    _following: DropGuard,
}

#[derive(Default)]
struct Status {
    progress: Progress,
    phase: Mutex<Phase>,
}

#[derive(Default, PartialEq)]
enum Phase {
    #[default]
    Restoring,
    Following,
    /// Until it has caught up again.
    Failed(StateError),
}

/// A copy of a partition that another node works on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StateStandby {
    pub partition: i32,
    /// The share of the changelog that is read, from 0 to 1; none if the copy has caught up.
    pub restoring: Option<f64>,
    /// The last error, if the copy has not caught up since.
    pub error: Option<String>,
}

impl Standby {
    /// Starts to follow a partition, when it has a permit of `restores` to catch up.
    pub(super) fn start(
        copies: Arc<Copies>,
        restores: Arc<Semaphore>,
        of: Changelog,
        tables: Arc<Tables>,
        tasks: &TaskTracker,
    ) -> Self {
        let (status, stop) = (Arc::<Status>::default(), CancellationToken::new());
        let reported = Arc::clone(&status);
        tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
            loop {
                let Err(error) = follow(&copies, &restores, &of, &tables, &reported).await;
                let before = std::mem::replace(&mut *reported.phase.lock(), Phase::Failed(error.clone()));
                if before != Phase::Failed(error.clone()) {
                    let Changelog { pipeline, stage, partition, .. } = &of;
                    tracing::warn!(pipeline, stage, partition, %error, "can't update a standby: retrying");
                }
                tokio::time::sleep(RETRY_WAIT).await;
            }
        }));
        Self { status, _following: stop.drop_guard() }
    }

    pub(super) fn describe(&self, partition: i32) -> StateStandby {
        let share = Some(self.status.progress.share());
        let (restoring, error) = match &*self.status.phase.lock() {
            Phase::Restoring => (share, None),
            Phase::Following => (None, None),
            Phase::Failed(error) => (share, Some(error.to_string())),
        };
        StateStandby { partition, restoring, error }
    }
}

async fn follow(
    copies: &Copies,
    restores: &Semaphore,
    of: &Changelog,
    tables: &Tables,
    status: &Status,
) -> Result<Infallible, StateError> {
    let turn = restores.acquire().await;
    let tables = Arc::new(tables.open(of).await?);
    let copy = copies.open(of, Form::Changelog, &status.progress).await?;
    drop(turn);
    *status.phase.lock() = Phase::Following;
    let mut from = copy.next_offset().await?;
    loop {
        from = copy.read_from(&**copies.changelogs(), from).await?;
        copy.save_in_time().await?;
        if !tables.is_empty() {
            let tables = Arc::clone(&tables);
            blocking(move || tables.values().try_for_each(Table::check)).await?;
        }
    }
}
