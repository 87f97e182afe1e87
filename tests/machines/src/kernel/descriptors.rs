//! File descriptors, and the open objects that they share.

use std::collections::BTreeMap;

use super::epoll::{Epoll, Watch};
use super::files::OpenFile;
use super::sockets::Socket;
use super::{Kernel, MachineId, Result};

/// Simulated descriptors begin here, so the system refuses one that reaches it by mistake.
pub(crate) const FIRST: i32 = 1 << 24;

/// An open socket, file, epoll or eventfd. It has the number of its first descriptor. No number is used again.
pub(crate) type Object = i32;

#[derive(Default)]
pub(crate) struct Descriptors {
    numbers: BTreeMap<i32, Object>,
    pub(super) objects: BTreeMap<Object, Open>,
    made: i32,
}

pub(crate) struct Open {
    pub(crate) machine: MachineId,
    pub(crate) kind: Kind,
    pub(crate) is_blocking: bool,
    descriptors: usize,
    pub(super) watchers: Vec<Watch>,
}

pub(crate) enum Kind {
    Socket(Socket),
    File(OpenFile),
    Epoll(Epoll),
    EventCounter(u64),
}

impl Descriptors {
    fn next_number(&mut self) -> i32 {
        self.made += 1;
        FIRST + self.made
    }
}

impl Kernel {
    pub(crate) fn add_object(&mut self, machine: MachineId, kind: Kind) -> Object {
        let object = self.descriptors.next_number();
        let open = Open { machine, kind, is_blocking: true, descriptors: 1, watchers: Vec::new() };
        self.descriptors.objects.insert(object, open);
        self.descriptors.numbers.insert(object, object);
        object
    }

    pub(crate) fn object_of(&self, descriptor: i32) -> Result<Object> {
        self.descriptors.numbers.get(&descriptor).copied().ok_or(libc::EBADF)
    }

    pub(crate) fn open_object(&mut self, object: Object) -> Result<&mut Open> {
        self.descriptors.objects.get_mut(&object).ok_or(libc::EBADF)
    }

    pub(crate) fn duplicate(&mut self, object: Object) -> Result<i32> {
        self.open_object(object)?.descriptors += 1;
        let number = self.descriptors.next_number();
        self.descriptors.numbers.insert(number, object);
        Ok(number)
    }

    pub(crate) fn close(&mut self, descriptor: i32) -> Result<()> {
        let object = self.descriptors.numbers.remove(&descriptor).ok_or(libc::EBADF)?;
        let open = self.open_object(object)?;
        open.descriptors -= 1;
        if open.descriptors == 0
            && let Some(Open { machine, kind, .. }) = self.descriptors.objects.remove(&object)
        {
            match kind {
                Kind::Socket(socket) => self.close_socket(object, socket),
                Kind::File(file) => self.machines[machine].disk.close(file.inode, object),
                Kind::Epoll(_) | Kind::EventCounter(_) => {}
            }
        }
        Ok(())
    }

    pub(super) fn close_all(&mut self, machine: MachineId) {
        let Descriptors { numbers, objects, .. } = &self.descriptors;
        // A test may still wake a task of the dead process, through a channel that they share.
        let is_closed = |open: &Open| open.machine == machine && !matches!(open.kind, Kind::EventCounter(_));
        let own =
            Vec::from_iter(numbers.iter().filter(|(_, of)| is_closed(&objects[*of])).map(|(own, _)| *own));
        for descriptor in own {
            // A listener closes the connections that nobody has accepted, so they may be closed already.
            let _ = self.close(descriptor);
        }
    }
}
