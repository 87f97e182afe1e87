//! The job of the profiler's test: `hot` does twenty times the work of `cold`.

use millstream_sdk::prelude::*;

#[inline(never)]
fn hot(state: usize) -> usize {
    (0..20_000).fold(state, |state, round| (state * 31 + round) % 65_521)
}

#[inline(never)]
fn cold(state: usize) -> usize {
    (0..1000).fold(state, |state, round| (state * 37 + round) % 65_521)
}

#[transform]
fn mix(record: Record, out: &mut Output) -> Result<()> {
    let state = cold(hot(record.text()?.len()));
    out.record(&record).value(state.to_string().into_bytes()).emit()
}
