//! Deploys the plugins in a watched directory when they change. Their files are `DIR/PIPELINE/PLUGIN.wasm`, each with
//! an optional signature file beside it.
//!
//! ```text
//! writes: notify's thread ── a permit (not an event) after each write ──> the task waits until nothing was written for a
//! listing: the files in the directory ──────────────────────────────────> moment, then deploys new and changed files
//! ```
//!
//! Only the content of a file counts. A component that runs already, or that was deployed from here before, is not
//! deployed again, even after a restart.
//!
//! A file that is not a plugin, or that its pipeline can't run, changes nothing. The status shows the reason until the
//! file or its pipeline changes. Then the file is tried again, unless another version of the plugin has been deployed
//! in the meantime.

mod listing;
mod writes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millstream_api::plugins::DeployRequest;
use millstream_api::plugins::plugin_hash;
use millstream_api::status::NotDeployed;
use millstream_runtime::limits::PLUGIN_BYTES_MAX;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::listing::{Found, Listing, Stamp, list};
use self::writes::WriteWatcher;
use super::Deployments;
use super::deploy::Deployment;
use crate::error::PipelineError;
use crate::plugins::store::PluginStoreError;
use crate::signature::{read_beside, signature_path};
use crate::{regular_file, versions};

/// Files are read when nothing was written for this time, because writing a file takes a moment.
const QUIET: Duration = Duration::from_millis(300);
/// The longest wait for such a moment. If something is written all the time, the files that do not change are read
/// after it.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(5);
/// The interval of additional checks, because not every file system reports changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The files in the watched directory, with the result of each. The mutexes are never held across an await.
#[derive(Debug, Default)]
pub(crate) struct WatchedFiles {
    seen: Mutex<BTreeMap<PathBuf, FileState>>,
    /// Files in the wrong place, and files and folders that can't be read.
    problems: Mutex<Vec<NotDeployed>>,
    /// Counts how often a pipeline started to run something new.
    retries: AtomicU64,
    /// Notified when something in the directory, or in the pipelines of its files, may have changed.
    changed: Arc<Notify>,
}

/// The state of a file after the last attempt to deploy it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FileState {
    stamp: Stamp,
    /// True if the file is not tried again before it changes.
    is_done: bool,
    /// The reason why the file was not deployed.
    error: Option<String>,
    /// The sha-256 of the active version at the time of the attempt.
    active: Option<String>,
}

/// The reason why a file was not deployed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Failure {
    error: String,
    /// True if the same file may be deployed later.
    may_pass: bool,
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self { error, may_pass: false }
    }
}

impl From<PipelineError> for Failure {
    fn from(error: PipelineError) -> Self {
        Self { error: error.to_text(), may_pass: error.may_pass() }
    }
}

impl WatchedFiles {
    /// Lets the failed files of a pipeline be tried again, because the pipeline has changed.
    pub(crate) fn retry(&self, pipeline: &str) {
        let is_of = |path: &Path| path.parent().and_then(Path::file_name).is_some_and(|dir| dir == pipeline);
        let mut seen = self.seen.lock();
        self.retries.fetch_add(1, Ordering::Relaxed);
        for (_, seen) in seen.iter_mut().filter(|(path, seen)| seen.error.is_some() && is_of(path)) {
            seen.is_done = false;
        }
        drop(seen);
        self.changed.notify_one();
    }

    pub(super) fn not_deployed(&self) -> Vec<NotDeployed> {
        let seen = self.seen.lock();
        let failed = seen.iter().filter_map(|(file, seen)| Some((file, seen.error.clone()?)));
        let failed = failed.map(|(file, error)| NotDeployed { file: file.clone(), error });
        self.problems.lock().iter().cloned().chain(failed).collect()
    }

