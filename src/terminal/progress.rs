//! Progress bars on stderr, if that is a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Number of records between two updates of a bar.
pub(crate) const RECORDS_PER_STEP: u64 = 1024;

/// Time between two updates of a spinner.
const TICK: Duration = Duration::from_millis(100);

/// Creates a bar for `records` records. It is invisible if stderr is not a terminal.
pub(crate) fn bar(verb: &'static str, records: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} {per_sec} {eta}");
    ProgressBar::new(records).with_style(style.expect("the template is valid")).with_message(verb)
}

/// Creates a bar for an upload of `bytes` bytes.
pub(crate) fn bytes(what: String, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes}");
    ProgressBar::new(bytes).with_style(style.expect("the template is valid")).with_message(what)
}

/// Runs `work` behind a spinner that shows `what` the command waits for, and the elapsed time.
pub(crate) fn waiting<T>(what: String, work: impl FnOnce() -> T) -> T {
    let style = ProgressStyle::with_template("{spinner} {msg} {elapsed}").expect("the template is valid");
    let spinner = ProgressBar::new_spinner().with_style(style).with_message(what);
    spinner.enable_steady_tick(TICK);
    let result = work();
    spinner.finish_and_clear();
    result
}
