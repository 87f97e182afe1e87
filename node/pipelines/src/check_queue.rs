//! Runs the checks of pipelines, which compile plugins and run their code. The checks of a queue run one at a time, each on its own
//! thread and within a deadline, so that they take nothing from the threads that serve reads.
//!
//! | thread | owner | ends when |
//! | --- | --- | --- |
//! | `plugin-check`, at most one for each queue | the caller of [`Checks::run`] | the check is done, its deadline is over, its caller is gone, or the node stops |

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

/// How long all plugins of a pipeline together may take to compile and to start, even on a busy machine. Clients wait
/// a little longer.
const CHECK_TIME_MAX: Duration = Duration::from_secs(4 * 60);
/// The limit for checks that run or wait for their turn. Each holds a pipeline's file in memory.
const CHECKS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("{CHECKS_MAX} pipelines are being checked or wait for it: try again later")]
    Busy,
    #[error("can't start a thread for the check: {0}")]
    Thread(#[source] io::Error),
    #[error("the check ended unexpectedly: the node's log says why")]
    Panicked,
}

pub(crate) struct Checks {
    queue: Semaphore,
    turn: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Checks {
    /// Creates a queue of checks. All of them are cancelled when `stop` fires.
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self { queue: Semaphore::new(CHECKS_MAX), turn: Arc::new(Semaphore::new(1)), stop }
    }

    pub(crate) async fn turn(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.turn).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Runs `check` when it is its turn. The token that it gets fires when the check must end: its time is over, the
    /// node stops, or this future was dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        check: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T, CheckError> {
        let _queued = self.queue.try_acquire().map_err(|_| CheckError::Busy)?;
        let turn = self.turn().await;
        let stop = self.stop.child_token();
        let _unless_dropped = stop.clone().drop_guard();
        let in_thread = stop.clone();
        let (sender, mut checked) = oneshot::channel();
        let work = move || {
            // This fails if the caller is gone.
            let _ = sender.send(check(&in_thread));
            drop(turn);
        };
        let spawned = thread::Builder::new().name("plugin-check".to_owned()).spawn(work);
        let thread = spawned.map_err(CheckError::Thread)?;
        let outcome = match tokio::time::timeout(CHECK_TIME_MAX, &mut checked).await {
            Ok(outcome) => outcome,
            Err(_) => {
                stop.cancel();
                checked.await
            }
        };
        outcome.map_err(|_| {
            // The thread has panicked, with the reason on standard error. The caller continues.
            drop(thread.join());
            CheckError::Panicked
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Symptom: checks continued after their clients had gone, on the threads that reads need. Cause: they ran on
    /// tokio's blocking threads, which can't be cancelled. Fix: one thread with a cancellation token.
    #[tokio::test]
    async fn an_abandoned_check_ends_before_the_next_begins() {
        let checks = Checks::new(CancellationToken::new());
        let (ended, end) = mpsc::channel();
        let until_cancelled = move |stop: &CancellationToken| {
            while !stop.is_cancelled() {
                thread::yield_now();
            }
            ended.send(()).unwrap();
        };
        let abandoned = tokio::time::timeout(Duration::from_millis(10), checks.run(until_cancelled)).await;
        assert!(abandoned.is_err(), "it runs until it is cancelled");
        assert!(checks.run(|_| ()).await.is_ok());
        assert_eq!(end.try_recv(), Ok(()), "the first one ended before the second began");
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_has_a_deadline() {
        let checks = Checks::new(CancellationToken::new());
        let checked = checks.run(|stop| {
            while !stop.is_cancelled() {
                thread::yield_now();
            }
        });
        assert!(checked.await.is_ok());
    }

    #[tokio::test]
    async fn checks_beyond_the_limit_are_refused() {
        let stop = CancellationToken::new();
        let checks = Checks::new(stop.clone());
        let waiting = || {
            checks.run(|stop| {
                while !stop.is_cancelled() {
                    thread::yield_now();
                }
            })
        };
        let all = futures_util::future::join_all((0..CHECKS_MAX).map(|_| waiting()));
        let refused = async {
            tokio::task::yield_now().await;
            let refused = checks.run(|_| ()).await;
            stop.cancel();
            refused
        };
        let (all, refused) = tokio::join!(all, refused);
        assert!(all.iter().all(Result::is_ok), "a node that stops cancels them, one after the other");
        assert!(matches!(refused, Err(CheckError::Busy)));
    }
}