    /// Returns the files that are new or have changed, and removes the states of files that are gone.
    fn changed_files(&self, Listing { found, problems, .. }: Listing) -> Vec<Found> {
        let mut seen = self.seen.lock();
        // A file that can't be read now is not gone.
        let is_hidden = |path: &Path| problems.iter().any(|problem| path.starts_with(&problem.file));
        seen.retain(|path, _| is_hidden(path) || found.iter().any(|found| found.path == *path));
        let mut known = self.problems.lock();
        for NotDeployed { file, error } in problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!(file = %file.display(), error, "can't deploy a plugin from plugin.watch.dir");
        }
        *known = problems;
        drop(known);
        let is_known = |found: &Found| {
            let seen = seen.get(&found.path);
            seen.is_some_and(|seen| seen.is_done && seen.stamp == found.stamp)
        };
        found.into_iter().filter(|found| !is_known(found)).collect()
    }

    /// True if the same file has failed while another version was active than now.
    fn is_overtaken(&self, found: &Found, active: Option<&str>) -> bool {
        let seen = self.seen.lock();
        let failed = seen.get(&found.path).filter(|seen| seen.error.is_some() && seen.stamp == found.stamp);
        failed.is_some_and(|seen| seen.active.is_some() && seen.active.as_deref() != active)
    }

    /// Records the result of a file. `active` is the version that was active during the attempt, and `retries` the
    /// value of the counter before it.
    fn record_result(&self, found: &Found, active: Option<String>, retries: u64, failure: Option<Failure>) {
        let mut seen = self.seen.lock();
        let is_outdated = self.retries.load(Ordering::Relaxed) != retries;
        let is_done = failure.as_ref().is_none_or(|failure| !failure.may_pass && !is_outdated);
        let (stamp, error) = (found.stamp, failure.map(|failure| failure.error));
        seen.insert(found.path.clone(), FileState { stamp, is_done, error, active });
    }
}

impl Deployments {
    /// Deploys the files that are put into the directory, until the node stops.
    pub(crate) async fn watch_plugins(self: Arc<Self>, dir: PathBuf) {
        let changed = Arc::clone(&self.watched.changed);
        let mut writes = WriteWatcher::watch(&dir, &changed);
        let mut is_quiet = true;
        loop {
            let Some(listing) = self.node.stop.run_until_cancelled(list_complete(&dir, is_quiet)).await
            else {
                return;
            };
            writes.follow(&listing.folders);
            // A deployment that has begun is completed.
            if self.node.stop.run_until_cancelled(self.deploy_changed(listing)).await.is_none() {
                return;
            }
            match self.node.stop.run_until_cancelled(until_written(&changed)).await {
                Some(waited) => is_quiet = waited,
                None => return,
            }
        }
    }

    async fn deploy_changed(&self, listing: Listing) {
        for found in self.watched.changed_files(listing) {
            let retries = self.watched.retries.load(Ordering::Relaxed);
            let active = self
                .stored_versions(&found.pipeline, &found.plugin)
                .map(|versions| versions.active().sha256.clone());
            let deployed = self.deploy_file(&found, active.as_deref()).await;
            if let Err(Failure { error, .. }) = &deployed {
                let file = found.path.display();
                tracing::error!(
                    %file, error,
                    "can't deploy a plugin from plugin.watch.dir: the previous version keeps running"
                );
            }
            self.watched.record_result(&found, active, retries, deployed.err());
        }
    }

    async fn deploy_file(&self, found: &Found, active: Option<&str>) -> Result<(), Failure> {
        let Found { path, pipeline, plugin, .. } = found;
        let path = path.clone();
        let uploads = Arc::clone(&self.pipelines.uploads);
        let stored = move || -> Result<String, PluginStoreError> {
            let fail = |path| move |source| PluginStoreError::Io { action: "read", path, source };
            let bytes = regular_file::read(&path, PLUGIN_BYTES_MAX).map_err(fail(path.clone()))?;
            let sha256 = plugin_hash(&bytes);
            let signature = read_beside(&path).map_err(fail(signature_path(&path)))?;
            uploads.put(&sha256, &bytes, signature.as_deref())?;
            Ok(sha256)
        };
        let stored = tokio::task::spawn_blocking(stored).await.map_err(|error| error.to_string())?;
        let sha256 = stored.map_err(|error| error.to_string())?;
        let broker = self.node.peers.own_id();
        if self.watched.is_overtaken(found, active) {
            self.record_watched(pipeline, plugin, &sha256).await?;
        }
        if let Some(versions) = self.stored_versions(pipeline, plugin) {
            // After a restart, the node finds components that it has deployed before, or that were rejected or wait
            // for approval.
            match versions.component_state(broker, &sha256) {
                versions::ComponentState::New => {}
                versions::ComponentState::Current => {
                    return Ok(self.record_watched(pipeline, plugin, &sha256).await?);
                }
                versions::ComponentState::Ignored(reason) => return Err(reason.to_owned().into()),
            }
        }
        let wanted = DeployRequest { sha256: Some(sha256), ..DeployRequest::default() };
        let request = Deployment { wanted, watched_by: Some(broker) };
        let deployed = self.deploy(pipeline, plugin, request, Box::new(|| Ok(()))).await?;
        if deployed.waiting.is_some() {
            // The status shows that it waits for approval.
            return Ok(());
        }
        tracing::info!(
            pipeline,
            plugin,
            version = deployed.version,
            "deployed a plugin from plugin.watch.dir"
        );
        Ok(())
    }
}

