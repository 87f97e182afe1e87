//! Finds the log dirs that refuse records, on this broker and on the others.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use millstream_base::gather::Gather as _;
use serde::{Deserialize, Serialize};

use super::RunningBroker;
use super::files::USER_WAIT_MAX;
use crate::admin::UnwritableLogDir;
use crate::ids::BrokerId;
use crate::peer::calls;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AskUnwritable;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UnwritableAnswer(pub(super) Vec<UnwritableLogDir>);

calls! {
    AskUnwritable -> UnwritableAnswer;
}

impl RunningBroker {
    /// Returns the log dirs of this broker that refuse records.
    pub fn unwritable_log_dirs(&self) -> Vec<UnwritableLogDir> {
        self.broker.unwritable_log_dirs()
    }

    /// Returns the size and the free bytes of each log dir that can tell them. May block.
    pub fn log_dir_spaces(&self) -> Vec<(u64, u64)> {
        let spaces = self.broker.topics.log_dirs.iter().filter_map(|dir| dir.space().ok());
        spaces.map(|space| (space.bytes, space.free_bytes)).collect()
    }

    pub fn log_dir_count(&self) -> usize {
        self.broker.topics.log_dirs.len()
    }

    /// Returns the log dirs that refuse records, of all brokers that answer soon.
    pub(super) async fn unwritable_log_dirs_of_all(&self) -> BTreeMap<BrokerId, Vec<UnwritableLogDir>> {
        let others = self.others().into_iter().map(async |id| {
            match tokio::time::timeout(USER_WAIT_MAX, self.ask(id, &AskUnwritable)).await {
                Ok(Ok(UnwritableAnswer(dirs))) => Some((id, dirs)),
                // An older release does not know this request.
                Ok(Err(_)) | Err(_) => None,
            }
        });
        let own = (self.metadata().node_id(), self.unwritable_log_dirs());
        join_all(others).await.into_iter().flatten().chain([own]).gather()
    }
}
