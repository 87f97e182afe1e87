//! Tells code that has seldom run from hot loops. Those make nearly all calls and allocations, and races lie in the rest.
//!
//! A place in the code is known by the depth of the stack there, and by the last allocation of the thread.

use std::alloc::Layout;
use std::cell::Cell;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// A place is rare until it was reached so often.
const RARE_VISITS_MAX: u8 = 48;
const PLACE_BITS: u32 = 19;

/// By the hash of a place.
static VISITS: [AtomicU8; 1 << PLACE_BITS] = [const { AtomicU8::new(0) }; 1 << PLACE_BITS];

thread_local! {
    static LAST_ALLOCATION: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn forget_visits() {
    VISITS.iter().for_each(|visits| visits.store(0, Relaxed));
}

/// Counts a visit of the caller's place, and returns true if that is rare.
pub(crate) fn is_rare_allocation(layout: Layout) -> bool {
    // The sizes of texts and of large buffers come from the data.
    let size = if layout.align() == 1 { 0 } else { layout.size().min(1024) };
    LAST_ALLOCATION.set(depth() << 11 | size as u64);
    visit(LAST_ALLOCATION.get())
}

/// The same for a call of the system.
pub(crate) fn is_rare_call() -> bool {
    visit(LAST_ALLOCATION.get() << 28 | depth())
}

fn depth() -> u64 {
    let local = 0_u8;
    // glibc keeps the locals of a thread at the start of its stack.
    LAST_ALLOCATION.with(|start| start.as_ptr().addr()).wrapping_sub((&raw const local).addr()) as u64
}

fn visit(place: u64) -> bool {
    let hash = place.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let visits = &VISITS[(hash >> (u64::BITS - PLACE_BITS)) as usize];
    let before = visits.load(Relaxed);
    visits.store(RARE_VISITS_MAX.min(before + 1), Relaxed);
    before < RARE_VISITS_MAX
}
