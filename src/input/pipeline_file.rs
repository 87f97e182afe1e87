//! Loads pipeline files for all commands: reads the text, replaces its variables, and parses it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use millstream_api::error::{FileProblem, Severity};
use millstream_runtime::pipeline::{
    BUILTIN, DirPlugins, OCI, PipelineSpec, Place, PluginSource as _, Problem, parse, refuse_passwords,
};

use crate::input::component::Component;
use crate::input::oci::Puller;
use crate::input::schema_files::with_schema_files;
use crate::input::text::read_text;
use crate::input::variables::{Expanded, Rewritten, VariableArgs, expand};
use crate::terminal::failure::Failure;

#[derive(Debug, Clone)]
pub(crate) struct PipelineFile {
    /// The path, as messages show it.
    pub(crate) name: String,
    /// The text with the values of its variables, and the content of its schema files. A node gets this.
    pub(crate) text: String,
    pub(crate) spec: PipelineSpec,
    /// The directory to which the paths of plugins are relative.
    pub(crate) dir: PathBuf,
    /// Pulls the plugins that the file names with `oci://`. The files of a command share it.
    pub(crate) puller: Puller,
    pub(crate) warnings: Vec<FileProblem>,
    /// The variables that the file declares or uses.
    pub(crate) variables: BTreeSet<String>,
    /// The steps from the file to `text`: variables, then schema files.
    rewritten: [Rewritten; 2],
}

impl PipelineFile {
    /// Loads the only file of a command.
    pub(crate) fn load(path: &Path, variables: &VariableArgs) -> Result<Self, Failure> {
        let mut file = Self::load_one_of_many(path, variables)?;
        warn_of_unused(std::slice::from_mut(&mut file), variables);
        Ok(file)
    }

    /// Loads a file without a warning about values of `--set` that it does not use.
    pub(crate) fn load_one_of_many(path: &Path, variables: &VariableArgs) -> Result<Self, Failure> {
        let text = read_text(path).map_err(Failure::reading(path))?;
        Self::of_text(path, &text, variables)
    }

    fn of_text(path: &Path, text: &str, variables: &VariableArgs) -> Result<Self, Failure> {
        let (name, dir) = (path.display().to_string(), path.parent().unwrap_or(Path::new("")).to_owned());
        let Expanded { rewritten, names, warnings } =
            expand(&name, text, variables, |lines| is_refused(text, &dir, lines))
                .map_err(Failure::FileProblems)?;
        let located = |steps: &[Rewritten], mut problems: Vec<Problem>| {
            problems.iter_mut().for_each(|problem| problem.place = place_before(steps, problem.place));
            Failure::FileProblems(problems)
        };
        let whole = with_schema_files(&name, &rewritten.text, &dir)
            .map_err(|problems| located(std::slice::from_ref(&rewritten), problems))?;
        let (text, rewritten) = (whole.text.clone(), [rewritten, whole]);
        let spec = refuse_passwords(&name, &text).and_then(|()| parse(&name, &text));
        let spec = spec.map_err(|problems| located(&rewritten, problems))?;
        Ok(Self { name, text, spec, dir, puller: Puller::default(), warnings, variables: names, rewritten })
    }

    /// Lets the file use the tags that others have looked up.
    pub(crate) fn with_puller(self, puller: &Puller) -> Self {
        Self { puller: puller.clone(), ..self }
    }

    /// Reads or pulls a plugin that is not built in. `file` is the text by which the pipeline names it.
    pub(crate) fn component(&self, file: &str) -> Result<Component, Failure> {
        if file.starts_with(OCI) {
            return Ok(Component::of_artifact(file, self.puller.pull(file)?));
        }
        let path = self.dir.join(file);
        let bytes = DirPlugins { dir: self.dir.clone() }.read(file).map_err(Failure::reading(&path))?;
        Ok(Component::of_file(&path, bytes))
    }

    /// Returns the paths of the plugins that are files.
    pub(crate) fn plugin_paths(&self) -> impl Iterator<Item = PathBuf> {
        let files = self.spec.plugins.iter().map(|plugin| &plugin.file);
        files
            .filter(|file| !file.starts_with(BUILTIN) && !file.starts_with(OCI))
            .map(|file| self.dir.join(file))
    }

    /// Returns the place in the file that a place in `text` comes from.
    pub(crate) fn original_place(&self, place: Place) -> Place {
        place_before(&self.rewritten, place)
    }

    /// Gives problems that were found in `text` their line and column in the file.
    pub(crate) fn locate(&self, problems: &mut [FileProblem]) {
        for problem in problems.iter_mut().filter(|problem| problem.file == self.name) {
            problem.place = self.original_place(problem.place);
        }
    }

    /// Does the same for the problems with which a node has refused `text`.
    pub(crate) fn located(&self, mut failure: Failure) -> Failure {
        if let Failure::FileProblems(problems) = &mut failure {
            self.locate(problems);
        }
        failure
    }
}

/// Returns the place that a place in the result of these steps has had before them.
fn place_before(steps: &[Rewritten], place: Place) -> Place {
    steps.iter().rfold(place, |place, step| step.original_place(place))
}

/// Adds a warning to the first file for each value of `--set` that no file uses. Its name may be misspelt.
pub(crate) fn warn_of_unused(files: &mut [PipelineFile], variables: &VariableArgs) {
    let known: BTreeSet<String> = files.iter().flat_map(|file| file.variables.clone()).collect();
    let Some(first) = files.first_mut() else { return };
    for (name, _) in variables.set.iter().filter(|(name, _)| !known.contains(name)) {
        first.warnings.push(FileProblem {
            severity: Severity::Warning,
            file: first.name.clone(),
            message: format!("--set {name} has no effect, because no file uses ${{{name}}}"),
            remedy: (!known.is_empty())
                .then(|| format!("the variables are {}", Vec::from_iter(known.clone()).join(", "))),
            ..FileProblem::default()
        });
    }
}

/// True if a file can't be applied while the `${…}` on these lines are text.
fn is_refused(text: &str, dir: &Path, lines: &BTreeSet<u64>) -> bool {
    match parse("", text) {
        Err(problems) => problems.iter().any(|problem| lines.contains(&problem.place.line)),
        Ok(spec) => {
            let mut settings = spec.topics.iter().flat_map(|topic| &topic.config);
            settings.any(|(key, value)| key.contains("${") || value.contains("${"))
                || spec
                    .plugins
                    .iter()
                    .any(|plugin| plugin.file.contains("${") && !dir.join(&plugin.file).exists())
        }
    }
}

#[cfg(test)]
mod tests;
