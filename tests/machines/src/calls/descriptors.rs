//! The calls that take any kind of descriptor, and those that wait for several.

use std::time::Duration;

use libc::{c_int, c_uint, c_ulong, c_void, epoll_event, iovec, pollfd};

use super::{answer, buffer, bytes, deadline_in_ms, duration, is_simulated, length, on, status};
use crate::kernel::descriptors::{Kind, Object};
use crate::kernel::epoll::Epoll;
use crate::kernel::threads::Wait;
use crate::kernel::{Kernel, Result};
use crate::turns::{caller, retry, with};

/// Runs an attempt on a socket, and repeats it if the socket blocks.
pub(super) fn blocking<T>(
    descriptor: c_int,
    flags: c_int,
    mut attempt: impl FnMut(&mut Kernel, Object) -> Result<T>,
) -> Result<T> {
    let (object, deadline) = on(descriptor, |kernel, object| {
        let is_blocking = kernel.open_object(object)?.is_blocking && flags & libc::MSG_DONTWAIT == 0;
        let timeout = if is_blocking { kernel.socket(object)?.read_timeout } else { Some(Duration::ZERO) };
        Ok((object, timeout.map(|timeout| kernel.now + timeout)))
    })?;
    retry(Wait::Sockets(caller().machine), deadline, |kernel| attempt(kernel, object))
}

fn is_socket(descriptor: c_int) -> bool {
    on(descriptor, |kernel, object| kernel.socket(object).map(drop)).is_ok()
}

fn read_into(descriptor: c_int, buffer: &mut [u8]) -> Result<usize> {
    if is_socket(descriptor) {
        return blocking(descriptor, 0, |kernel, object| kernel.read_socket(object, buffer, false));
    }
    on(descriptor, |kernel, object| match kernel.change_counter(object, |_| 0) {
        Ok(0) => Err(libc::EAGAIN),
        Ok(value) => {
            *buffer.first_chunk_mut().ok_or(libc::EINVAL)? = value.to_ne_bytes();
            Ok(size_of_val(&value))
        }
        Err(_) => kernel.read_file(object, None, buffer),
    })
}

pub(super) fn write_from(descriptor: c_int, bytes: &[u8], flags: c_int) -> Result<usize> {
    if is_socket(descriptor) {
        return blocking(descriptor, flags, |kernel, object| kernel.send(object, bytes));
    }
    on(descriptor, |kernel, object| match kernel.open_object(object)?.kind {
        Kind::EventCounter(_) => {
            let added = u64::from_ne_bytes(*bytes.first_chunk().ok_or(libc::EINVAL)?);
            kernel.change_counter(object, |value| value + added).map(|_| size_of_val(&added))
        }
        _ => kernel.write_file(object, None, bytes),
    })
}

/// # Safety
///
/// The pointer must have that many valid parts.
pub(super) unsafe fn gather(parts: *const iovec, count: usize) -> Vec<u8> {
    let part = |at| unsafe { bytes((*parts.add(at)).iov_base, (*parts.add(at)).iov_len) };
    Vec::from_iter((0..count).map(part)).concat()
}

/// # Safety
///
/// The argument must be what `fcntl` expects for the command.
unsafe fn control(
    kernel: &mut Kernel,
    object: Object,
    command: c_int,
    argument: *mut c_void,
) -> Result<c_int> {
    let open = kernel.open_object(object)?;
    match command {
        libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => kernel.duplicate(object),
        libc::F_GETFD | libc::F_SETFD => Ok(0),
        // redb locks ranges of its files against other processes, and a machine has only one.
        libc::F_OFD_SETLK | libc::F_OFD_SETLKW => Ok(0),
        libc::F_OFD_GETLK => {
            // SAFETY: with this command, the argument points to a lock.
            unsafe { (*argument.cast::<libc::flock64>()).l_type = libc::F_UNLCK as i16 };
            Ok(0)
        }
        libc::F_GETFL => Ok(libc::O_RDWR | if open.is_blocking { 0 } else { libc::O_NONBLOCK }),
        libc::F_SETFL => {
            open.is_blocking = argument.addr() as c_int & libc::O_NONBLOCK == 0;
            Ok(0)
        }
        other => panic!("the fcntl command {other} is not simulated"),
    }
}

