//! The log dirs that the broker had when it last started. `log-dirs.properties` in its data directory has a line for
//! each, with its `directory.id` and its path.
//!
//! The list shows whether a missing log was lost with its disk or never existed. It also shows whether a disk was
//! missing for a while, so that other brokers have replaced its replicas.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use millstream_base::gather::Gather as _;
use uuid::Uuid;

use super::replace_file::replace_file;

const FILE_NAME: &str = "log-dirs.properties";
/// An operator writes this in place of the path of a log dir that is lost for good.
pub(super) const LOST: &str = "lost";

pub(super) struct LogDirList {
    pub(super) path: PathBuf,
    /// `None` before the first start that has written a list.
    dirs: Option<BTreeMap<Uuid, String>>,
}

impl LogDirList {
    pub(super) fn read(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FILE_NAME);
        let dirs = match fs::read_to_string(&path) {
            Ok(text) => Some(text.lines().filter_map(parse).gather()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Self { path, dirs })
    }

    /// True if the log dir existed when the broker last started, or if there is no list.
    pub(super) fn had(&self, id: Uuid) -> bool {
        self.dirs.as_ref().is_none_or(|dirs| dirs.contains_key(&id))
    }

    /// True if there is a list, and it has the log dir.
    pub(super) fn names(&self, id: Uuid) -> bool {
        self.dirs.is_some() && self.had(id)
    }

    /// Returns the paths of the listed log dirs that are not in `present`.
    pub(super) fn absent(&self, present: &[Uuid]) -> Vec<&str> {
        let absent = self.dirs.iter().flatten().filter(|(id, _)| !present.contains(id));
        absent.map(|(_, path)| path.as_str()).collect()
    }

    /// Replaces the list. The new one survives a power cut.
    pub(super) fn write<'a>(&self, dirs: impl Iterator<Item = (Uuid, &'a Path)>) -> io::Result<()> {
        let text: String = dirs.map(|(id, path)| format!("{id}={}\n", path.display())).collect();
        replace_file(&self.path, &text)
    }
}

fn parse(line: &str) -> Option<(Uuid, String)> {
    let (id, path) = line.split_once('=')?;
    Some((id.trim().parse().ok()?, path.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_log_dirs_are_found() {
        let home = tempfile::tempdir().unwrap();
        let ids = [1, 2, 3].map(Uuid::from_u128);
        let first = LogDirList::read(home.path()).unwrap();
        assert!(first.had(ids[2]) && first.absent(&[]).is_empty(), "nothing is known yet");
        first.write([(ids[0], Path::new("/a")), (ids[1], Path::new("/b"))].into_iter()).unwrap();
        let second = LogDirList::read(home.path()).unwrap();
        assert_eq!(ids.map(|id| second.had(id)), [true, true, false]);
        assert_eq!(second.absent(&[ids[0], ids[2]]), ["/b"]);
    }
}
