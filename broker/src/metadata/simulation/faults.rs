//! Faults, and the actions of operators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::machine::{End, Machine};
use super::world::{World, note};
use crate::log::testing::{Faults, SeededRandom};
use crate::metadata::{Command, ConfigResource, ProposeError, Rejection};

/// The average time between two faults.
const INTERVAL_MS: u64 = 500;
const QUIET_MS: u64 = 3_000;
/// The longest time for which a machine is off. It may or may not be long enough for an election.
const OFF_MS: u64 = 3_000;
const CUT_MS: u64 = 3_000;
/// After this time an operator tries another broker.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(2);

fn millis(random: &mut SeededRandom, max: u64) -> Duration {
    Duration::from_millis(1 + random.below(max))
}

impl World {
    pub(super) async fn run_faults(self: Arc<Self>, mut random: SeededRandom) {
        let machines = self.machines.len() as u64;
        // In some runs the cluster forms before the first fault.
        sleep(millis(&mut random, QUIET_MS)).await;
        loop {
            sleep(millis(&mut random, 2 * INTERVAL_MS)).await;
            if !self.is_chaos() {
                return;
            }
            let machine = &self.machines[random.below(machines) as usize];
            let other = (machine.index + 1 + random.below(machines - 1) as usize) % self.machines.len();
            match random.below(100) {
                0..15 => {
                    let off = millis(&mut random, OFF_MS);
                    if random.chance(50) {
                        // The other machines do not learn that connections are closed, nor that nothing listens at
                        // the address.
                        self.others(machine).for_each(|other| self.network.cut(machine.index, other, off));
                    }
                    self.end(machine, End::Power, off);
                }
                15..22 => self.end(machine, End::Stop, millis(&mut random, OFF_MS)),
                22..24 => {
                    let off = millis(&mut random, OFF_MS);
                    self.machines.iter().for_each(|machine| self.end(machine, End::Power, off));
                }
                24..37 => self.fail_disk(machine, &mut random),
                37..55 => self.cut(machine, other, &mut random),
                55..60 => {
                    note!(self, "{other} refuses the connections of {}", machine.index);
                    self.network.refuse(machine.index, other, millis(&mut random, CUT_MS));
                    self.network.break_connections(machine.index, other);
                }
                60..70 => {
                    note!(self, "the connections of {} and {other} break", machine.index);
                    self.network.break_connections(machine.index, other);
                }
                70..76 => {
                    note!(self, "{} has a slow disk", machine.index);
                    machine.slow_down(millis(&mut random, 2 * CUT_MS));
                }
                76..82 => {
                    note!(self, "from {} to {other} it takes longer", machine.index);
                    self.network.slow_down(machine.index, other, millis(&mut random, 2 * CUT_MS));
                }
                82..90 => self.choose_voters(&mut random),
                _ => self.replace(machine, &mut random),
            }
        }
    }

    fn others(&self, machine: &Machine) -> impl Iterator<Item = usize> {
        let index = machine.index;
        (0..self.machines.len()).filter(move |other| *other != index)
    }

    fn end(&self, machine: &Machine, how: End, off: Duration) {
        note!(self, "{}: {how:?}, for {off:?}", machine.index);
        machine.end(how, off);
    }

    fn fail_disk(&self, machine: &Machine, random: &mut SeededRandom) {
        let after = Some(random.below(60));
        let faults = match random.chance(70) {
            true => Faults { crash_after: after, ..Faults::default() },
            false => Faults { fail_syncs_after: after, ..Faults::default() },
        };
        if machine.fail_disk(faults) {
            note!(self, "the disk of {}: {faults:?}", machine.index);
        }
    }

    /// Cuts the links between a machine and one or all others, in one direction or both.
    fn cut(&self, machine: &Machine, other: usize, random: &mut SeededRandom) {
        let time = millis(random, CUT_MS);
        let others = match random.chance(40) {
            true => self.others(machine).collect(),
            false => vec![other],
        };
        let (sends, receives) = match random.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (false, false),
        };
        let machine = machine.index;
        note!(self, "{machine} and {others:?} are cut for {time:?}: sends: {sends}, receives: {receives}");
        for other in others {
            if !sends {
                self.network.cut(machine, other, time);
            }
            if !receives {
                self.network.cut(other, machine, time);
            }
        }
    }

    fn choose_voters(&self, random: &mut SeededRandom) {
        let count = [1, 3, 3, 5, 5][random.below(5) as usize].min(self.machines.len());
        let mut ids: BTreeSet<i32> = BTreeSet::new();
        while ids.len() < count {
            ids.insert(random.below(self.machines.len() as u64) as i32);
        }
        let chosen = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let chosen = (!random.chance(30)).then_some(chosen);
        let asked = &self.machines[random.below(self.machines.len() as u64) as usize];
        let Some((metadata, ended)) = asked.member() else { return };
        note!(self, "{chosen:?} are to vote");
        let changes = [("cluster.controllers".to_owned(), chosen)].into();
        let change = Command::ConfigChange { resource: ConfigResource::Broker(None), changes };
        // Further faults must not wait for this command.
        self.tasks.spawn(async move { ended.run_until_cancelled(metadata.propose(change)).await.map(drop) });
    }

    /// Removes a machine from the cluster. It joins again with an empty disk or with the old one.
    fn replace(self: &Arc<Self>, machine: &Machine, random: &mut SeededRandom) {
        // If several machines were gone at once, the others might have no majority for the removal.
        if self.machines.iter().any(Machine::is_held) {
            return;
        }
        machine.hold();
        note!(self, "{} is gone", machine.index);
        let (index, mut random) = (machine.index, SeededRandom::new(random.next_u64()));
        let world = Arc::clone(self);
        self.tasks.spawn(async move {
            let machine = &world.machines[index];
            while world.is_chaos() {
                sleep(millis(&mut random, 500)).await;
                let Some(other) = world.member_other_than(machine.id(), &mut random) else { continue };
                let Ok(removed) = timeout(REMOVAL_TIME_MAX, other.forget_member(machine.id())).await else {
                    continue;
                };
                if matches!(removed, Ok(()) | Err(ProposeError::Rejected(Rejection::UnknownMember(_)))) {
                    if random.chance(80) {
                        note!(world, "{index} is removed, and gets an empty disk");
                        machine.replace_disk();
                    }
                    break;
                }
            }
            if world.is_chaos() && random.chance(50) {
                // The disk fails while the broker joins and receives a snapshot.
                let after = Some(random.below(300));
                machine.fail_disk(Faults { crash_after: after, ..Faults::default() });
            }
            machine.release();
        });
    }
}
