//! A standby: a copy of a partition that another node works on. It follows the changelog and the tables, so that this node
//! can take the partition over at once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::blocking::blocking;
use super::changelog::Form;
use super::copies::Copies;
use super::copy::Progress;
use super::port::{Changelog, StateError};
use super::table::Table;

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
    /// True while the copy has caught up, and follows without errors.
    is_following: AtomicBool,
}

impl Standby {
    /// Starts to follow a partition, when it has a permit of `restores` to catch up. `open_tables` returns the tables that the partition needs.
    pub(super) fn start<F: Future<Output = Result<BTreeMap<String, Table>, StateError>> + Send>(
        copies: Arc<Copies>,
        restores: Arc<Semaphore>,
        of: Changelog,
        open_tables: impl Fn() -> F + Send + Sync + 'static,
        tasks: &TaskTracker,
    ) -> Self {
        let (status, stop) = (Arc::<Status>::default(), CancellationToken::new());
        let reported = Arc::clone(&status);
        tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
            let mut logged = None;
            loop {
                let Err(error) = follow(&copies, &restores, &of, open_tables(), &reported).await;
                let has_followed = reported.is_following.swap(false, Ordering::Relaxed);
                if has_followed || logged.as_ref() != Some(&error) {
                    let Changelog { pipeline, stage, partition, .. } = &of;
                    tracing::warn!(pipeline, stage, partition, %error, "can't update a standby: retrying");
                    logged = Some(error);
                }
                tokio::time::sleep(RETRY_WAIT).await;
            }
        }));
        Self { status, _following: stop.drop_guard() }
    }

    /// Returns the share of the changelog that is read. None if the copy has caught up.
    pub(super) fn restoring(&self) -> Option<f64> {
        (!self.status.is_following.load(Ordering::Relaxed)).then(|| self.status.progress.share())
    }
}

async fn follow(
    copies: &Copies,
    restores: &Semaphore,
    of: &Changelog,
    tables: impl Future<Output = Result<BTreeMap<String, Table>, StateError>>,
    status: &Status,
) -> Result<Infallible, StateError> {
    let turn = restores.acquire().await;
    let tables = Arc::new(tables.await?);
    let copy = copies.open(of, Form::Changelog, &status.progress).await?;
    drop(turn);
    status.is_following.store(true, Ordering::Relaxed);
    let mut from = copy.next_offset().await?;
    loop {
        from = copy.follow_from(&**copies.changelogs(), from).await?;
        if !tables.is_empty() {
            let tables = Arc::clone(&tables);
            blocking(move || tables.values().try_for_each(Table::check)).await?;
        }
    }
}
