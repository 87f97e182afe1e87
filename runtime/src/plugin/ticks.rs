//! The CPU time that a guest may take. Waiting for the host, a core or the operating system does not count.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::{Result, Trap, UpdateDeadline};

use crate::engine::HeldTime;

pub(crate) struct Ticks {
    pub(super) held: Arc<HeldTime>,
    /// Total time on a core when the present budget started.
    since: Duration,
    /// Total CPU time when the present budget started.
    cpu_since: Duration,
    pub(crate) budget: Duration,
}

impl Ticks {
    pub(crate) fn new(held: Arc<HeldTime>, budget: Duration) -> Self {
        let (since, cpu_since) = (held.total(), held.total_cpu());
        Self { held, since, cpu_since, budget }
    }

    /// Restarts the guest's time budget.
    pub(super) fn restart(&mut self) {
        (self.since, self.cpu_since) = (self.held.total(), self.held.total_cpu());
    }

    pub(crate) fn is_a_slice_used(&self) -> bool {
        self.on_core() >= self.held.slice_min()
    }

    pub(crate) fn is_half_left(&self) -> bool {
        self.computed() < self.budget / 2
    }

    /// Called whenever the epoch advances. The guest yields its core, so that others can compute, and its thread, so
    /// that the caller can drop it. A guest that has used up its budget is interrupted.
    pub(crate) fn tick(&self) -> Result<UpdateDeadline> {
        if self.computed() > self.budget + self.held.state_time(self.budget) {
            return Err(Trap::Interrupt.into());
        }
        // A tick that comes just after the guest got its core belongs to the previous holder.
        Ok(if self.held.is_slice_over() { UpdateDeadline::Yield(1) } else { UpdateDeadline::Continue(1) })
    }

    fn computed(&self) -> Duration {
        self.held.total_cpu().saturating_sub(self.cpu_since)
    }

    /// Returns at least the CPU time. This clock is much cheaper to read.
    fn on_core(&self) -> Duration {
        self.held.total().saturating_sub(self.since)
    }
}
