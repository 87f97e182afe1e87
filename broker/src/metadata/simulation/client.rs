//! Simulated clients: they write documents, take producer ids and read, through any broker.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::invariants::{KIND, Value};
use super::machine::applied;
use super::world::World;
use crate::ids::BrokerId;
use crate::log::testing::SeededRandom;
use crate::metadata::{Metadata, MetadataImage, ProposeError};

const INTERVAL_MS: u64 = 100;
/// The number of documents that all clients write.
const SHARED: u64 = 3;

struct Write {
    name: String,
    value: Value,
    expected_version: Option<u64>,
    is_shared: bool,
}

impl Write {
    fn new(value: Value, image: &MetadataImage, random: &mut SeededRandom) -> Self {
        if random.chance(50) {
            // Without an expected version nothing prevents a second write, so the invariants would find one.
            return Self { name: format!("own-{value}"), value, expected_version: None, is_shared: false };
        }
        let name = format!("shared-{}", random.below(SHARED));
        let found = image.document(KIND, &name).map_or(0, |document| document.version);
        Self { name, value, expected_version: random.chance(80).then_some(found), is_shared: true }
    }
}

impl World {
    pub(super) async fn run_client(self: Arc<Self>, mut random: SeededRandom) {
        while self.is_chaos() {
            sleep(Duration::from_millis(1 + random.below(2 * INTERVAL_MS))).await;
            let machine = &self.machines[random.below(self.machines.len() as u64) as usize];
            let Some((metadata, ended)) = machine.member() else { continue };
            if random.chance(15) {
                // Responses of a dead process reach no client.
                if let Some(Ok(id)) = ended.run_until_cancelled(metadata.next_producer_id()).await {
                    let given = self.invariants().unique_ids.given("producer id", id.0, machine.index);
                    self.check(given);
                }
                continue;
            }
            let write = Write::new(self.next_value(), &metadata.image(), &mut random);
            let died = || Err(ProposeError::Unknown("the broker has died".to_owned()));
            let answer = ended.run_until_cancelled(self.write(machine.index, &metadata, &write)).await;
            self.answered(machine.index, &write, answer.unwrap_or_else(died));
        }
    }

    /// Writes a document. Returns its version, and the index of an image that contains it.
    async fn write(
        &self,
        machine: usize,
        metadata: &Metadata,
        write: &Write,
    ) -> Result<(u64, u64), ProposeError> {
        let committed = {
            let mut invariants = self.invariants();
            invariants.at_most_once.asked(write.value);
            invariants.monotonic_reads.committed()
        };
        let bytes = write.value.to_be_bytes().to_vec();
        let version = metadata.put_document(KIND, &write.name, bytes, write.expected_version).await?;
        self.shown(machine, "after an answer", committed, metadata);
        Ok((version, applied(metadata)))
    }

    fn answered(&self, machine: usize, write: &Write, answer: Result<(u64, u64), ProposeError>) {
        let Write { name, value, is_shared, .. } = write;
        let mut invariants = self.invariants();
        let checked = match answer {
            Ok((version, index)) => {
                invariants.acknowledged.add(name, index, version, *is_shared);
                invariants.at_most_once.seen(name, *value, version)
            }
            Err(ProposeError::Unknown(_) | ProposeError::Stopped(_)) => Ok(()),
            Err(error) => invariants.at_most_once.refused(name, *value, &error.to_string()),
        };
        drop(invariants);
        self.check(checked.map_err(|why| format!("{why} (asked of {machine})")));
    }

    /// Checks that a write through every broker succeeds.
    pub(super) async fn write_everywhere(&self) -> Result<(), String> {
        for machine in self.machines.iter() {
            let (metadata, _) = machine.member().ok_or_else(|| format!("{} is no member", machine.index))?;
            let value = self.next_value();
            let write =
                Write { name: format!("last-{value}"), value, expected_version: None, is_shared: false };
            let answer = self.write(machine.index, &metadata, &write).await;
            let why = answer.clone().err().map(|error| format!("{} does not write: {error}", machine.index));
            self.answered(machine.index, &write, answer);
            why.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Returns a random member other than `id`.
    pub(super) fn member_other_than(&self, id: BrokerId, random: &mut SeededRandom) -> Option<Metadata> {
        let mut others: Vec<Metadata> =
            self.machines.iter().filter_map(|machine| Some(machine.member()?.0)).collect();
        others.retain(|metadata| metadata.node_id() != id);
        (!others.is_empty()).then(|| others.swap_remove(random.below(others.len() as u64) as usize))
    }
}
