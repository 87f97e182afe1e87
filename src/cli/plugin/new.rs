//! `millstream plugin new`: creates a plugin project from a template.

use std::fs;
use std::io;
use std::path::Path;

use clap::Args;
use serde_json::json;

use super::templates::{self, Language, NewName, Role};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct PluginNewArgs {
    /// The name of the plugin and of its directory, like my-filter
    pub(crate) name: NewName,

    /// The language of the plugin
    #[arg(long, value_enum)]
    pub(crate) lang: Language,

    /// The plugin's role
    #[arg(long, value_enum, default_value_t = Role::Transform)]
    pub(crate) role: Role,
}

pub(super) fn run(args: &PluginNewArgs, output: &mut Output) -> Result<(), Failure> {
    let PluginNewArgs { name, lang, role } = args;
    let dir = Path::new(&name.0);
    refuse_nonempty_dir(dir)?;
    let files = templates::files(*lang, *role, name);
    for (path, text) in &files {
        write(&dir.join(path), text)?;
    }
    if output.json() {
        let paths: Vec<&str> = files.iter().map(|(path, _)| *path).collect();
        return output.document(&json!({"directory": dir, "files": paths}));
    }
    output.line(format_args!("{} is a {role} in {lang}; its README.md says more. Next:", dir.display()))?;
    output.line(format_args!("  cd {}", dir.display()))?;
    output.line("  millstream plugin build")?;
    output.line("  millstream plugin test")?;
    output.line("  millstream plugin deploy    # on a node: `millstream up` starts one")
}

/// Returns an error if the directory has files, so that none is overwritten.
fn refuse_nonempty_dir(dir: &Path) -> Result<(), Failure> {
    match fs::read_dir(dir).map(|mut entries| entries.next().is_some()) {
        Ok(false) => Ok(()),
        Ok(true) => Err(Failure::Usage(format!(
            "{} exists and is not empty: use another name, or another directory",
            dir.display()
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(Failure::Input { path: dir.to_owned(), source }),
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = parent.and_then(|()| fs::write(path, text));
    written.map_err(Failure::writing(path))
}
