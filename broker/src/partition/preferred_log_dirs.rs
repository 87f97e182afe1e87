//! Chooses the log dir of a new replica: the one that an administrator chose or that it was in before, or else the
//! one with the fewest logs, as in Kafka.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use super::local::{LocalTopics, log_failure};
use crate::ids::{TopicId, TopicIdPartition};
use crate::log::dir::LogDir;
use crate::log::partition::Log;

/// Why a replica can't be placed in a log dir.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlaceError {
    #[error("no log dir of this broker has that path")]
    UnknownDir,
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("this broker has no replica of the partition: a future one will be placed in that log dir")]
    NotHere,
    #[error("the replica is in another log dir: it can't be moved between log dirs")]
    Elsewhere,
}

/// The log dirs chosen for replicas that this broker may get later. Contains existing topics only. The lock is never
/// held across an await.
#[derive(Default)]
pub(super) struct PreferredLogDirs(Mutex<HashMap<TopicIdPartition, PathBuf>>);

impl PreferredLogDirs {
    fn dirs(&self) -> MutexGuard<'_, HashMap<TopicIdPartition, PathBuf>> {
        self.0.lock().expect("no code panics while it holds this lock")
    }

    /// Remembers the replica's current log dir, because the replica is leaving this broker and may return.
    pub(super) fn remember_current(&self, dirs: &[LogDir], id: TopicIdPartition) {
        if let Some(dir) = dirs.iter().find(|dir| dir.log(&id).is_some()) {
            self.dirs().insert(id, dir.absolute_path());
        }
    }

    pub(super) fn forget_topics(&self, topics: &HashSet<TopicId>) {
        if !topics.is_empty() {
            self.dirs().retain(|id, _| !topics.contains(&id.topic_id));
        }
    }

    /// Opens the partition's log, or creates it. None if no log dir works.
    pub(super) fn open_log(&self, dirs: &[LogDir], id: TopicIdPartition) -> Option<Arc<Log>> {
        let preferred = self.dirs().remove(&id);
        if let Some((dir, log)) = dirs.iter().find_map(|dir| Some((dir, dir.log(&id)?))) {
            // The log could not be deleted when the replica left this broker, because its disk had failed.
            return dir.failure().is_none().then_some(log);
        }
        let working = || dirs.iter().filter(|dir| dir.failure().is_none());
        let preferred = preferred.and_then(|path| working().find(|dir| dir.absolute_path() == path));
        let dir = preferred.or_else(|| working().min_by_key(|dir| dir.log_count()))?;
        dir.create_log(id).inspect_err(|error| log_failure(error, id, "create")).ok()
    }
}

impl LocalTopics {
    /// Chooses the log dir for this broker's future replica of the partition.
    pub(crate) fn place_replica(&self, topic: &str, index: i32, path: &Path) -> Result<(), PlaceError> {
        let mut dirs = self.log_dirs.iter();
        let dir = dirs.find(|dir| dir.absolute_path() == path).ok_or(PlaceError::UnknownDir)?;
        let topic = self.by_name(topic).ok_or(PlaceError::UnknownPartition)?;
        let partition =
            topic.image().partitions().map(|(partition, _)| partition).find(|known| known.0 == index);
        let partition = partition.ok_or(PlaceError::UnknownPartition)?;
        let id = TopicIdPartition { topic_id: topic.image().id, partition };
        match (dir.log(&id), topic.replica(index)) {
            (Some(_), _) => Ok(()),
            (None, Ok(_)) => Err(PlaceError::Elsewhere),
            (None, Err(_)) => {
                self.preferred_dirs.dirs().insert(id, dir.absolute_path());
                Err(PlaceError::NotHere)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::TOPIC;
    use super::*;
    use crate::clock::ManualClock;
    use crate::ids::PartitionIndex;
    use crate::log::config::LogDirConfig;
    use crate::log::dir::LogDirContext;
    use crate::log::metrics::NoMetrics;
    use crate::log::testing::FaultyDisk;

    #[test]
    fn a_replica_that_returns_is_placed_in_its_previous_log_dir() {
        let open = |path: &str| {
            let (clock, disk) = (Arc::new(ManualClock::default()), Arc::new(FaultyDisk::new(1)));
            let context = LogDirContext { clock, disk, metrics: Arc::new(NoMetrics) };
            LogDir::open_without_thread(Path::new(path), LogDirConfig::default(), context).unwrap()
        };
        let ((one, _writer), (two, _other_writer)) = (open("/one"), open("/two"));
        let (dirs, preferred_dirs) = ([one, two], PreferredLogDirs::default());
        let id = |index| TopicIdPartition { topic_id: TOPIC, partition: PartitionIndex(index) };
        let put = |index| {
            preferred_dirs.open_log(&dirs, id(index)).unwrap();
            dirs.iter().position(|dir| dir.log(&id(index)).is_some())
        };
        assert_eq!([put(0), put(1), put(2)], [Some(0), Some(1), Some(0)]);
        let leave = |index| {
            preferred_dirs.remember_current(&dirs, id(index));
            dirs.iter().for_each(|dir| dir.delete_log(&id(index)).unwrap());
        };
        leave(2);
        leave(1);
        assert_eq!(put(3), Some(1), "it has the fewest logs");
        leave(0);
        assert_eq!(put(1), Some(1));
        assert_eq!(put(0), Some(0));
        leave(1);
        preferred_dirs.forget_topics(&[TOPIC].into());
        assert_eq!(preferred_dirs.dirs().len(), 0);
    }
}
