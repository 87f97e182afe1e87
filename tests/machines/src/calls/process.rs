//! Threads, futexes, clocks, random bytes, and facts about the machine.

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use libc::{c_char, c_int, c_long, c_uint, c_void, pthread_attr_t, pthread_t, timespec};
use rand::Rng as _;

use super::{answer, buffer, duration, length, status};
use crate::kernel::Result;
use crate::kernel::threads::Wait;
use crate::turns::{self, CALLER, Caller, caller, delay, interruptible, outside, sleep, with};

/// The handle of a simulated thread is its id, which lies below this. That of the system is an address.
const HANDLES_MAX: pthread_t = 1 << 24;
/// glibc calls the destructors of a thread's keys in so many rounds, after those of Rust's `thread_local!`.
const DESTRUCTOR_ROUNDS: usize = 4;
/// These concern only the memory and the threads of the process.
const REAL_CALLS: [c_long; 3] = [libc::SYS_gettid, libc::SYS_membarrier, libc::SYS_memfd_create];
/// In a row, without another call.
const CLOCK_READS_MAX: u32 = 100_000;
const OPEN_FILES_MAX: u64 = 65_536;

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    routine: Routine,
    argument: *mut c_void,
    caller: Caller,
    turn: Arc<AtomicU32>,
}

extern "C" fn begin(start: *mut c_void) -> *mut c_void {
    // SAFETY: `create_thread` has leaked this box for this thread. Nothing is freed before the thread has its turn.
    let start = unsafe { Box::from_raw(start.cast::<Start>()) };
    turns::take_turn(&start.turn);
    enter_round(1);
    CALLER.set(Some(start.caller));
    (start.routine)(start.argument)
}

/// Destructors may take locks, so a thread keeps its turn until their last round.
fn enter_round(round: usize) {
    extern "C" fn end_round(round: *mut c_void) {
        if round.addr() < DESTRUCTOR_ROUNDS { enter_round(round.addr() + 1) } else { turns::end_thread() }
    }
    static KEY: std::sync::LazyLock<libc::pthread_key_t> = std::sync::LazyLock::new(|| {
        let mut key = 0;
        // SAFETY: the call writes only the key.
        assert_eq!(unsafe { libc::pthread_key_create(&raw mut key, Some(end_round)) }, 0);
        key
    });
    // SAFETY: the key exists, and its value is only a number.
    assert_eq!(unsafe { libc::pthread_setspecific(*KEY, std::ptr::without_provenance(round)) }, 0);
}

unsafe fn create_thread(
    attributes: *const pthread_attr_t,
    routine: Routine,
    argument: *mut c_void,
) -> pthread_t {
    let machine = caller().machine;
    let (thread, turn) = with(|kernel| {
        let thread = kernel.add_thread(machine);
        (thread, Arc::clone(&kernel.thread(thread).turn))
    });
    // The new thread may be chosen, so nothing may interrupt this one before it exists.
    let start = Start { routine, argument, caller: Caller { thread, machine }, turn };
    let start = outside(|| Box::into_raw(Box::new(start)));
    let mut handle = 0;
    let error = outside(|| unsafe { libc::pthread_create(&raw mut handle, attributes, begin, start.cast()) });
    assert_eq!(error, 0, "the system starts a thread");
    thread as pthread_t
}

fn join(thread: usize) {
    while !with(|kernel| kernel.thread(thread).has_ended) {
        turns::wait(Wait::End(thread), None);
    }
}

fn futex(word: &AtomicU32, operation: c_int, value: u32, timeout: Option<&timespec>) -> Result<c_long> {
    let key = Wait::Futex(word.as_ptr().addr());
    let deadline = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return Ok(with(|kernel| kernel.wake(key, value as usize)) as c_long),
        libc::FUTEX_WAIT => timeout.map(|time| with(|kernel| kernel.now).saturating_add(duration(time))),
        libc::FUTEX_WAIT_BITSET => timeout.map(duration),
        other => panic!("the futex operation {other} is not simulated"),
    };
    if word.load(Ordering::Relaxed) != value {
        return Err(libc::EAGAIN);
    }
    if turns::wait(key, deadline) { Ok(0) } else { Err(libc::ETIMEDOUT) }
}

