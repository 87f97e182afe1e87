//! Returns the address space of a killed process. wasmtime reserves terabytes, so a few dozen restarts would use up all.
//!
//! Its other memory stays, because it lies in one heap with that of the other machines.

use libc::{c_int, c_void};

use crate::kernel::MachineId;
use crate::turns::{caller, outside, with};

const RESERVATION_BYTES_MIN: usize = 1 << 32;

pub(crate) fn release_reservations(machine: MachineId) {
    with(|kernel| {
        for (address, length) in std::mem::take(&mut kernel.machines[machine].reservations) {
            // A thread that has given its turn away may not sleep yet. In a call of a plugin, its stack is wasmtime's.
            if kernel.has_stack_in(&(address..address + length)) {
                continue;
            }
            // SAFETY: only the threads of this machine have used it, and they never run again.
            unsafe { libc::munmap(std::ptr::with_exposed_provenance_mut(address), length) };
        }
    });
}

/// Without a length, it forgets the reservation.
fn note(address: *mut c_void, length: Option<usize>) {
    let machine = caller().machine;
    with(|kernel| match length {
        Some(length) => kernel.machines[machine].reservations.insert(address.expose_provenance(), length),
        None => kernel.machines[machine].reservations.remove(&address.addr()),
    });
}

replace! {
    fn mmap64(at: *mut c_void, length: usize, access: c_int, flags: c_int, fd: c_int, offset: i64) -> *mut c_void
        where at.is_null() && length >= RESERVATION_BYTES_MIN => {
        let address = outside(|| mmap64(at, length, access, flags, fd, offset));
        note(address, (address != libc::MAP_FAILED).then_some(length));
        address
    };
    fn munmap(address: *mut c_void, length: usize) -> c_int where length >= RESERVATION_BYTES_MIN => {
        note(address, None);
        outside(|| munmap(address, length))
    };
}
