//! Reports the partitions whose records are damaged on this broker's disks.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::admin::Problem;
use crate::broker::Broker;
use crate::ids::TopicIdPartition;
use crate::metadata::Metadata;

const INTERVAL: Duration = Duration::from_millis(500);
/// Most names of partitions in a message.
const NAMED_MAX: usize = 5;

/// Keeps a problem in the status for each log dir with damaged partitions, and confirms the last commits.
pub(super) async fn watch(broker: Arc<Broker>) {
    let mut confirmed = Weak::new();
    loop {
        let image = Arc::downgrade(&broker.metadata.image());
        if !image.ptr_eq(&confirmed) {
            broker.metadata.confirm_last_commit();
            confirmed = image;
        }
        for dir in &broker.topics.log_dirs {
            let mut damaged = dir.watch_for_damage();
            damaged.sort_unstable();
            let problem = (!damaged.is_empty()).then(|| Problem {
                what: format!(
                    "log dir {} has damaged records of {}",
                    dir.absolute_path().display(),
                    named(&damaged, &broker.metadata)
                ),
                remedy: format!(
                    "check the disk; without another replica in sync, consumers can't read past these records: stop \
                     the broker, and run `{}`",
                    salvage_command(&broker.config.data_dir, dir.path())
                ),
            });
            broker.problems.set(&format!("damage in {}", dir.path().display()), problem);
        }
        if !broker.sleep(INTERVAL).await {
            return;
        }
    }
}

/// Returns the command line that salvages a log dir.
pub(super) fn salvage_command(data_dir: &Path, log_dir: &Path) -> String {
    let [data_dir, log_dir] =
        [data_dir, log_dir].map(|dir| std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()));
    match log_dir.parent() == Some(&data_dir) {
        true => format!("millstream storage salvage {}", data_dir.display()),
        false => {
            format!("millstream storage salvage {} --data-dir {}", log_dir.display(), data_dir.display())
        }
    }
}

pub(super) fn named(partitions: &[TopicIdPartition], metadata: &Metadata) -> String {
    let image = metadata.image();
    let name = |id: &TopicIdPartition| {
        let topic =
            image.topic_by_id(id.topic_id).map_or_else(|| id.topic_id.to_string(), |t| t.name.to_string());
        format!("{topic}-{}", id.partition)
    };
    let mut names: Vec<_> = partitions.iter().take(NAMED_MAX).map(name).collect();
    if partitions.len() > NAMED_MAX {
        names.push(format!("{} more", partitions.len() - NAMED_MAX));
    }
    names.join(", ")
}
