//! Reports writes to the watched directory and to the folders in it. Each folder is watched separately, because one
//! that can't be read would keep the others from being watched.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use notify::event::{AccessKind, AccessMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;

use super::CHECK_INTERVAL;

pub(super) struct WriteWatcher {
    /// None if the system does not report changes.
    watcher: Option<RecommendedWatcher>,
    changed: Arc<Notify>,
    folders: BTreeSet<PathBuf>,
}

impl WriteWatcher {
    /// Notifies `changed` of each write.
    pub(super) fn watch(dir: &Path, changed: &Arc<Notify>) -> Self {
        let watcher = watcher(dir, changed)
            .inspect_err(|error| {
                let dir = dir.display();
                tracing::warn!(
                    %dir, %error,
                    "can't watch the directory for changes: checking it every {CHECK_INTERVAL:?} instead"
                );
            })
            .ok();
        Self { watcher, changed: Arc::clone(changed), folders: BTreeSet::new() }
    }

    /// Also watches these folders.
    pub(super) fn follow(&mut self, folders: &BTreeSet<PathBuf>) {
        let Some(watcher) = &mut self.watcher else { return };
        for folder in folders {
            // Repeated each time, because a link may have another target by now.
            if let Err(error) = watcher.watch(folder, RecursiveMode::NonRecursive) {
                tracing::debug!(folder = %folder.display(), %error, "the directory is checked for changes every {CHECK_INTERVAL:?}");
            }
        }
        if !folders.is_subset(&self.folders) {
            // A file may have been added after a new folder was listed and before it was watched.
            self.changed.notify_one();
        }
        self.folders.clone_from(folders);
    }
}

fn watcher(dir: &Path, changed: &Arc<Notify>) -> notify::Result<RecommendedWatcher> {
    let changed = Arc::clone(changed);
    let on_event = move |event: notify::Result<Event>| {
        // After an error, anything may have been written.
        if event.is_ok_and(|event| !is_write(event.kind)) {
            return;
        }
        changed.notify_one();
    };
    let mut watcher = notify::recommended_watcher(on_event)?;
    watcher.watch(dir, RecursiveMode::NonRecursive)?;
    Ok(watcher)
}

/// True if an event may have changed a file. Listing the directory or reading a file changes nothing.
fn is_write(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(access) => access == AccessKind::Close(AccessMode::Write),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    async fn is_notified(changed: &Notify) -> bool {
        tokio::time::timeout(Duration::from_secs(1), changed.notified()).await.is_ok()
    }

    /// Symptom: a process that listed the directory every few hundred milliseconds kept plugins from being deployed.
    /// Cause: listing counted as a change. Fix: only writes count.
    #[tokio::test]
    async fn writes_are_reported_and_reads_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("p");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("a.wasm"), "1").unwrap();
        let changed = Arc::new(Notify::new());
        let mut writes = WriteWatcher::watch(dir.path(), &changed);
        let folders = BTreeSet::from([folder.clone()]);
        writes.follow(&folders);
        assert!(is_notified(&changed).await, "the folder is new");
        writes.follow(&folders);
        for path in [dir.path(), &folder] {
            assert_eq!(fs::read_dir(path).unwrap().count(), 1);
        }
        assert_eq!(fs::read(folder.join("a.wasm")).unwrap(), b"1");
        assert!(!is_notified(&changed).await, "nothing was written");
        fs::write(folder.join("a.wasm"), "2").unwrap();
        assert!(is_notified(&changed).await);
    }
}
