//! Local stores block, so async code uses them on other threads.

use millstream_port::StateError;

/// Runs `work` on a thread that may block. It continues if this future is dropped.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StateError> + Send + 'static,
) -> Result<T, StateError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(StateError::Unavailable("the node is stopping".to_owned())),
    }
}
