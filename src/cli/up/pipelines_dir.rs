//! `millstream up --pipelines DIR`: keeps the pipeline files of a directory applied.
//!
//! It looks at the files twice a second, through all links, and applies them when two looks agree. So it follows
//! renames, swapped links and network file systems alike, and does not apply a file while that is being written.
//!
//! A reference to a registry is pulled only if the applied pipeline does not have it yet. So neither a tag that has
//! moved nor a registry that is down changes a pipeline when the node restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millstream_api::builds::BuildPhase;
use millstream_api::error::FileProblem;
use millstream_api::pipelines::{ApplyOutcome, ApplyRequest};
use millstream_api::plan::ApplyParameters;
use millstream_base::blocking::blocking;
use millstream_base::own_problems::Problem;
use millstream_node::Parts;
use millstream_pipelines::PipelineError;
use millstream_pipelines::signature::signature_path;
use millstream_runtime::pipeline::OCI;
use tokio::time::Instant;

use crate::admin::client::refuse_errors;
use crate::cli::pipeline::{Upload, all_problems, each_component, pull};
use crate::input::pipeline_file::{PipelineFile, warn_of_unused};
use crate::input::pipeline_files::{Stamp, duplicate_of, has_cases, in_order, list, stamp};
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;

const INTERVAL: Duration = Duration::from_millis(500);
/// The first and the longest wait before a refused file is tried again. Its topic or its secret may exist by then.
const RETRY_WAIT_MIN: Duration = Duration::from_secs(2);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PipelinesDirArgs {
    /// Apply the pipeline files of this directory, and again when they change. Removing a file does not delete its
    /// pipeline
    #[arg(long, value_name = "DIR")]
    pipelines: Option<PathBuf>,

    #[command(flatten)]
    variables: VariableArgs,

    /// Also give existing topics the settings and the partitions that the files of --pipelines name
    #[arg(long, requires = "pipelines")]
    update_topics: bool,

    /// Apply a file of --pipelines even if that duplicates outputs, or leaves state or open windows behind
    #[arg(long, requires = "pipelines")]
    force: bool,

    /// Apply no file before the cluster has this many brokers, so that new topics get their replicas
    #[arg(long, hide = true, default_value_t = 0)]
    await_brokers: usize,
}

impl PipelinesDirArgs {
    /// Refuses wrong arguments before a node starts.
    pub(super) fn check(&self) -> Result<(), Failure> {
        match &self.pipelines {
            Some(dir) => list(dir).map(drop).map_err(|error| {
                Failure::Usage(format!("can't read the directory {} of --pipelines: {error}", dir.display()))
            }),
            None if self.variables.set.is_empty() => Ok(()),
            None => Err(Failure::usage(
                "--set gives values to the variables of pipeline files: add --pipelines DIR",
            )),
        }
    }

    /// Refuses a directory in which a plugin could put a pipeline, which would run without any check of rights.
    pub(super) fn check_write_dirs(&self, write_dirs: &[PathBuf]) -> Result<(), Failure> {
        let Some(Ok(dir)) = self.pipelines.as_deref().map(Path::canonicalize) else { return Ok(()) };
        match write_dirs.iter().find(|above| above.canonicalize().is_ok_and(|above| dir.starts_with(above))) {
            Some(above) => Err(Failure::Usage(format!(
                "plugins could write to the directory of --pipelines, because plugin.write.dirs has {}: choose separate directories",
                above.display()
            ))),
            None => Ok(()),
        }
    }

    /// Passes the arguments on to the broker of a local cluster that applies the files.
    pub(super) fn pass_to(&self, broker: &mut std::process::Command, brokers: usize) {
        let Some(dir) = &self.pipelines else { return };
        broker.arg("--pipelines").arg(dir).arg(format!("--await-brokers={brokers}"));
        broker.args(self.variables.set.iter().map(|(name, value)| format!("--set={name}={value}")));
        broker.args(self.update_topics.then_some("--update-topics"));
        broker.args(self.force.then_some("--force"));
    }
}

struct Follower<'a> {
    node: &'a Parts,
    args: &'a PipelinesDirArgs,
    /// The request that was applied last, without its plugins from registries, by pipeline.
    applied: BTreeMap<String, ApplyRequest>,
    /// The id of the build that the last request has started, by pipeline, until it has ended.
    builds: BTreeMap<String, String>,
    /// The reasons why such builds have failed, by pipeline. Only a change of the file starts another.
    failed_builds: BTreeMap<String, String>,
    /// The errors that were reported, by file.
    refused: BTreeMap<String, String>,
    /// The plugins that the files name, and their signatures.
    plugin_files: BTreeSet<PathBuf>,
}

