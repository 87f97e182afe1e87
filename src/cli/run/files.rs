//! The pipeline files of a run: loads them, notices their changes, and applies them.

use std::path::PathBuf;

use millstream_api::pipelines::ApplyOutcome;
use millstream_api::plan::ApplyParameters;
use millstream_api::route;
use millstream_api::stage::StageState;
use millstream_runtime::grants::Grants;
use millstream_runtime::pipeline::StdioPart;

use super::access;
use super::node::{Settings, Started};
use super::parts::Part;
use crate::admin::client::{AdminClient, refuse_errors, report_warnings};
use crate::cli::pipeline::{builds, offline, pull, upload};
use crate::input::oci::Puller;
use crate::input::pipeline_file::{PipelineFile, warn_of_unused};
use crate::input::pipeline_files::{Stamp, in_order, stamp};
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::print_error;

/// How often a worker tries to apply a file. Other workers may apply the same one at that moment.
const SHARED_ATTEMPTS: usize = 5;

pub(super) struct Files {
    entries: Vec<Entry>,
    variables: VariableArgs,
    /// A change of a file does not look its tags up again.
    puller: Puller,
}

struct Entry {
    path: PathBuf,
    /// The version that runs.
    file: PipelineFile,
    /// The file and the plugins that it names, with their stamps when they were loaded last.
    watched: Vec<(PathBuf, Stamp)>,
    /// The stamps at the last look.
    seen: Vec<Stamp>,
}

impl Files {
    pub(super) fn load(paths: &[PathBuf], variables: &VariableArgs) -> Result<Self, Failure> {
        let stamps: Vec<Stamp> = paths.iter().map(|path| stamp(path)).collect();
        let puller = Puller::default();
        let loaded = paths.iter().map(|path| PipelineFile::load_one_of_many(path, variables));
        let loaded = loaded.map(|file| file.map(|file| file.with_puller(&puller)));
        let mut loaded = loaded.collect::<Result<Vec<_>, _>>()?;
        warn_of_unused(&mut loaded, variables);
        let mut files = Self { entries: Vec::new(), variables: variables.clone(), puller };
        for ((path, stamp), file) in paths.iter().zip(stamps).zip(loaded) {
            files.check_beside_others(&file, None)?;
            pull(&file, &file.spec.plugins)?;
            let watched = [(path.clone(), stamp)].into_iter().chain(plugins_of(&file)).collect();
            files.entries.push(Entry { path: path.clone(), file, watched, seen: Vec::new() });
        }
        Ok(files)
    }

    /// Splits the stages of each file as the node has planned them. A worker's pipeline may have another file by now.
    pub(super) fn adopt_plans(&mut self, client: &AdminClient) -> Result<(), Failure> {
        for Entry { file, .. } in &mut self.entries {
            let plan = client.call(&route::GetPipelineFile::request(&file.spec.name))?.plan;
            let plan = plan.and_then(|json| serde_json::from_str(&json).ok());
            if let Some(Ok(planned)) = plan.map(|plan| file.spec.with_plan(&plan)) {
                file.spec = planned;
            }
        }
        Ok(())
    }

    /// Returns the versions that run.
    pub(super) fn loaded(&self) -> impl Iterator<Item = &PipelineFile> {
        self.entries.iter().map(|entry| &entry.file)
    }

    /// Returns the parts with `builtin:stdin` and `builtin:stdout`, each with the name of its pipeline.
    pub(super) fn stdio(&self) -> impl Iterator<Item = (&str, &StdioPart)> {
        self.loaded().flat_map(|file| file.spec.stdio.iter().map(|part| (file.spec.name.as_str(), part)))
    }

    /// Returns the indexes of the files that have changed, and have stayed so since the last call. An editor or a
    /// compiler may still write the others.
    pub(super) fn changed(&mut self) -> Vec<usize> {
        let has_changed = |entry: &mut Entry| {
            let now: Vec<Stamp> = entry.watched.iter().map(|(path, _)| stamp(path)).collect();
            let is_new = entry.watched.iter().map(|(_, stamp)| stamp).ne(&now);
            std::mem::replace(&mut entry.seen, now) == entry.seen && is_new
        };
        self.entries
            .iter_mut()
            .enumerate()
            .filter_map(|(at, entry)| has_changed(entry).then_some(at))
            .collect()
    }

    /// Loads a file again. Whether that works or not, it counts as unchanged afterwards.
    pub(super) fn reload(&mut self, at: usize) -> Result<PipelineFile, Failure> {
        let entry = &mut self.entries[at];
        entry.watched.iter_mut().for_each(|(path, known)| *known = stamp(path));
        let mut file =
            PipelineFile::load_one_of_many(&entry.path, &self.variables)?.with_puller(&self.puller);
        entry.watched.truncate(1);
        entry.watched.extend(plugins_of(&file));
        self.check_beside_others(&file, Some(at))?;
        pull(&file, &file.spec.plugins)?;
        if stdin_of(&file).is_some() {
            // The plugins decide whether stdin is CSV.
            file.spec.stdio = offline::described(&file, |part| part.runner.is_none()).stdio;
        }
        Ok(file)
    }

