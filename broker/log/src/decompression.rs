//! Decompresses record batches: on threads that may block, and few at a time. This limits the memory of decompressed
//! batches in the whole broker.

use std::sync::Arc;

use millstream_base::blocking::blocking;
use tokio::sync::Semaphore;

/// Batches that are decompressed at a time. Each may expand to
/// [`OPENED_BYTES_MAX`](crate::batch::OPENED_BYTES_MAX).
const OPEN_MAX: usize = 2;

#[derive(Clone)]
pub struct Decompression(Arc<Semaphore>);

impl Default for Decompression {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(OPEN_MAX)))
    }
}

impl Decompression {
    /// Runs `work` when a place is free. `work` may decompress batches one after another. It keeps its place until it
    /// ends, even if the caller stops waiting.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let place = Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed");
        blocking(move || {
            let _place = place;
            work()
        })
        .await
    }
}