fn poll_all(all: &mut [pollfd], deadline: Option<Duration>) -> c_int {
    let ready = retry(Wait::Sockets(caller().machine), deadline, |kernel| {
        for one in all.iter_mut() {
            let events = kernel.object_of(one.fd).map_or(0, |object| kernel.readiness(object));
            one.revents = events as i16 & (one.events | libc::POLLERR | libc::POLLHUP);
        }
        Some(all.iter().filter(|one| one.revents != 0).count()).filter(|count| *count > 0).ok_or(libc::EAGAIN)
    });
    answer(Ok(ready.unwrap_or(0) as c_int))
}

fn wait_for_events(epoll: c_int, events: &mut [epoll_event], timeout_ms: c_int) -> Result<c_int> {
    let epoll = with(|kernel| kernel.object_of(epoll))?;
    let taken = retry(Wait::Epoll(epoll), deadline_in_ms(timeout_ms), |kernel| {
        kernel.take_events(epoll, events.len())
    });
    let taken = taken.unwrap_or_default();
    for (event, &(ready, word)) in events.iter_mut().zip(&taken) {
        *event = epoll_event { events: ready, u64: word };
    }
    Ok(taken.len() as c_int)
}

fn add(kind: Kind) -> c_int {
    let machine = caller().machine;
    with(|kernel| kernel.add_object(machine, kind))
}

replace! {
    fn close(fd: c_int) -> c_int where is_simulated(fd) => status(with(|kernel| kernel.close(fd)));
    fn read(fd: c_int, start: *mut c_void, count: usize) -> isize where is_simulated(fd) =>
        length(read_into(fd, buffer(start, count)));
    fn write(fd: c_int, start: *const c_void, count: usize) -> isize where is_simulated(fd) =>
        length(write_from(fd, bytes(start, count), 0));
    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize where is_simulated(fd) =>
        length(write_from(fd, &gather(parts, count as usize), 0));
    fn fcntl(fd: c_int, command: c_int, argument: *mut c_void) -> c_int where is_simulated(fd) =>
        answer(on(fd, |kernel, object| control(kernel, object, command, argument)));
    fn ioctl(fd: c_int, request: c_ulong, argument: *mut c_int) -> c_int where is_simulated(fd) => match request {
        libc::FIONBIO => status(on(fd, |kernel, object| {
            kernel.open_object(object).map(|open| open.is_blocking = *argument == 0)
        })),
        _ => status(Err(libc::ENOTTY)),
    };
    fn eventfd(value: c_uint, flags: c_int) -> c_int => add(Kind::EventCounter(value.into()));
    fn epoll_create1(flags: c_int) -> c_int => add(Kind::Epoll(Epoll::default()));
    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int
        where is_simulated(epoll) => {
        let events = (operation != libc::EPOLL_CTL_DEL).then(|| ((*event).events, (*event).u64));
        // The only real descriptor is tokio's pipe for signals, which is never ready.
        status(on(epoll, |kernel, epoll| match is_simulated(fd) {
            true => kernel.watch(epoll, fd, events),
            false => Ok(()),
        }))
    };
    fn epoll_wait(epoll: c_int, events: *mut epoll_event, count: c_int, ms: c_int) -> c_int where is_simulated(epoll) =>
        answer(wait_for_events(epoll, std::slice::from_raw_parts_mut(events, count as usize), ms));
    fn poll(all: *mut pollfd, count: libc::nfds_t, ms: c_int) -> c_int where count > 0 =>
        poll_all(std::slice::from_raw_parts_mut(all, count as usize), deadline_in_ms(ms));
    fn ppoll(all: *mut pollfd, count: libc::nfds_t, time: *const libc::timespec, signals: *const c_void) -> c_int
        where count > 0 => {
        let deadline = time.as_ref().map(|time| with(|kernel| kernel.now) + duration(time));
        poll_all(std::slice::from_raw_parts_mut(all, count as usize), deadline)
    };
}
