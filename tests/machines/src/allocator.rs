//! Interrupts threads when they allocate. Without that, all code between two calls of the system would be atomic, and no
//! race between two threads of a node could show.
//!
//! Hot loops make nearly all allocations, and races lie in code that seldom runs. So that code has a chance of its own. The
//! depth of the stack and the size of the allocation tell the places in the code apart.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use crate::turns::{self, CALLER};

/// A thread asks the seed after so many allocations. It is a prime, so that a loop is asked at each of its places.
const ALLOCATIONS_PER_CHANCE: u32 = 13;
/// A place is rare until it was reached so often.
const RARE_VISITS_MAX: u8 = 48;
const PLACE_BITS: u32 = 19;

/// By the hash of a place.
static VISITS: [AtomicU8; 1 << PLACE_BITS] = [const { AtomicU8::new(0) }; 1 << PLACE_BITS];

struct Interrupting;

#[global_allocator]
static ALLOCATOR: Interrupting = Interrupting;

thread_local! {
    static ALLOCATIONS: Cell<u32> = const { Cell::new(0) };
}

pub(crate) fn forget_visits() {
    VISITS.iter().for_each(|visits| visits.store(0, Relaxed));
}

/// Counts a visit of the caller's place, and returns true if that is rare.
fn is_rare(layout: Layout) -> bool {
    // glibc keeps the locals of a thread at the start of its stack.
    let depth = ALLOCATIONS.with(|start| start.as_ptr().addr()).wrapping_sub((&raw const layout).addr());
    // The sizes of texts and of large buffers come from the data.
    let size = if layout.align() == 1 { 0 } else { layout.size().min(1024) };
    let hash = ((depth << 11 | size) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let visits = &VISITS[(hash >> (u64::BITS - PLACE_BITS)) as usize];
    let before = visits.load(Relaxed);
    visits.store(RARE_VISITS_MAX.min(before + 1), Relaxed);
    before < RARE_VISITS_MAX
}

// SAFETY: each method passes its arguments to the system's allocator. An interruption allocates only outside of the simulation.
unsafe impl GlobalAlloc for Interrupting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if CALLER.get().is_some() {
            ALLOCATIONS.set((ALLOCATIONS.get() + 1) % ALLOCATIONS_PER_CHANCE);
            let is_rare = is_rare(layout);
            if is_rare || ALLOCATIONS.get() == 0 {
                turns::interrupt_computation(is_rare);
            }
        }
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        unsafe { System.realloc(old, layout, bytes) }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        unsafe { System.dealloc(old, layout) }
    }
}
