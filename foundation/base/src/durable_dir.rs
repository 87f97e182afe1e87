//! Creates directories that survive a power cut.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::thread;

/// Creates a directory and its missing parents. Only this process's user may read them. The parents are synced, because
/// a directory's name is stored in its parent. This ends at the first parent that this process can't read.
pub fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let dir = dir.canonicalize()?;
    // The syncs need no order, so a slow disk gets them all at once.
    thread::scope(|scope| {
        let start = |above| thread::Builder::new().spawn_scoped(scope, move || File::open(above)?.sync_all());
        let syncs: Vec<_> = dir.ancestors().skip(1).map(start).collect();
        for sync in syncs {
            match sync?.join().expect("a sync does not panic") {
                Ok(()) => {}
                // This process didn't create a directory that it can't read.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
                // Some file systems can't sync a directory.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::create;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_directory_is_created_with_its_parents() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("a/b/c");
        create(&dir).unwrap();
        create(&dir).unwrap();
        assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        std::fs::write(home.path().join("file"), "").unwrap();
        create(&home.path().join("file/dir")).unwrap_err();
    }
}
