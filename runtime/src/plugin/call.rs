//! One call into a guest: its time limit, and the classification of its failure.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use wasmtime::{Store, Trap, WasmBacktrace};

use super::bindings::types::{BatchInfo, Position as WitPosition};
use super::error::PluginError;
use super::host::Denied;
use super::javascript;
use super::store::StoreData;
use crate::batch::{InputBatch, Position};
use crate::engine::Place;
use crate::outputs::cut;

/// Maximum number of stack frames in a reported backtrace.
const FRAMES_MAX: usize = 12;
/// The epoch interrupts a guest that computes. This additional timeout stops a guest that waits in a host call. The
/// grace period lets the epoch interrupt first.
const TIMEOUT_GRACE: Duration = Duration::from_millis(50);

/// Runs `call` with a time limit, after which it fails as if the epoch had interrupted it.
pub(crate) async fn timed<T>(
    budget: Duration,
    place: &mut Place,
    call: impl Future<Output = wasmtime::Result<T>>,
) -> wasmtime::Result<T> {
    within(budget, place, call).await.unwrap_or_else(|| Err(Trap::Interrupt.into()))
}

/// Returns `None` if `work` takes longer than `time` and the grace. Waits for a core or a schema, and reads of state, do not count.
pub(crate) async fn within<T>(time: Duration, place: &mut Place, work: impl Future<Output = T>) -> Option<T> {
    let time = time + TIMEOUT_GRACE;
    let mut work = pin!(work);
    let held = place.held();
    let mut computing = place.computing();
    let end = Instant::now() + time;
    let mut deadline = end;
    loop {
        let step = poll_fn(|context| computing.poll(context, work.as_mut()));
        if let Ok(done) = timeout_at(deadline, step).await {
            return Some(done);
        }
        deadline = end + computing.waited() + held.state_time(time) + held.excused_time();
        if deadline <= Instant::now() {
            return None;
        }
    }
}

/// Converts a failed call into the error that the stage handles.
pub(crate) fn classify(
    error: &wasmtime::Error,
    store: &mut Store<StoreData>,
    budget: Duration,
) -> PluginError {
    let state = store.data_mut().host_mut();
    if let Some(error) = state.state.take_failure() {
        return error;
    }
    let (stderr_tail, denied) = (state.stderr.take_last_lines(), state.limiter.take_denied());
    let stderr_tail = stderr_tail.map(|words| state.mask(&words));
    crash(error, stderr_tail, denied, budget)
}

/// Converts a call's error, the end of the plugin's standard error and a refused memory request into a plugin error.
pub(super) fn crash(
    error: &wasmtime::Error,
    stderr_tail: Option<String>,
    denied: Option<Denied>,
    budget: Duration,
) -> PluginError {
    match denied {
        // This also applies if the call timed out: a garbage collector that finds nothing to free uses up the time.
        Some(Denied::Shared(limit)) => return PluginError::NodeMemory { limit },
        _ if matches!(error.downcast_ref::<Trap>(), Some(Trap::Interrupt)) => {
            return PluginError::Timeout { budget };
        }
        Some(Denied::ByPlugin { limit_bytes }) => return PluginError::MemoryLimit { limit_bytes },
        None => {}
    }
    let cause = match error.downcast_ref::<wasmtime_wasi::I32Exit>() {
        Some(exit) => format!("it exited with status {}", exit.0),
        None => error.root_cause().to_string(),
    };
    // Languages end with this instruction after they have printed the real cause.
    let is_abort = matches!(error.downcast_ref::<Trap>(), Some(Trap::UnreachableCodeReached));
    if let Some((message, frames)) =
        stderr_tail.as_deref().filter(|_| is_abort).and_then(javascript::exception)
    {
        let backtrace = frames.iter().take(FRAMES_MAX).map(|frame| cut(frame)).collect();
        return PluginError::Trap { message: cut(&message), backtrace, has_large_output: false };
    }
    let has_large_output = matches!(error.downcast_ref::<Trap>(), Some(Trap::HostcallFuelExhausted));
    let message = match stderr_tail {
        Some(words) if is_abort => format!("{words} ({cause})"),
        Some(words) => format!("{cause} ({words})"),
        None => cause,
    };
    PluginError::Trap { message: cut(&message), backtrace: backtrace(error), has_large_output }
}

fn backtrace(error: &wasmtime::Error) -> Vec<String> {
    let Some(backtrace) = error.downcast_ref::<WasmBacktrace>() else { return Vec::new() };
    let name = |frame: &wasmtime::FrameInfo| match frame.func_name() {
        Some(name) => cut(name),
        None => format!("function {}", frame.func_index()),
    };
    backtrace.frames().iter().take(FRAMES_MAX).map(name).collect()
}

pub(super) fn batch_info(input: &InputBatch) -> BatchInfo<'_> {
    let position = match input.position {
        Position::Stream => WitPosition::Stream,
        Position::Ingest => WitPosition::Ingest,
        Position::View => WitPosition::View,
    };
    BatchInfo {
        position,
        topic: input.source_topic(),
        partition: input.partition.unsigned_abs(),
        base_offset: input.base_offset,
        base_timestamp: input.base_timestamp,
        append_time: input.append_time,
        record_count: input.count(),
    }
}
