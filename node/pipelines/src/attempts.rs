//! Makes changes of pipelines one at a time and to their end. Retries those that another change has overtaken, or that
//! the cluster can't make now.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::task::TaskTracker;

use crate::error::PipelineError;

/// How often a change may be overtaken. Each time, another change has succeeded.
const OVERTAKEN_MAX: usize = 16;
/// The first and the longest wait between two attempts. The wait doubles after each attempt.
pub(crate) const RETRY_WAIT_MIN: Duration = Duration::from_secs(1);
pub(crate) const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);

/// Checks the permissions of a client again, under the lock for changes. The error is the refusal's message.
pub type Permit<'a> = Box<dyn Fn() -> Result<(), String> + Send + Sync + 'a>;
/// The same for a file. It gets the planned pipeline, which may use more groups than the file shows.
pub type FilePermit<'a> =
    Box<dyn Fn(&millstream_runtime::pipeline::PipelineSpec) -> Result<(), String> + Send + Sync + 'a>;

/// A lock of the whole node. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct NodeLock(Arc<Mutex<()>>);

impl NodeLock {
    pub(crate) async fn lock(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.0).lock_owned().await
    }
}

/// Lets one change of a pipeline run at a time on this node. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ChangeLock {
    files: NodeLock,
    pipelines: Arc<parking_lot::Mutex<BTreeMap<String, Arc<Mutex<()>>>>>,
}

/// Nobody else makes such a change through this node until this is dropped.
pub struct ChangeGuard {
    _files: Option<OwnedMutexGuard<()>>,
    _pipeline: OwnedMutexGuard<()>,
}

impl ChangeLock {
    /// For a change that other pipelines can't notice, like one of the versions of plugins.
    pub(crate) async fn lock(&self, pipeline: &str) -> ChangeGuard {
        let lock = {
            let mut pipelines = self.pipelines.lock();
            pipelines.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(pipelines.entry(pipeline.to_owned()).or_default())
        };
        ChangeGuard { _files: None, _pipeline: lock.lock_owned().await }
    }

    /// For a change of the topics and groups that a pipeline uses, which is checked against the other pipelines.
    pub(crate) async fn lock_with_files(&self, pipeline: &str) -> ChangeGuard {
        let files = self.files.lock().await;
        ChangeGuard { _files: Some(files), ..self.lock(pipeline).await }
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.pipelines.lock().values().any(|lock| lock.try_lock().is_err())
    }
}

/// Runs a change to its end, even if its client goes away.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    tasks: &TaskTracker,
    change: impl Future<Output = T> + Send + 'static,
) -> T {
    millstream_base::blocking::joined(tasks.spawn(change).await)
}

/// Retries a change when another one has overtaken it. Each attempt must begin by reading the current document.
pub(crate) async fn retry_overtaken<T, F>(attempt: impl Fn() -> F) -> Result<T, PipelineError>
where
    F: Future<Output = Result<T, PipelineError>>,
{
    for _ in 0..OVERTAKEN_MAX {
        match attempt().await {
            Err(PipelineError::Overtaken(_)) => {}
            made => return made,
        }
    }
    attempt().await
}

/// Retries a change until it succeeds or can never succeed. For changes that no client would request again.
pub(crate) async fn retry_until_possible<T, F>(attempt: impl Fn() -> F) -> Result<T, PipelineError>
where
    F: Future<Output = Result<T, PipelineError>>,
{
    let mut wait = RETRY_WAIT_MIN;
    loop {
        match retry_overtaken(&attempt).await {
            Err(error) if error.may_pass() => {
                tracing::warn!(%error, "can't change the pipeline yet: trying again");
                tokio::time::sleep(wait).await;
                wait = (wait * 2).min(RETRY_WAIT_MAX);
            }
            made => return made,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::backend::DocumentError;

    fn overtaken() -> PipelineError {
        PipelineError::Overtaken("p".to_owned())
    }

    fn without_controller() -> PipelineError {
        PipelineError::Write(DocumentError::Unavailable("no controller".to_owned()))
    }

    /// Symptom: a version that had been rolled back after a crash ran again after a restart. Cause: there was no
    /// controller to record the rollback, and it was not retried. Fix: it is retried until it succeeds.
    #[tokio::test(start_paused = true)]
    async fn a_change_that_can_not_be_made_now_is_retried() {
        let errors = RefCell::new(vec![without_controller(), overtaken(), without_controller()]);
        let attempt = async || errors.borrow_mut().pop().map_or(Ok(1), Err);
        assert!(matches!(retry_until_possible(attempt).await, Ok(1)));
        let refused = DocumentError::Refused("too large".to_owned());
        let errors = RefCell::new(vec![PipelineError::Write(refused)]);
        let attempt = async || errors.borrow_mut().pop().map_or(Ok(1), Err);
        assert!(retry_until_possible(attempt).await.is_err(), "it would be refused again");
    }

    #[tokio::test]
    async fn an_overtaken_change_is_retried_a_limited_number_of_times() {
        let errors = RefCell::new(vec![overtaken(), overtaken()]);
        let changed = retry_overtaken(async || errors.borrow_mut().pop().map_or(Ok(1), Err)).await;
        assert!(matches!(changed, Ok(1)));
        let always = retry_overtaken(async || Err::<(), _>(overtaken())).await;
        assert!(matches!(always, Err(PipelineError::Overtaken(_))));
        let once = RefCell::new(vec![without_controller()]);
        assert!(retry_overtaken(async || once.borrow_mut().pop().map_or(Ok(1), Err)).await.is_err());
    }
}
