//! The calls of TCP sockets.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use libc::{c_int, c_void, sockaddr_in, socklen_t};

use super::descriptors::{blocking, gather, write_from};
use super::{answer, buffer, bytes, is_simulated, length, on, status};
use crate::kernel::descriptors::Object;
use crate::kernel::{Kernel, Result};
use crate::turns::{caller, with};

/// The most bytes that one `sendfile` takes.
const SEND_FILE_BYTES_MAX: usize = 1 << 20;

fn address(raw: &sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(u32::from_be(raw.sin_addr.s_addr)), u16::from_be(raw.sin_port))
}

/// # Safety
///
/// The pointers must be null, or have room for an address and its size.
unsafe fn put_address(address: SocketAddrV4, raw: *mut sockaddr_in, size: *mut socklen_t) {
    let sin_addr = libc::in_addr { s_addr: address.ip().to_bits().to_be() };
    let sin_family = libc::AF_INET as libc::sa_family_t;
    if !raw.is_null() {
        unsafe {
            *raw = sockaddr_in { sin_family, sin_port: address.port().to_be(), sin_addr, sin_zero: [0; 8] };
            *size = size_of::<sockaddr_in>() as socklen_t;
        }
    }
}

fn with_flags(kernel: &mut Kernel, object: Object, flags: c_int) -> Result<Object> {
    kernel.open_object(object)?.is_blocking = flags & libc::SOCK_NONBLOCK == 0;
    Ok(object)
}

fn open_socket(family: c_int, kind: c_int) -> Result<c_int> {
    if family != libc::AF_INET || kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) != libc::SOCK_STREAM {
        return Err(libc::EAFNOSUPPORT);
    }
    let machine = caller().machine;
    with(|kernel| {
        let object = kernel.add_socket(machine);
        with_flags(kernel, object, kind)
    })
}

fn connect_to(descriptor: c_int, to: SocketAddrV4) -> Result<()> {
    on(descriptor, |kernel, object| kernel.begin_connect(object, to))?;
    blocking(descriptor, 0, Kernel::end_connect)
        .map_err(|of| if of == libc::EAGAIN { libc::EINPROGRESS } else { of })
}

fn send_file(socket: c_int, file: c_int, offset: &mut u64, count: usize) -> Result<usize> {
    let mut bytes = vec![0; count.min(SEND_FILE_BYTES_MAX)];
    let read = on(file, |kernel, file| kernel.read_file(file, Some(*offset), &mut bytes))?;
    write_from(socket, &bytes[..read], 0).inspect(|sent| *offset += *sent as u64)
}

replace! {
    fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int => answer(open_socket(family, kind));
    fn bind(fd: c_int, raw: *const sockaddr_in, size: socklen_t) -> c_int where is_simulated(fd) =>
        status(on(fd, |kernel, object| kernel.bind(object, address(&*raw))));
    fn listen(fd: c_int, backlog: c_int) -> c_int where is_simulated(fd) => status(on(fd, Kernel::listen));
    fn accept4(fd: c_int, raw: *mut sockaddr_in, size: *mut socklen_t, flags: c_int) -> c_int where is_simulated(fd) =>
        answer(blocking(fd, 0, |kernel, listener| {
            let object = kernel.accept(listener)?;
            put_address(kernel.socket(object)?.remote.ok_or(libc::ENOTCONN)?, raw, size);
            with_flags(kernel, object, flags)
        }));
    fn connect(fd: c_int, raw: *const sockaddr_in, size: socklen_t) -> c_int where is_simulated(fd) =>
        status(connect_to(fd, address(&*raw)));
    fn getsockname(fd: c_int, raw: *mut sockaddr_in, size: *mut socklen_t) -> c_int where is_simulated(fd) =>
        status(on(fd, |kernel, object| kernel.socket(object).map(|socket| put_address(socket.local, raw, size))));
    fn getpeername(fd: c_int, raw: *mut sockaddr_in, size: *mut socklen_t) -> c_int where is_simulated(fd) =>
        status(on(fd, |kernel, object| {
            kernel.socket(object)?.remote.map(|remote| put_address(remote, raw, size)).ok_or(libc::ENOTCONN)
        }));
    fn getsockopt(fd: c_int, level: c_int, name: c_int, value: *mut c_void, size: *mut socklen_t) -> c_int
        where is_simulated(fd) => status(on(fd, |kernel, object| {
        buffer(value, *size as usize).fill(0);
        if (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR) {
            *value.cast() = kernel.socket(object)?.error.take().unwrap_or(0);
        }
        Ok(())
    }));
    fn setsockopt(fd: c_int, level: c_int, name: c_int, value: *const c_void, size: socklen_t) -> c_int
        where is_simulated(fd) => status(on(fd, |kernel, object| match (level, name) {
        (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => {
            kernel.set_keepalive(object, Duration::from_secs((*value.cast::<u32>()).into()))
        }
        (libc::SOL_SOCKET, libc::SO_RCVTIMEO) => {
            let time = &*value.cast::<libc::timeval>();
            let time = Duration::from_micros((time.tv_sec * 1_000_000 + time.tv_usec).unsigned_abs());
            kernel.socket(object).map(|socket| socket.read_timeout = Some(time).filter(|time| !time.is_zero()))
        }
        _ => Ok(()),
    }));
    fn shutdown(fd: c_int, how: c_int) -> c_int where is_simulated(fd) =>
        status(if how == libc::SHUT_RD { Ok(()) } else { on(fd, Kernel::end_writes) });
    fn send(fd: c_int, start: *const c_void, count: usize, flags: c_int) -> isize where is_simulated(fd) =>
        length(write_from(fd, bytes(start, count), flags));
    fn sendmsg(fd: c_int, message: *const libc::msghdr, flags: c_int) -> isize where is_simulated(fd) =>
        length(write_from(fd, &gather((*message).msg_iov, (*message).msg_iovlen), flags));
    fn recv(fd: c_int, start: *mut c_void, count: usize, flags: c_int) -> isize where is_simulated(fd) => {
        let is_peek = flags & libc::MSG_PEEK != 0;
        length(blocking(fd, flags, |kernel, object| kernel.read_socket(object, buffer(start, count), is_peek)))
    };
    fn sendfile64(fd: c_int, file: c_int, offset: *mut u64, count: usize) -> isize where is_simulated(fd) =>
        length(offset.as_mut().map_or(Err(libc::EINVAL), |offset| send_file(fd, file, offset, count)));
    // No machine has a name.
    fn getaddrinfo(host: *const c_void, service: *const c_void, hints: *const c_void, found: *mut c_void) -> c_int =>
        libc::EAI_NONAME;
}
