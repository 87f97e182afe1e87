//! Ctrl-C and SIGTERM as a flag. Long commands check it, so that they end soon and in an orderly way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::terminal::output::remark;

/// Exit code of a process that the user interrupts twice: 128 + SIGINT, as shells report it.
const EXIT_INTERRUPTED: i32 = 130;
/// How long a command may take to end after the first signal. It may be waiting for a cluster that is gone.
const GRACE: Duration = Duration::from_secs(30);

/// A flag that is set when the user interrupts the command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupt {
    requested: Arc<AtomicBool>,
}

impl Interrupt {
    /// Handles SIGINT and SIGTERM from here on. The first signal sets the flag. A second signal, or the end of
    /// [`GRACE`], exits the process, because the command may wait for something that never happens.
    pub(crate) fn watch() -> std::io::Result<Self> {
        Self::watch_signals(false, || ())
    }

    /// Does the same, and calls `clean_up` before it exits the process. SIGHUP also sets the flag, except under `nohup`.
    pub(crate) fn watch_with(clean_up: impl FnOnce() + Send + 'static) -> std::io::Result<Self> {
        Self::watch_signals(millstream_os::process::receives_hangup(), clean_up)
    }

    fn watch_signals(with_hangup: bool, clean_up: impl FnOnce() + Send + 'static) -> std::io::Result<Self> {
        let interrupt = Self::default();
        let requested = Arc::clone(&interrupt.requested);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mut int, mut term, hangup) = {
            let _entered = runtime.enter();
            let hangup = with_hangup.then(|| signal(SignalKind::hangup())).transpose()?;
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, hangup)
        };
        thread::Builder::new().name("interrupt".into()).spawn(move || {
            runtime.block_on(async {
                let hung_up = async move { hangup?.recv().await };
                tokio::select! {
                    () = either(&mut int, &mut term) => {}
                    Some(()) = hung_up => {}
                }
                requested.store(true, Ordering::Relaxed);
                if tokio::time::timeout(GRACE, either(&mut int, &mut term)).await.is_err() {
                    remark(format_args!("interrupted, and not done after {GRACE:?}: giving up"));
                }
                clean_up();
                std::process::exit(EXIT_INTERRUPTED);
            });
        })?;
        Ok(interrupt)
    }

    /// Sets the flag as a signal would.
    #[cfg(test)]
    pub(crate) fn request(&self) {
        self.requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn requested(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
    }
}

async fn either(int: &mut Signal, term: &mut Signal) {
    tokio::select! {
        _ = int.recv() => {}
        _ = term.recv() => {}
    }
}