    /// Notes that a new version runs, and returns the old one.
    pub(super) fn replace(&mut self, at: usize, file: PipelineFile) -> PipelineFile {
        std::mem::replace(&mut self.entries[at].file, file)
    }

    pub(super) fn get(&self, at: usize) -> &PipelineFile {
        &self.entries[at].file
    }

    fn check_beside_others(&self, file: &PipelineFile, replaces: Option<usize>) -> Result<(), Failure> {
        for (_, other) in self.loaded().enumerate().filter(|(at, _)| Some(*at) != replaces) {
            let conflict = if other.spec.name == file.spec.name {
                format!("have the pipeline {:?}: rename one", file.spec.name)
            } else if stdin_of(other).is_some() && stdin_of(file).is_some() {
                "read builtin:stdin: keep one, and let the other read its topic".to_owned()
            } else {
                continue;
            };
            return Err(Failure::Problems(vec![format!("{} and {} both {conflict}", other.name, file.name)]));
        }
        Ok(())
    }
}

pub(super) fn stdin_of(file: &PipelineFile) -> Option<&StdioPart> {
    file.spec.stdio.iter().find(|part| part.is_input)
}

fn plugins_of(file: &PipelineFile) -> impl Iterator<Item = (PathBuf, Stamp)> {
    file.plugin_paths().map(|path| (path.clone(), stamp(&path)))
}

/// Applies files to the node of a run.
pub(super) struct Applier<'a> {
    pub(super) client: &'a AdminClient,
    pub(super) settings: &'a Settings,
    pub(super) node: &'a Started,
    pub(super) force: bool,
}

impl Applier<'_> {
    /// Pauses the pipelines before they are applied. Returns true if it has paused one.
    pub(super) fn pause_ahead(&self, files: &Files) -> Result<bool, Failure> {
        let existing = self.client.call(&route::ListPipelines::request())?;
        let mut has_paused = false;
        for name in files.loaded().map(|file| &file.spec.name) {
            match self.client.call(&route::Pause::request(name)) {
                // Its last version has no part that can be paused.
                Err(Failure::Admin { .. }) if existing.contains(name) => {}
                paused => has_paused |= paused.map(|_| true)?,
            }
        }
        Ok(has_paused)
    }

    /// Pauses stages, which need not exist yet, and calls `apply`. If that fails, the stages continue as before.
    pub(super) fn holding<T>(
        &self,
        held: &[&Part],
        apply: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if held.is_empty() {
            return apply();
        }
        let before = self.client.call(&route::GetStatus::request())?;
        let paused = held.iter().try_for_each(|part| {
            self.client.call(&route::PauseStage::request(&part.pipeline, &part.name)).map(drop)
        });
        let applied = paused.and_then(|()| apply());
        if applied.is_err() {
            for part in held {
                if part.status(&before).is_none_or(|stage| stage.state != StageState::Paused) {
                    let resumed = self.client.call(&route::ResumeStage::request(&part.pipeline, &part.name));
                    if let Err(failure) = resumed {
                        print_error(&failure);
                    }
                }
            }
        }
        applied
    }

    /// Applies all files. A file may need topics that a later one declares, so it is tried again after the others.
    pub(super) fn apply_all(&self, files: &Files) -> Result<Vec<ApplyOutcome>, Failure> {
        let mut left = in_order(files.loaded().collect());
        let mut outcomes = Vec::new();
        loop {
            let applied_before = outcomes.len();
            let mut first_failure = None;
            left.retain(|file| match self.apply(file) {
                Ok(outcome) => {
                    outcomes.push(outcome);
                    false
                }
                Err(failure) => {
                    first_failure.get_or_insert(failure);
                    true
                }
            });
            match first_failure {
                None => return Ok(outcomes),
                Some(failure) if outcomes.len() == applied_before => return Err(failure),
                Some(_) => {}
            }
        }
    }

    pub(super) fn apply(&self, file: &PipelineFile) -> Result<ApplyOutcome, Failure> {
        access::check_secrets(file, &self.settings.keys)?;
        if file.spec.plugins.iter().any(|plugin| plugin.grants != Grants::default()) {
            self.settings.owner.note_grants();
        }
        let mut upload = upload(self.client, file)?;
        file.locate(&mut upload.refused);
        refuse_errors(&upload.refused)?;
        // The processes that share a pipeline need the same text, wherever their files are.
        if !self.node.is_shared {
            upload.request.text = access::with_absolute_paths(file);
        }
        let request =
            route::Apply::request().query(&ApplyParameters { force: self.force, ..Default::default() });
        let send = || self.client.send(&request, &upload.request);
        let is_overtaken =
            |sent: &Result<_, _>| self.node.is_shared && matches!(sent, Err(Failure::Admin { .. }));
        let sent = (1..SHARED_ATTEMPTS).map(|_| send()).find(|sent| !is_overtaken(sent));
        let mut outcome = sent.unwrap_or_else(send).map_err(|failure| file.located(failure))?;
        file.locate(&mut outcome.warnings);
        report_warnings(&file.warnings);
        report_warnings(&outcome.warnings);
        builds::finish(self.client, &mut outcome)?;
        Ok(outcome)
    }
}
