//! Catches panics of redb without the report that the process prints of other panics.

use std::any::Any;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::thread;

thread_local! {
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Runs code that may panic, and returns the panic's payload. The log gets a line with the place of the panic, and no
/// stack trace: an operator would take that for a crash, but the caller handles the error.
pub fn catch<T>(run: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    log_caught_panics();
    let was_caught = IS_CAUGHT.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(run));
    IS_CAUGHT.set(was_caught);
    outcome
}

fn log_caught_panics() {
    static HOOK: Once = Once::new();
    // A thread that panics can't change the hook.
    if HOOK.is_completed() || thread::panicking() {
        return;
    }
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panicked| {
            if IS_CAUGHT.get() {
                let place = panicked.location().map(ToString::to_string).unwrap_or_default();
                tracing::warn!(target: "millstream_broker::caught_panic", place, "redb has failed: its file may be damaged");
            } else {
                report(panicked);
            }
        }));
    });
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::sync::Arc;

    use super::*;

    /// Regression: the log had a stack trace of each damaged file.
    #[test]
    fn a_caught_panic_is_one_line_in_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let file = Arc::new(File::create(&path).unwrap());
        let log = tracing_subscriber::fmt().with_ansi(false).with_writer(file).finish();
        let caught = tracing::subscriber::with_default(log, || catch(|| -> u8 { panic!("damaged") }));
        assert_eq!(caught.unwrap_err().downcast_ref::<&str>(), Some(&"damaged"));
        assert!(!IS_CAUGHT.get());
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.lines().count() == 1 && text.contains("caught_panic.rs:"), "{text}");
    }
}
