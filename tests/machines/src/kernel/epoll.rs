//! Edge-triggered epoll, and the counters of eventfd.

use std::collections::BTreeSet;

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT};
use rand::seq::SliceRandom as _;

use super::descriptors::{Kind, Object};
use super::threads::Wait;
use super::{Kernel, Result};

#[derive(Default)]
pub(crate) struct Epoll {
    /// The objects that have changed since the last wait.
    changed: BTreeSet<Object>,
}

/// An epoll that watches an object through one of its descriptors.
#[derive(Clone, Copy)]
pub(super) struct Watch {
    epoll: Object,
    descriptor: i32,
    events: u32,
    /// It is returned with the events.
    word: u64,
}

impl Kernel {
    fn epoll(&mut self, object: Object) -> Result<&mut Epoll> {
        match &mut self.open_object(object)?.kind {
            Kind::Epoll(epoll) => Ok(epoll),
            _ => Err(libc::EINVAL),
        }
    }

    /// Without events and their word, the epoll stops watching the object.
    pub(crate) fn watch(&mut self, epoll: Object, descriptor: i32, events: Option<(u32, u64)>) -> Result<()> {
        let object = self.object_of(descriptor)?;
        let watchers = &mut self.open_object(object)?.watchers;
        watchers.retain(|other| (other.epoll, other.descriptor) != (epoll, descriptor));
        watchers.extend(events.map(|(events, word)| Watch { epoll, descriptor, events, word }));
        self.notify(object);
        Ok(())
    }

    /// Tells all that wait for an object that it has changed.
    pub(super) fn notify(&mut self, object: Object) {
        let Ok(open) = self.open_object(object) else { return };
        let (machine, watchers) = (open.machine, open.watchers.clone());
        for Watch { epoll: id, .. } in watchers {
            if let Ok(epoll) = self.epoll(id) {
                epoll.changed.insert(object);
                self.wake(Wait::Epoll(id), 1);
            }
        }
        self.wake(Wait::Sockets(machine), usize::MAX);
    }

    /// Returns the events of an object, as epoll and poll name them.
    pub(crate) fn readiness(&mut self, object: Object) -> u32 {
        match self.open_object(object).map(|open| &open.kind) {
            Ok(Kind::Socket(socket)) => socket.readiness(),
            Ok(Kind::EventCounter(0)) => EPOLLOUT as u32,
            Ok(Kind::EventCounter(_) | Kind::File(_)) => (EPOLLIN | EPOLLOUT) as u32,
            Ok(Kind::Epoll(_)) | Err(_) => 0,
        }
    }

    /// Returns events with their words, in any order. Fails with `EAGAIN` if there are none.
    pub(crate) fn take_events(&mut self, epoll: Object, at_most: usize) -> Result<Vec<(u32, u64)>> {
        let mut events = Vec::new();
        while events.len() < at_most
            && let Some(object) = self.epoll(epoll)?.changed.pop_first()
        {
            let ready = self.readiness(object);
            let Ok(open) = self.open_object(object) else { continue };
            let watches = open.watchers.iter().filter(|of| of.epoll == epoll);
            let wanted = watches.map(|of| (ready & (of.events | (EPOLLERR | EPOLLHUP) as u32), of.word));
            events.extend(wanted.filter(|(events, _)| *events != 0));
        }
        events.shuffle(&mut self.random);
        if events.is_empty() { Err(libc::EAGAIN) } else { Ok(events) }
    }

    /// Replaces the value of an eventfd, and returns the old one.
    pub(crate) fn change_counter(&mut self, object: Object, change: impl FnOnce(u64) -> u64) -> Result<u64> {
        let Kind::EventCounter(value) = &mut self.open_object(object)?.kind else { return Err(libc::EINVAL) };
        let old = std::mem::replace(value, change(*value));
        self.notify(object);
        Ok(old)
    }
}