/// Waits until something was written, or until the next regular check. Returns false if writing has not ended.
async fn until_written(changed: &Notify) -> bool {
    if tokio::time::timeout(CHECK_INTERVAL, changed.notified()).await.is_err() {
        return true;
    }
    let quiet = async { while tokio::time::timeout(QUIET, changed.notified()).await.is_ok() {} };
    tokio::time::timeout(QUIET_WAIT_MAX, quiet).await.is_ok()
}

/// Lists the directory. While something is being written there, leaves out the files that change.
async fn list_complete(dir: &Path, is_quiet: bool) -> Listing {
    let read = async || {
        let dir = dir.to_owned();
        // This fails only when the node stops.
        tokio::task::spawn_blocking(move || list(&dir)).await.unwrap_or_default()
    };
    let mut listing = read().await;
    if !is_quiet {
        tokio::time::sleep(QUIET).await;
        let later = read().await;
        listing.found.retain(|found| later.found.contains(found));
    }
    listing
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn put(dir: &Path, file: &str, content: &str) {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    #[test]
    fn new_files_are_reported_once_with_their_pipeline_and_plugin() {
        let dir = tempfile::tempdir().unwrap();
        for (file, content) in [("p/a.wasm", "1"), ("p/b.txt", "no"), ("q/a.wasm", "22"), ("c.txt", "no")] {
            put(dir.path(), file, content);
        }
        let watched = WatchedFiles::default();
        let names = |found: &[Found]| -> Vec<(String, String)> {
            found.iter().map(|found| (found.pipeline.clone(), found.plugin.clone())).collect()
        };
        let changed = watched.changed_files(list(dir.path()));
        let both = [("p", "a"), ("q", "a")].map(|(p, a)| (p.to_owned(), a.to_owned()));
        assert_eq!(names(&changed), both);
        let bad = || Some("it is bad".to_owned().into());
        watched.record_result(&changed[0], None, 0, None);
        watched.record_result(&changed[1], None, 0, bad());
        assert_eq!(watched.changed_files(list(dir.path())), []);
        assert_eq!(watched.not_deployed().len(), 1);
        watched.retry("p");
        assert_eq!(watched.changed_files(list(dir.path())), []);
        watched.retry("q");
        assert_eq!(watched.not_deployed().len(), 1, "the error stays until the next attempt");
        for (retries, expected) in [(1, &both[1..]), (2, &[])] {
            assert_eq!(names(&watched.changed_files(list(dir.path()))), both[1..]);
            // Its pipeline may have changed during the attempt.
            watched.record_result(&changed[1], None, retries, bad());
            assert_eq!(names(&watched.changed_files(list(dir.path()))), expected);
        }
        put(dir.path(), "q/a.wasm", "333");
        assert_eq!(names(&watched.changed_files(list(dir.path()))), both[1..]);
        fs::remove_file(dir.path().join("q/a.wasm")).unwrap();
        watched.changed_files(list(dir.path()));
        assert_eq!(watched.not_deployed(), []);
    }

    /// Symptom: a file that was added while there was no controller was never deployed. And a file that had failed
    /// replaced a version that was deployed days later. Cause: every failed file was tried again exactly when its
    /// pipeline changed. Fix: a failure that may pass is retried, and a failed file is retried only while the same
    /// version is active.
    #[test]
    fn a_file_that_failed_is_tried_again_until_another_version_is_deployed() {
        let dir = tempfile::tempdir().unwrap();
        put(dir.path(), "p/a.wasm", "1");
        let watched = WatchedFiles::default();
        let find_one = || watched.changed_files(list(dir.path())).pop();
        let found = find_one().unwrap();
        let failure = Failure { error: "no controller".to_owned(), may_pass: true };
        watched.record_result(&found, Some("old".to_owned()), 0, Some(failure));
        assert_eq!(find_one().as_ref(), Some(&found));
        assert!(!watched.is_overtaken(&found, Some("old")));
        assert!(watched.is_overtaken(&found, Some("new")));
        put(dir.path(), "p/a.wasm", "22");
        assert!(!watched.is_overtaken(&find_one().unwrap(), Some("new")), "it is another file");
        watched.record_result(&found, None, 0, Some("no pipeline".to_owned().into()));
        assert!(!watched.is_overtaken(&found, Some("first")), "there was nothing to run it");
    }
}
