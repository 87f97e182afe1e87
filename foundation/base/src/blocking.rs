//! Runs work that may block outside the network threads.

use tokio::task::JoinError;

/// Runs `work` on a thread that may block. A panic in `work` continues in the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work).await)
}

/// Returns the result of a task that nobody aborts, or continues its panic.
///
/// A runtime that shuts down cancels the task. The caller then unwinds without a message: if it waited, it could hold up the
/// shutdown.
pub fn joined<T>(ended: Result<T, JoinError>) -> T {
    ended.unwrap_or_else(|error| {
        std::panic::resume_unwind(error.try_into_panic().unwrap_or_else(|cancelled| Box::new(cancelled)))
    })
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::{JoinError, blocking};

    #[test]
    fn work_that_a_shutdown_cancels_causes_no_panic_of_its_own() {
        let stopped = tokio::runtime::Builder::new_current_thread().build().unwrap().handle().clone();
        let cause = catch_unwind(AssertUnwindSafe(|| stopped.block_on(blocking(|| ())))).unwrap_err();
        assert!(cause.downcast::<JoinError>().unwrap().is_cancelled());
    }
}
