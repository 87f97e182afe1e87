//! TCP sockets over IPv4.

use std::collections::VecDeque;
use std::net::SocketAddrV4;
use std::time::Duration;

use libc::{EAGAIN, EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use rand::RngExt as _;

use super::descriptors::{Kind, Object};
use super::network::{Payload, Route, Segment, address_of};
use super::{Errno, Event, Kernel, MachineId, Result};

/// The bytes that a socket can send before its peer must read. Each socket gets one of these.
const WINDOWS: [usize; 3] = [16 << 10, 256 << 10, 4 << 20];
/// The chance that the bytes of one call arrive in two parts.
const SPLIT_CHANCE: f64 = 0.05;
const FIRST_FREE_PORT: u16 = 32_768;

pub(crate) struct Socket {
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: Option<SocketAddrV4>,
    state: State,
    unread: VecDeque<u8>,
    /// The bytes that it can still send.
    room: usize,
    peer_has_ended: bool,
    has_ended: bool,
    pub(crate) error: Option<Errno>,
    pub(crate) read_timeout: Option<Duration>,
    /// The silence after which it probes its peer, and gives up if it gets no answer.
    keepalive: Option<Duration>,
}

enum State {
    New,
    Listening(VecDeque<Object>),
    Connecting,
    Connected { peer: Object, route: Route },
    Failed,
}

impl Socket {
    pub(super) fn readiness(&self) -> u32 {
        let when = |condition: bool, events: i32| if condition { events as u32 } else { 0 };
        match &self.state {
            State::New | State::Connecting => 0,
            State::Listening(waiting) => when(!waiting.is_empty(), EPOLLIN),
            State::Connected { .. } => {
                when(!self.unread.is_empty(), EPOLLIN)
                    | when(self.peer_has_ended, EPOLLIN | EPOLLRDHUP)
                    | when(self.room > 0 || self.has_ended, EPOLLOUT)
            }
            State::Failed => when(true, EPOLLIN | EPOLLOUT | EPOLLHUP) | when(self.error.is_some(), EPOLLERR),
        }
    }
}

impl Kernel {
    pub(crate) fn add_socket(&mut self, machine: MachineId) -> Object {
        self.network.ports_given = (self.network.ports_given + 1) % (u16::MAX - FIRST_FREE_PORT);
        let socket = Socket {
            local: SocketAddrV4::new(address_of(machine), FIRST_FREE_PORT + self.network.ports_given),
            remote: None,
            state: State::New,
            unread: VecDeque::new(),
            room: WINDOWS[self.random.random_range(0..WINDOWS.len())],
            peer_has_ended: false,
            has_ended: false,
            error: None,
            read_timeout: None,
            keepalive: None,
        };
        self.add_object(machine, Kind::Socket(socket))
    }

    pub(crate) fn socket(&mut self, object: Object) -> Result<&mut Socket> {
        match &mut self.open_object(object)?.kind {
            Kind::Socket(socket) => Ok(socket),
            _ => Err(libc::ENOTSOCK),
        }
    }

    pub(crate) fn bind(&mut self, object: Object, address: SocketAddrV4) -> Result<()> {
        let machine = self.open_object(object)?.machine;
        if self.machine_at(machine, *address.ip()) != Some(machine) {
            return Err(libc::EADDRNOTAVAIL);
        }
        if self.network.listeners.contains_key(&(machine, address.port())) {
            return Err(libc::EADDRINUSE);
        }
        let local = &mut self.socket(object)?.local;
        *local =
            SocketAddrV4::new(*address.ip(), if address.port() == 0 { local.port() } else { address.port() });
        Ok(())
    }

    pub(crate) fn listen(&mut self, object: Object) -> Result<()> {
        let place = (self.open_object(object)?.machine, self.socket(object)?.local.port());
        self.socket(object)?.state = State::Listening(VecDeque::new());
        self.network.listeners.insert(place, object);
        Ok(())
    }

    pub(crate) fn accept(&mut self, object: Object) -> Result<Object> {
        let State::Listening(waiting) = &mut self.socket(object)?.state else { return Err(libc::EINVAL) };
        waiting.pop_front().ok_or(EAGAIN)
    }

    pub(crate) fn begin_connect(&mut self, object: Object, to: SocketAddrV4) -> Result<()> {
        let machine = self.open_object(object)?.machine;
        let route = Route { from: machine, to: self.machine_at(machine, *to.ip()).ok_or(libc::ENETUNREACH)? };
        let socket = self.socket(object)?;
        (socket.state, socket.remote) = (State::Connecting, Some(to));
        let from = socket.local;
        self.transmit(object, route, Segment::Connect { from, to });
        Ok(())
    }

    /// Fails with `EAGAIN` while the peer has not answered.
    pub(crate) fn end_connect(&mut self, object: Object) -> Result<()> {
        let socket = self.socket(object)?;
        if matches!(socket.state, State::Connecting) {
            Err(EAGAIN)
        } else {
            socket.error.take().map_or(Ok(()), Err)
        }
    }

    pub(crate) fn send(&mut self, object: Object, bytes: &[u8]) -> Result<usize> {
        let socket = self.socket(object)?;
        let (State::Connected { peer, route }, false) = (&socket.state, socket.has_ended) else {
            return Err(socket.error.take().unwrap_or(libc::EPIPE));
        };
        let (peer, route, taken) = (*peer, *route, &bytes[..bytes.len().min(socket.room)]);
        if taken.is_empty() && !bytes.is_empty() {
            return Err(EAGAIN);
        }
        socket.room -= taken.len();
        let first =
            if self.random.random_bool(SPLIT_CHANCE) { self.random.random_range(0..=taken.len()) } else { 0 };
        for part in <[&[u8]; 2]>::from(taken.split_at(first)).into_iter().filter(|part| !part.is_empty()) {
            self.transmit(object, route, Segment::To(peer, Payload::Data(part.to_vec())));
        }
        Ok(taken.len())
    }

    pub(crate) fn read_socket(&mut self, object: Object, buffer: &mut [u8], is_peek: bool) -> Result<usize> {
        let socket = self.socket(object)?;
        if socket.unread.is_empty() {
            let is_over = socket.peer_has_ended || matches!(socket.state, State::Failed);
            return socket.error.take().map_or(if is_over { Ok(0) } else { Err(EAGAIN) }, Err);
        }
        let count = buffer.len().min(socket.unread.len());
        buffer[..count].copy_from_slice(&socket.unread.make_contiguous()[..count]);
        if is_peek {
            return Ok(count);
        }
        socket.unread.drain(..count);
        if let State::Connected { peer, .. } = socket.state
            && let Ok(sender) = self.socket(peer)
        {
            let was_full = sender.room == 0;
            sender.room += count;
            if was_full {
                self.notify(peer);
            }
        }
        Ok(count)
    }

    pub(crate) fn end_writes(&mut self, object: Object) -> Result<()> {
        let socket = self.socket(object)?;
        let State::Connected { peer, route } = socket.state else { return Err(libc::ENOTCONN) };
        if !std::mem::replace(&mut socket.has_ended, true) {
            self.transmit(object, route, Segment::To(peer, Payload::End));
        }
        Ok(())
    }

    pub(super) fn close_socket(&mut self, object: Object, socket: Socket) {
        match socket.state {
            State::Listening(waiting) => {
                self.network.listeners.retain(|_, listener| *listener != object);
                // The death of their process may have closed them already.
                for unaccepted in waiting {
                    let _ = self.close(unaccepted);
                }
            }
            State::Connected { peer, route } => {
                let last = if socket.unread.is_empty() { Payload::End } else { Payload::Reset };
                self.transmit(object, route, Segment::To(peer, last));
            }
            State::New | State::Connecting | State::Failed => {}
        }
    }

    pub(super) fn fail(&mut self, object: Object, error: Errno) {
        let Ok(socket) = self.socket(object) else { return };
        let error = match socket.state {
            State::Failed => return,
            State::Connecting if error == libc::ECONNRESET => libc::ECONNREFUSED,
            _ => error,
        };
        (socket.state, socket.error) = (State::Failed, Some(error));
        self.notify(object);
    }

    /// Breaks each connection between two machines at both ends, as a firewall can.
    pub(crate) fn reset_connections(&mut self, one: MachineId, other: MachineId) {
        let is_between = |kind: &Kind| match kind {
            Kind::Socket(Socket { state: State::Connected { route, .. }, .. }) => {
                [(one, other), (other, one)].contains(&(route.from, route.to))
            }
            _ => false,
        };
        let objects = self.descriptors.objects.iter().filter(|(_, open)| is_between(&open.kind));
        for object in Vec::from_iter(objects.map(|(object, _)| *object)) {
            self.fail(object, libc::ECONNRESET);
        }
    }

    pub(super) fn receive(&mut self, sender: Object, route: Route, segment: Segment) {
        let (object, payload) = match segment {
            Segment::Connect { from, to } => return self.answer_connect(sender, route, from, to),
            Segment::To(object, payload) => (object, payload),
        };
        let socket = self.socket(object).ok().filter(|socket| !matches!(socket.state, State::Failed));
        match (socket, payload) {
            (None, Payload::Reset | Payload::End) => {}
            (None, _) => self.transmit(object, route.reversed(), Segment::To(sender, Payload::Reset)),
            (Some(_), Payload::Reset) => self.fail(object, libc::ECONNRESET),
            (Some(socket), Payload::End) => socket.peer_has_ended = true,
            (Some(socket), Payload::Data(bytes)) => socket.unread.extend(bytes),
            (Some(socket), Payload::Accepted) => {
                socket.state = State::Connected { peer: sender, route: route.reversed() };
            }
        }
        self.notify(object);
    }

    fn answer_connect(&mut self, sender: Object, route: Route, from: SocketAddrV4, to: SocketAddrV4) {
        let (object, back) = (self.add_socket(route.to), route.reversed());
        let Some(&listener) = self.network.listeners.get(&(route.to, to.port())) else {
            self.transmit(object, back, Segment::To(sender, Payload::Reset));
            return self.close(object).expect("it was just opened");
        };
        let socket = self.socket(object).expect("it was just opened");
        (socket.local, socket.remote) = (to, Some(from));
        socket.state = State::Connected { peer: sender, route: back };
        self.transmit(object, back, Segment::To(sender, Payload::Accepted));
        if let Ok(Socket { state: State::Listening(waiting), .. }) = self.socket(listener) {
            waiting.push_back(object);
        }
        self.notify(listener);
    }

    pub(crate) fn set_keepalive(&mut self, object: Object, silence: Duration) -> Result<()> {
        if self.socket(object)?.keepalive.replace(silence).is_none() {
            self.schedule(self.now + silence, Event::Keepalive(object));
        }
        Ok(())
    }

    /// A probe that fails ends the connection only if the peer's socket is gone. So a link may be cut for any time.
    pub(super) fn keep_alive(&mut self, object: Object) {
        let Ok(&mut Socket { state: State::Connected { peer, .. }, keepalive: Some(silence), .. }) =
            self.socket(object)
        else {
            return;
        };
        match self.socket(peer).map(|peer| &peer.state) {
            Ok(State::Failed) | Err(_) => self.fail(object, libc::ETIMEDOUT),
            Ok(_) => _ = self.schedule(self.now + silence, Event::Keepalive(object)),
        }
    }
}
