//! Passes the turn between the threads of the system that run a simulation.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::kernel::threads::{ThreadId, Wait};
use crate::kernel::{Kernel, MachineId, Result};
use crate::places;

/// Nobody ever waits for this lock, because only the thread with the turn takes it.
static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

/// A thread of a simulation.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) thread: ThreadId,
    pub(crate) machine: MachineId,
}

thread_local! {
    /// Is `None` while the calls of this thread go to the C library.
    pub(crate) static CALLER: Cell<Option<Caller>> = const { Cell::new(None) };
}

pub(crate) fn caller() -> Caller {
    CALLER.get().expect("only a simulated thread calls this")
}

pub(crate) fn replace_kernel(kernel: Option<Kernel>) -> Option<Kernel> {
    std::mem::replace(&mut KERNEL.try_lock().expect("no thread has the turn"), kernel)
}

/// Runs code whose calls go to the C library. The thread keeps its turn.
pub(crate) fn outside<T>(run: impl FnOnce() -> T) -> T {
    let caller = CALLER.take();
    let result = run();
    CALLER.set(caller);
    result
}

pub(crate) fn with<T>(run: impl FnOnce(&mut Kernel) -> T) -> T {
    outside(|| run(KERNEL.try_lock().expect("one thread has the turn").as_mut().expect("a simulation runs")))
}

/// Lets time pass, and may let other threads run. Each call that others can notice begins or ends with it.
pub(crate) fn interruptible() {
    let (own, is_rare) = (caller().thread, places::is_rare_call());
    let interruption = with(|kernel| {
        kernel.charge(own);
        kernel.thread(own).clock_reads = 0;
        kernel.interruption(is_rare)
    });
    interruption.into_iter().for_each(delay);
}

/// May stall the thread in the middle of a computation.
pub(crate) fn interrupt_computation(is_rare: bool) {
    let own = caller().thread;
    if let Some(time) = with(|kernel| kernel.interruption_of_computation(own, is_rare)) {
        wait(Wait::Computing(caller().machine), Some(with(|kernel| kernel.now + time)));
        with(|kernel| kernel.thread(own).is_computing = false);
    }
}

/// Lets the interrupted computations of a machine go on to their next call. They may hold a lock that all machines share,
/// like that of the log, so the machine must not stop or end before.
pub(crate) fn finish_computations(machine: MachineId) {
    with(|kernel| kernel.machines[machine].is_interruptible = false);
    while with(|kernel| kernel.wake_computations(machine)) {
        sleep(Duration::from_micros(10));
    }
    with(|kernel| kernel.machines[machine].is_interruptible = true);
}

pub(crate) fn sleep(time: Duration) {
    let own = caller().thread;
    with(|kernel| kernel.thread(own).clock_reads = 0);
    wait(Wait::Time, Some(with(|kernel| kernel.now.saturating_add(time))));
}

/// Lets time pass that the thread has not asked for.
pub(crate) fn delay(time: Duration) {
    wait(Wait::Delay, Some(with(|kernel| kernel.now + time)));
}

/// Returns false at the deadline.
pub(crate) fn wait(wait: Wait, deadline: Option<Duration>) -> bool {
    let own = caller().thread;
    let turns = with(|kernel| {
        kernel.charge(own);
        kernel.thread(own).stack = (&raw const own).addr();
        kernel.begin_wait(own, wait, deadline);
        let next = kernel.next_thread();
        (next != own).then(|| [next, own].map(|thread| Arc::clone(&kernel.thread(thread).turn)))
    });
    if let Some([next, own]) = turns {
        give_turn(&next);
        take_turn(&own);
    }
    with(|kernel| !kernel.thread(own).has_timed_out)
}

/// Repeats an attempt that fails with `EAGAIN`, until the deadline.
pub(crate) fn retry<T>(
    until: Wait,
    deadline: Option<Duration>,
    mut attempt: impl FnMut(&mut Kernel) -> Result<T>,
) -> Result<T> {
    loop {
        match with(&mut attempt) {
            Err(libc::EAGAIN) if with(|kernel| deadline.is_none_or(|at| at > kernel.now)) => {
                wait(until, deadline)
            }
            result => return result,
        };
    }
}

/// Gives the turn away for good. The next thread waits until the system has ended this one.
pub(crate) fn end_thread() {
    let own = caller().thread;
    CALLER.set(None);
    let next = with(|kernel| {
        kernel.end_thread(own);
        // SAFETY: the call takes no arguments.
        kernel.threads.ended = Some(unsafe { libc::pthread_self() });
        let next = kernel.next_thread();
        std::ptr::from_ref::<AtomicU32>(&kernel.thread(next).turn)
    });
    // SAFETY: the kernel keeps the turn of each thread.
    give_turn(unsafe { &*next });
}

fn give_turn(turn: &AtomicU32) {
    turn.store(1, Ordering::Release);
    futex(turn, libc::FUTEX_WAKE, 1);
}

pub(crate) fn take_turn(turn: &AtomicU32) {
    while turn.swap(0, Ordering::Acquire) == 0 {
        futex(turn, libc::FUTEX_WAIT, 0);
    }
    // Its end frees memory. Beside a running thread, that would make addresses differ between two runs.
    if let Some(ended) = with(|kernel| kernel.threads.ended.take()) {
        // SAFETY: nobody else joins or detaches a simulated thread.
        assert_eq!(outside(|| unsafe { libc::pthread_join(ended, std::ptr::null_mut()) }), 0);
    }
}

fn futex(word: &AtomicU32, operation: i32, value: u32) {
    let (operation, no_timeout) = (operation | libc::FUTEX_PRIVATE_FLAG, std::ptr::null::<libc::timespec>());
    // SAFETY: the word is alive. The caller checks it again after any result.
    outside(|| unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, value, no_timeout) });
}