/// Keeps the directory applied. Never returns.
pub(super) async fn follow(node: &Parts, args: &PipelinesDirArgs) -> Infallible {
    let Some(dir) = &args.pipelines else { std::future::pending().await };
    let (applied, builds, failed_builds, refused, plugin_files) = Default::default();
    let mut follower = Follower { node, args, applied, builds, failed_builds, refused, plugin_files };
    let (mut seen, mut handled, mut wait, mut retry_at) = (None, None, RETRY_WAIT_MIN, Instant::now());
    loop {
        let (of_dir, plugin_files) = (dir.clone(), follower.plugin_files.clone());
        let now =
            Some(blocking(move || stamps(&of_dir, plugin_files).map_err(|error| error.to_string())).await);
        let is_due = !follower.refused.is_empty() && Instant::now() >= retry_at;
        let is_complete = node.broker.metadata().image().brokers().count() >= args.await_brokers;
        if follower.forget_deleted() | follower.note_failed_builds() {
            handled = None;
        }
        if now == seen && is_complete && (now != handled || is_due) {
            follower.apply_all(dir).await;
            wait = if now == handled { (wait * 2).min(RETRY_WAIT_MAX) } else { RETRY_WAIT_MIN };
            (handled, retry_at) = (now.clone(), Instant::now() + wait);
        }
        seen = now;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn stamps(dir: &Path, plugin_files: BTreeSet<PathBuf>) -> io::Result<BTreeMap<PathBuf, Stamp>> {
    Ok(list(dir)?.into_iter().chain(plugin_files).map(|path| (path.clone(), stamp(&path))).collect())
}

/// Returns the files that can be read, in the order in which to apply them, and the errors of the others.
fn load(dir: &Path, variables: &VariableArgs) -> (Vec<PipelineFile>, BTreeMap<String, String>) {
    let (mut files, mut errors) = (Vec::new(), BTreeMap::new());
    let paths = list(dir).unwrap_or_else(|source| {
        errors.insert(dir.display().to_string(), Failure::Input { path: dir.to_owned(), source }.to_string());
        Vec::new()
    });
    for path in paths.iter().filter(|path| !has_cases(path)) {
        match PipelineFile::load_one_of_many(path, variables) {
            Ok(file) => files.push(file),
            Err(failure) => _ = errors.insert(path.display().to_string(), failure.to_string()),
        }
    }
    errors.extend(files.iter().filter_map(|file| Some((file.name.clone(), duplicate_of(file, &files)?))));
    files.retain(|file| !errors.contains_key(&file.name));
    warn_of_unused(&mut files, variables);
    (in_order(files), errors)
}

impl Follower<'_> {
    /// Returns true if somebody has deleted a pipeline that was applied from the directory.
    fn forget_deleted(&mut self) -> bool {
        let (before, pipelines) = (self.applied.len(), &self.node.pipelines);
        self.applied.retain(|name, _| pipelines.version(name) > 0);
        self.applied.len() < before
    }

    /// Returns true if the build of a file has ended without a switch since the last call.
    fn note_failed_builds(&mut self) -> bool {
        let before = self.failed_builds.len();
        self.builds.retain(|pipeline, id| {
            let build = self.node.pipelines.build(pipeline).ok().filter(|build| build.id == *id);
            let Some(build) = build.filter(|build| build.phase != BuildPhase::Done) else { return false };
            if build.phase.is_over() {
                let reason =
                    format!("its build has ended without a switch: {}", build.remark.unwrap_or_default());
                self.failed_builds.insert(pipeline.clone(), reason);
            }
            !build.phase.is_over()
        });
        self.failed_builds.len() > before
    }

    async fn apply_all(&mut self, dir: &Path) {
        let (of_dir, variables) = (dir.to_owned(), self.args.variables.clone());
        let (files, mut errors) = blocking(move || load(&of_dir, &variables)).await;
        self.plugin_files.clear();
        for file in &files {
            self.plugin_files.extend(file.plugin_paths().flat_map(|path| [signature_path(&path), path]));
            if let Err(failure) = self.apply(file).await {
                errors.insert(file.name.clone(), failure.to_string());
            }
        }
        let is_readable = !errors.contains_key(&dir.display().to_string());
        self.applied.retain(|pipeline, ApplyRequest { file, .. }| {
            let has_file = !is_readable || errors.contains_key(file) || files.iter().any(|of| of.spec.name == *pipeline);
            if !has_file {
                tracing::warn!(
                    pipeline, file,
                    "no file defines the pipeline any more, but it keeps running with its state: to stop it, run \
                     `millstream pipeline delete {pipeline}`"
                );
            }
            has_file
        });
        self.report(errors);
    }

    /// Applies a file, unless it was applied with the same text and the same plugins.
    async fn apply(&mut self, file: &PipelineFile) -> Result<(), Failure> {
        if let Some(refusal) = file.spec.stdio_refusal() {
            return Err(Failure::Usage(refusal));
        }
        let (pinned, if_version) = self.pinned(file);
        pull_unpinned(file, &pinned).await?;
        let (uploads, of_thread) = (Arc::clone(&self.node.uploads), file.clone());
        let upload = move || {
            each_component(&of_thread, pinned, |component| {
                let stored =
                    uploads.put(&component.sha256, &component.bytes, component.signature()?.as_deref());
                stored.map_err(|error| Failure::plugin(&component.path, error))
            })
        };
        let Upload { request, mut refused } = blocking(upload).await?;
        file.locate(&mut refused);
        refuse_errors(&refused)?;
        // `millstream apply` may have pinned other plugins since, which is no change of the file.
        let mut of_files = request.clone();
        of_files.plugins.retain(|name, _| !name.starts_with(OCI));
        if self.applied.get(&file.spec.name) == Some(&of_files) {
            return self.failed_builds.get(&file.spec.name).cloned().map(Failure::Node).map_or(Ok(()), Err);
        }
        self.failed_builds.remove(&file.spec.name);
        let parameters = ApplyParameters {
            update_topics: self.args.update_topics,
            force: self.args.force,
            if_version,
            ..ApplyParameters::default()
        };
        let problems = |found: Vec<FileProblem>| all_problems(file, found, Vec::new());
        match self.node.pipelines.apply_if(&request, parameters, Box::new(|_| Ok(()))).await {
            Ok(ApplyOutcome {
                pipeline,
                pipeline_version: version,
                created_topics,
                updated_topics,
                stages,
                build,
                continued,
                warnings,
                ..
            }) => {
                tracing::info!(
                    pipeline,
                    file = file.name,
                    version,
                    ?created_topics,
                    ?updated_topics,
                    ?stages,
                    only_for_later_records = ?continued,
                    build = build.as_ref().map(|build| tracing::field::debug(build.phase)),
                    "applied a pipeline file"
                );
                problems(warnings).iter().for_each(|warning| tracing::warn!("{warning}"));
                self.builds.extend(build.map(|build| (pipeline.clone(), build.id)));
                self.applied.insert(pipeline, of_files);
                Ok(())
            }
            Err(PipelineError::Problems(found)) => refuse_errors(&problems(found)),
            Err(error) => Err(Failure::Node(error.to_string())),
        }
    }

    /// Returns the hashes that the applied pipeline has for the references of a file, and that pipeline's version.
    fn pinned(&self, file: &PipelineFile) -> (BTreeMap<String, String>, Option<u64>) {
        let applied = self.node.pipelines.applied_file(&file.spec.name).unwrap_or_default();
        let mut pinned = applied.plugins;
        pinned.retain(|name, _| name.starts_with(OCI) && file.spec.plugins.iter().any(|of| of.file == *name));
        let version = (!pinned.is_empty()).then_some(applied.pipeline_version);
        (pinned, version)
    }

    /// Logs the errors that are new, and lets `status` show the files that have one.
    fn report(&mut self, errors: BTreeMap<String, String>) {
        let problems = self.node.broker.problems();
        let subject = |file: &str| format!("pipeline file {file}");
        self.refused
            .keys()
            .filter(|file| !errors.contains_key(*file))
            .for_each(|file| problems.set(&subject(file), None));
        for (file, error) in errors.iter().filter(|(file, error)| self.refused.get(*file) != Some(error)) {
            tracing::error!(file, "can't apply the file, so its pipeline stays as it was: {error}");
            // The error may quote a configuration, which not every reader of the status may see.
            let what = format!("{file} can't be applied, so its pipeline stays as it was");
            let remedy =
                format!("correct the file: the node's log and `millstream plan {file}` name its errors");
            problems.set(&subject(file), Some(Problem { what, remedy }));
        }
        self.refused = errors;
    }
}

/// Pulls on a thread of its own. The process would wait for a blocking task, and so for a registry that hangs.
async fn pull_unpinned(file: &PipelineFile, pinned: &BTreeMap<String, String>) -> Result<(), Failure> {
    let mut plugins = file.spec.plugins.clone();
    plugins.retain(|plugin| plugin.file.starts_with(OCI) && !pinned.contains_key(&plugin.file));
    if plugins.is_empty() {
        return Ok(());
    }
    let file = file.clone();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || drop(sender.send(pull(&file, &plugins))));
    receiver.await.expect("a pull does not panic")
}
