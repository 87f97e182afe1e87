//! `millstream man DIR`: writes a man page for each command, from the definitions that `--help` shows.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, CommandFactory, ValueHint};
use serde_json::json;

use super::Cli;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Directory for the pages, such as ~/.local/share/man/man1; it is created if it is missing
    #[arg(value_hint = ValueHint::DirPath)]
    dir: PathBuf,
}

pub(crate) fn run(args: &ManArgs, output: &mut Output) -> Result<(), Failure> {
    write_pages(&args.dir).map_err(Failure::writing(&args.dir))?;
    let dir = args.dir.display().to_string();
    output.result(&json!({ "dir": dir }), format_args!("wrote the man pages to {dir}"))
}

fn write_pages(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    clap_mangen::generate_to(Cli::command(), dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_that_help_shows_has_a_page() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("man1");
        write_pages(&dir).unwrap();
        let page = fs::read_to_string(dir.join("millstream-topic-create.1")).unwrap();
        assert!(page.contains(r"\-\-partitions"), "{page}");
        assert!(dir.join("millstream.1").exists());
        assert!(!dir.join("millstream-compile-plugin.1").exists());
    }
}
