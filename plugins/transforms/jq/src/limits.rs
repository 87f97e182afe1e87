//! The limits of a program at one record. A program can't catch the error of a limit.
//!
//! The limits count steps and sizes, not time, so they give the same result on every machine.

use std::cell::{Cell, RefCell};
use std::fmt::Display;

/// Most bytes of a string, and of the JSON of an output.
pub(crate) const TEXT_BYTES_MAX: usize = 16_000_000;
/// Most elements of an array.
pub(crate) const ELEMENTS_MAX: usize = 1_000_000;
/// Most arrays and objects that a program may put inside each other.
pub(crate) const LEVELS_MAX: usize = 256;
/// Most bytes of the stack for functions that call each other. The sandbox has 1 MiB. Tests run without
/// optimisation, with much larger frames.
const STACK_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 384 << 10 };

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
    static STEPS_MAX: Cell<u64> = const { Cell::new(u64::MAX) };
    static STACK_START: Cell<usize> = const { Cell::new(0) };
    static FAILURE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Starts to count for a record.
pub(crate) fn begin(steps_max: u64) {
    STEPS.set(0);
    STEPS_MAX.set(steps_max);
    STACK_START.set(stack_position());
    FAILURE.set(None);
}

/// Counts a round of a loop, or a call of a function. Returns false if the program must end.
pub(crate) fn step() -> bool {
    STEPS.set(STEPS.get() + 1);
    if STEPS.get() > STEPS_MAX.get() {
        fail(format_args!(
            "the program took more than {} steps for this record: end its loop or recursion, or raise `steps_max`",
            STEPS_MAX.get()
        ));
    } else if STACK_START.get().abs_diff(stack_position()) > STACK_BYTES_MAX {
        fail(
            "the program recurses too deeply: end the recursion, or use `reduce`, `until` or `..` in its place",
        );
    }
    FAILURE.with_borrow(Option::is_none)
}

/// Rejects the record, whatever the program does next. The first reason is kept.
pub(crate) fn fail(reason: impl Display) {
    FAILURE.with_borrow_mut(|failure| {
        failure.get_or_insert_with(|| reason.to_string());
    });
}

/// Returns the reason of [`fail`], if it was called since [`begin`].
pub(crate) fn failure() -> Option<String> {
    FAILURE.with_borrow(Clone::clone)
}

pub(crate) fn allow_text(bytes: usize) -> bool {
    allow(bytes, TEXT_BYTES_MAX, "a text of more than", "bytes")
}

pub(crate) fn allow_elements(count: usize) -> bool {
    allow(count, ELEMENTS_MAX, "an array of more than", "elements")
}

pub(crate) fn allow_levels(levels: usize) -> bool {
    allow(levels, LEVELS_MAX, "a value that is nested more than", "levels deep")
}

fn allow(size: usize, max: usize, thing: &str, unit: &str) -> bool {
    if size > max {
        fail(format_args!("the program makes {thing} {max} {unit}: make smaller values"));
    }
    size <= max
}

#[inline(never)]
fn stack_position() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}
