//! Lets a stage wait while the state of its prefix has no room for the changes of a batch.

use std::time::Duration;

use super::processor::{BatchProcessor, Halt};
use crate::stage::status::StageState;

/// The first waits are short, and the status does not show them: a commit in flight makes the state seem larger than it is.
const SHORT_WAITS: u32 = 10;
const SHORT_WAIT: Duration = Duration::from_millis(20);
const LONG_WAIT: Duration = Duration::from_secs(1);
/// The number of waits after which the stage starts again. That lets its group rebalance, and its timers delete values
/// that have expired.
const WAITS_MAX: u32 = SHORT_WAITS + 20;

impl BatchProcessor {
    /// Waits until the changes of the batch that was just mapped fit. After an error, nothing of the batch is committed.
    pub(super) async fn wait_for_state_room(&mut self, partition: i32) -> Result<(), Halt> {
        let mut waits = 0;
        while let Some(reason) = self.lack_of_state_room(partition)? {
            waits += 1;
            if waits > WAITS_MAX {
                return Err(Halt::NoRoom(reason));
            }
            if waits > SHORT_WAITS {
                self.wait(reason, LONG_WAIT).await?;
            } else {
                self.send_unit(None).await;
                tokio::time::sleep(SHORT_WAIT).await;
            }
            let states = self.owned.partitions().into_iter().filter_map(|partition| self.state_of(partition));
            states.for_each(|state| state.settle());
        }
        if waits > SHORT_WAITS {
            self.shared.set_state(StageState::Running);
        }
        Ok(())
    }

    fn lack_of_state_room(&self, partition: i32) -> Result<Option<String>, Halt> {
        let Some(changes) = &self.chains.of(partition).changes else { return Ok(None) };
        changes.lack_of_room().map_err(|error| Halt::NoRoom(error.to_string()))
    }
}
