//! Interrupts threads when they allocate. Without that, all code between two calls of the system would be atomic, and no
//! race between two threads of a node could show.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use crate::places;
use crate::turns::{self, CALLER};

/// A thread asks the seed after so many allocations. It is a prime, so that a loop is asked at each of its places.
const ALLOCATIONS_PER_CHANCE: u32 = 13;

struct Interrupting;

#[global_allocator]
static ALLOCATOR: Interrupting = Interrupting;

thread_local! {
    static ALLOCATIONS: Cell<u32> = const { Cell::new(0) };
}

// SAFETY: each method passes its arguments to the system's allocator. An interruption allocates only outside of the simulation.
unsafe impl GlobalAlloc for Interrupting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if CALLER.get().is_some() {
            ALLOCATIONS.set((ALLOCATIONS.get() + 1) % ALLOCATIONS_PER_CHANCE);
            let is_rare = places::is_rare_allocation(layout);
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
