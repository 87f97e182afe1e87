//! The secrets, files and directories that a case grants to its plugin.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path};

use millstream_runtime::environment::Environment;
use millstream_runtime::grants::Access;
use tempfile::TempDir;

/// Directories by name, each with the texts of its files by path.
pub(in crate::cli) type Contents = BTreeMap<String, BTreeMap<String, String>>;

/// A temporary directory with the secrets and files of a case.
pub(in crate::cli) struct GrantsDir(TempDir);

impl GrantsDir {
    pub(in crate::cli) fn new(
        secrets: &BTreeMap<String, String>,
        files: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        if let Some(name) = secrets.keys().chain(files.keys()).find(|name| !is_file_name(name)) {
            return Err(format!("{name:?} is a path: give the secret or file a name without directories"));
        }
        let write = || -> io::Result<TempDir> {
            let dir = TempDir::new()?;
            for (folder, contents) in [("secrets", secrets), ("files", files)] {
                let folder = dir.path().join(folder);
                fs::create_dir(&folder)?;
                for (name, text) in contents {
                    fs::write(folder.join(name), text)?;
                    fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o600))?;
                }
            }
            Ok(dir)
        };
        write().map(Self).map_err(|error| format!("can't write its secrets and files: {error}"))
    }

    pub(in crate::cli) fn environment(&self) -> Environment {
        let dir = self.0.path();
        Environment::new(Some(dir.join("secrets")), vec![dir.join("files"), dir.join("read")])
            .with_write_dirs(vec![dir.join("write")])
    }

    /// Creates directories with their files, and returns their grants.
    pub(in crate::cli) fn add_directories(
        &self,
        access: Access,
        contents: &Contents,
    ) -> Result<BTreeMap<String, String>, String> {
        let mut grants = BTreeMap::new();
        for (name, files) in contents {
            let is_below =
                |path: &String| Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
            if !is_file_name(name) || !files.keys().all(is_below) {
                return Err(format!(
                    "directory {name:?}: give it a plain name, and its files paths without \"..\""
                ));
            }
            let dir = self.0.path().join(access.verb()).join(name);
            let write = || -> io::Result<()> {
                fs::create_dir_all(&dir)?;
                for (path, text) in files {
                    let path = dir.join(path);
                    fs::create_dir_all(path.parent().unwrap_or(&dir))?;
                    fs::write(path, text)?;
                }
                Ok(())
            };
            write().map_err(|error| format!("can't write directory {name:?}: {error}"))?;
            grants.insert(name.clone(), dir.to_string_lossy().into_owned());
        }
        Ok(grants)
    }

    /// Returns the differences between the directories to write and their expected files.
    pub(in crate::cli) fn compare(&self, expected: &Contents) -> Vec<String> {
        let mut problems = Vec::new();
        for (name, expected) in expected {
            let mut found = BTreeMap::new();
            if let Err(error) = read_files(&self.0.path().join("write").join(name), "", &mut found) {
                problems.push(format!("can't read directory {name:?}, which `write` must grant: {error}"));
                continue;
            }
            for (path, text) in expected {
                match found.remove(path) {
                    None => problems.push(format!("directory {name:?} has no file {path:?}")),
                    Some(found) if found != *text => {
                        problems.push(format!("file {path:?} has {found:?}, not {text:?}"))
                    }
                    Some(_) => {}
                }
            }
            problems.extend(
                found.keys().map(|path| format!("directory {name:?} has the unexpected file {path:?}")),
            );
        }
        problems
    }
}

/// Adds the files below `dir` to `found`, except hidden ones. `prefix` begins their paths.
fn read_files(dir: &Path, prefix: &str, found: &mut BTreeMap<String, String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            read_files(&entry.path(), &format!("{prefix}{name}/"), found)?;
        } else {
            found.insert(
                format!("{prefix}{name}"),
                String::from_utf8_lossy(&fs::read(entry.path())?).into_owned(),
            );
        }
    }
    Ok(())
}

/// True if `name` stands for a file in the directory itself.
fn is_file_name(name: &str) -> bool {
    Path::new(name).file_name() == Some(OsStr::new(name))
}