/// Reading a clock gives no turn away, because libraries do that under locks that all machines share.
fn read_clock(clock: libc::clockid_t) -> timespec {
    let Caller { thread, machine } = caller();
    let time = with(|kernel| {
        kernel.charge(thread);
        kernel.thread(thread).clock_reads += 1;
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => kernel.wall(machine),
            libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => kernel.thread(thread).cpu_time,
            _ => kernel.now,
        }
    });
    // So no other thread could notice such a loop.
    assert!(with(|kernel| kernel.thread(thread).clock_reads) < CLOCK_READS_MAX, "a thread is in a busy loop");
    timespec { tv_sec: time.as_secs().cast_signed(), tv_nsec: time.subsec_nanos().into() }
}

fn sleep_for(time: Duration, is_absolute: bool) -> c_int {
    sleep(if is_absolute { time.saturating_sub(with(|kernel| kernel.now)) } else { time });
    0
}

fn fill_random(bytes: &mut [u8]) -> usize {
    with(|kernel| kernel.random.fill_bytes(bytes));
    bytes.len()
}

replace! {
    fn pthread_create(handle: *mut pthread_t, of: *const pthread_attr_t, run: Routine, with: *mut c_void) -> c_int => {
        *handle = create_thread(of, run, with);
        interruptible();
        0
    };
    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int where handle < HANDLES_MAX => {
        join(handle as usize);
        0
    };
    fn pthread_detach(handle: pthread_t) -> c_int where handle < HANDLES_MAX => 0;
    fn pthread_setname_np(handle: pthread_t, name: *const c_char) -> c_int where handle == libc::pthread_self() => {
        let own = caller().thread;
        with(|kernel| kernel.thread(own).name = CStr::from_ptr(name).to_bytes().to_vec());
        outside(|| pthread_setname_np(handle, name))
    };
    fn sched_yield() -> c_int => {
        delay(Duration::from_micros(1));
        0
    };
    fn syscall(number: c_long, a: *mut c_void, b: usize, c: usize, d: *mut c_void, e: usize, f: usize) -> c_long
        where !REAL_CALLS.contains(&number) => match number {
        libc::SYS_fcntl => libc::fcntl(a.addr() as c_int, b as c_int, c).into(),
        libc::SYS_futex => answer(futex(&*a.cast(), b as c_int, c as u32, d.cast::<timespec>().as_ref())),
        libc::SYS_getrandom => fill_random(buffer(a, b)) as c_long,
        _ => answer(Err(libc::ENOSYS)),
    };
    fn getrandom(start: *mut c_void, count: usize, flags: c_uint) -> isize => fill_random(buffer(start, count)).cast_signed();
    fn clock_gettime(clock: libc::clockid_t, time: *mut timespec) -> c_int => {
        *time = read_clock(clock);
        0
    };
    fn nanosleep(time: *const timespec, rest: *mut timespec) -> c_int => sleep_for(duration(&*time), false);
    fn clock_nanosleep(clock: libc::clockid_t, flags: c_int, time: *const timespec, rest: *mut timespec) -> c_int =>
        sleep_for(duration(&*time), flags & libc::TIMER_ABSTIME != 0);
    fn sched_getaffinity(process: libc::pid_t, bytes: usize, set: *mut libc::cpu_set_t) -> c_int => {
        let machine = caller().machine;
        libc::CPU_ZERO(&mut *set);
        (0..with(|kernel| kernel.machines[machine].cores)).for_each(|core| libc::CPU_SET(core, &mut *set));
        0
    };
    fn getpid() -> libc::pid_t => 1000 + caller().machine as libc::pid_t;
    fn getrlimit64(resource: c_uint, limit: *mut libc::rlimit64) -> c_int where resource == libc::RLIMIT_NOFILE => {
        *limit = libc::rlimit64 { rlim_cur: OPEN_FILES_MAX, rlim_max: OPEN_FILES_MAX };
        0
    };
    fn setrlimit64(resource: c_uint, limit: *const libc::rlimit64) -> c_int => 0;
    fn fork() -> libc::pid_t => status(Err(libc::ENOSYS));
    fn posix_spawnp(
        process: *mut libc::pid_t, file: *const c_void, actions: *const c_void, attributes: *const c_void,
        arguments: *const c_void, environment: *const c_void
    ) -> c_int => libc::ENOSYS;
    fn copy_file_range(from: c_int, at: *mut i64, to: c_int, to_at: *mut i64, count: usize, flags: c_uint) -> isize =>
        length(Err(libc::ENOSYS));
}
