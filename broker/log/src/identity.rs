//! The owner and the id of a log dir, in `meta.properties` as in Kafka.
//!
//! A broker deletes the logs of topics that its metadata doesn't know, because they were deleted while it was down.
//! With empty metadata, or that of another cluster, it would delete every log.

use std::io;
use std::path::Path;

use millstream_base::ids::TopicId;
use uuid::Uuid;

use super::IDENTITY_FILE;
use super::dir::LogDir;
use super::disk::{Access, Disk};
use super::error::OpenError;
use super::roll::UNFINISHED_SUFFIX;

const VERSION: &str = "1";
/// Larger than any file that storage writes.
const FILE_BYTES_MAX: u64 = 4096;

/// The broker that a log dir belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirOwner {
    pub cluster_id: String,
    pub node_id: i32,
}

impl LogDir {
    /// Checks that the log dir belongs to `owner`. A log dir without an owner is assigned to it, unless the log dir
    /// has logs and none of their topics `is_known`. Returns the id of the log dir, which doesn't depend on where it
    /// is mounted. A log dir without an id gets `fresh_id`.
    pub fn claim(
        &self,
        owner: &LogDirOwner,
        is_known: impl Fn(TopicId) -> bool,
        fresh_id: Uuid,
    ) -> Result<Uuid, OpenError> {
        let (dir, disk) = (self.path(), &*self.shared.disk);
        let unusable = |source| OpenError::NotWritable { path: dir.to_owned(), source };
        let foreign = |found| {
            let (path, expected) = (dir.to_owned(), describe(owner));
            Err(OpenError::ForeignLogDir { path, found, expected })
        };
        match read(disk, dir).map_err(unusable)?.as_deref().map(parse) {
            Some(Some((known, Some(id)))) if known == *owner => return Ok(id),
            // The file was written before log dirs had ids.
            Some(Some((known, None))) if known == *owner => {}
            Some(Some((known, _))) => return foreign(describe(&known)),
            Some(None) => return foreign("an unreadable owner".to_owned()),
            None => {
                let logs = self.logs();
                if !logs.is_empty() && !logs.iter().any(|log| is_known(log.topic_id_partition().topic_id)) {
                    return foreign("topics that the metadata does not know".to_owned());
                }
            }
        }
        write(disk, dir, owner, fresh_id).map_err(unusable)?;
        Ok(fresh_id)
    }
}

fn describe(owner: &LogDirOwner) -> String {
    format!("cluster {}, node {}", owner.cluster_id, owner.node_id)
}

fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<String>> {
    if !disk.list(dir)?.iter().any(|name| name == IDENTITY_FILE) {
        return Ok(None);
    }
    let file = disk.open(&dir.join(IDENTITY_FILE), Access::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?.min(FILE_BYTES_MAX)).unwrap_or(0)];
    file.read(0, &mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

fn parse(text: &str) -> Option<(LogDirOwner, Option<Uuid>)> {
    let value = |key: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find_map(|(name, value)| (name.trim() == key).then(|| value.trim()))
    };
    let owner =
        LogDirOwner { cluster_id: value("cluster.id")?.to_owned(), node_id: value("node.id")?.parse().ok()? };
    let id = value("directory.id").and_then(|id| id.parse().ok());
    (value("version")? == VERSION).then_some((owner, id))
}

fn write(disk: &dyn Disk, dir: &Path, owner: &LogDirOwner, id: Uuid) -> io::Result<()> {
    let LogDirOwner { cluster_id, node_id } = owner;
    let text = format!("version={VERSION}\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={id}\n");
    let (path, unfinished) =
        (dir.join(IDENTITY_FILE), dir.join(IDENTITY_FILE.to_owned() + UNFINISHED_SUFFIX));
    let file = disk.open(&unfinished, Access::Create)?;
    file.set_len(text.len() as u64)?;
    file.write(0, text.as_bytes())?;
    file.sync_data()?;
    disk.rename(&unfinished, &path)?;
    disk.sync_dir(dir)
}
