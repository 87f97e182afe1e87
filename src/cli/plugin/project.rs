//! A plugin project: a directory with a `plugin.toml`, which describes how to build the plugin.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::input::text::read_text;
use crate::terminal::failure::Failure;

const FILE: &str = "plugin.toml";
/// Directory of the plugin contract in a project.
const CONTRACT: &str = "wit";

/// `plugin.toml`. Its paths are relative to the project's directory; `module` and `component` are joined to it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Project {
    #[serde(skip)]
    dir: PathBuf,
    pub(super) name: String,
    /// Build commands, each a program and its arguments.
    pub(super) build: Vec<Vec<String>>,
    /// Environment variables for the commands.
    #[serde(default)]
    pub(super) env: BTreeMap<String, String>,
    /// The file that the commands create: a component, or a module that becomes one.
    pub(super) module: PathBuf,
    /// The build of `plugin build --release`, if it differs.
    pub(super) release: Option<Release>,
    /// The world of the contract in [`CONTRACT`] that the module implements, if the module does not name it itself.
    world: Option<String>,
    pub(super) component: PathBuf,
    /// The files and directories that the plugin can read while it runs.
    #[serde(default)]
    pub(super) data: Vec<PathBuf>,
    /// The pipeline that `millstream plugin deploy` applies.
    pipeline: Option<PathBuf>,
    /// Advice for each program on how to install it.
    #[serde(default)]
    tools: BTreeMap<String, String>,
}

/// A build that takes longer and makes a faster plugin.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Release {
    build: Vec<Vec<String>>,
    module: PathBuf,
}

impl Project {
    /// Reads the project in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(FILE);
        let text = match read_text(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(Failure::Usage(format!(
                    "{} does not exist: go to a plugin's directory, or make one with `millstream plugin new`",
                    path.display()
                )));
            }
            Err(source) => return Err(Failure::Input { path, source }),
        };
        let project: Self = toml::from_str(&text).map_err(|error| Failure::plugin(&path, error))?;
        let of_release = project.release.iter().flat_map(|release| &release.build);
        if project.build.iter().chain(of_release).any(Vec::is_empty) {
            let reason = "a command in `build` is empty: write [\"PROGRAM\", \"ARGUMENT\", ...]";
            return Err(Failure::plugin(&path, reason));
        }
        let module = dir.join(&project.module);
        Ok(Self { dir: dir.to_owned(), module, component: dir.join(&project.component), ..project })
    }

    /// Reads the project in the current directory.
    pub(super) fn here() -> Result<Self, Failure> {
        Self::read(Path::new(""))
    }

    /// True if the current directory is that of a project.
    pub(super) fn is_here() -> bool {
        Path::new(FILE).exists()
    }

    /// Returns the project's directory, in which its commands run.
    pub(super) fn dir(&self) -> &Path {
        if self.dir.as_os_str().is_empty() { Path::new(".") } else { &self.dir }
    }

    /// Selects the release build. A project without `[release]` has only one build.
    pub(super) fn choose_release(&mut self) {
        if let Some(Release { build, module }) = self.release.take() {
            (self.build, self.module) = (build, self.dir.join(module));
        }
    }

    /// Returns the directory of the contract, and the world that the module implements.
    pub(super) fn world(&self) -> Option<(PathBuf, &str)> {
        self.world.as_deref().map(|world| (self.dir.join(CONTRACT), world))
    }

    pub(super) fn pipeline(&self) -> Result<PathBuf, Failure> {
        let pipeline = self.pipeline.as_ref().map(|pipeline| self.dir.join(pipeline));
        pipeline.ok_or_else(|| {
            let reason = "it names no `pipeline`: name a pipeline file, or say which plugin this is, as PIPELINE/PLUGIN";
            Failure::plugin(&self.dir.join(FILE), reason)
        })
    }

    /// Returns advice on how to install `program`.
    pub(super) fn remedy(&self, program: &str) -> &str {
        let remedy = self.tools.get(program);
        remedy.map_or("install it, or name another one in `build` of plugin.toml", String::as_str)
    }
}
