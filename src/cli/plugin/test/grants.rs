//! The secrets and files that a case grants to its plugin.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use millstream_runtime::environment::Environment;
use tempfile::TempDir;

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
        Environment::new(Some(dir.join("secrets")), vec![dir.join("files")])
    }
}

/// True if `name` stands for a file in the directory itself.
fn is_file_name(name: &str) -> bool {
    Path::new(name).file_name() == Some(OsStr::new(name))
}
