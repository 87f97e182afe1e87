//! The thread that advances the epoch, so that endless loops are interrupted. It sleeps while no plugin computes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::cores::Cores;

/// Owner of the thread. Ends and joins it when dropped.
pub(super) struct Ticker {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Ticker {
    pub(super) fn start(
        engine: &wasmtime::Engine,
        cores: Arc<Cores>,
        tick: Duration,
    ) -> wasmtime::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let engine = engine.clone();
        let thread = thread::Builder::new().name("wasm-epoch".to_owned()).spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                if cores.may_sleep(thread::current) {
                    thread::park();
                } else {
                    thread::park_timeout(tick);
                    engine.increment_epoch();
                }
            }
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The thread runs only the loop above, which cannot panic.
            let _ = thread.join();
        }
    }
}
