//! Tries to leave a granted directory.

use std::fs;
use std::os::unix::fs::symlink;

use super::*;

#[test]
fn no_path_leaves_the_directory_or_reaches_the_node() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path().canonicalize().unwrap();
    fs::create_dir_all(home.join("out/node/data")).unwrap();
    fs::write(home.join("outside"), "kept").unwrap();
    fs::write(home.join("out/node/data/meta"), "kept").unwrap();
    symlink("..", home.join("out/up")).unwrap();
    symlink("../outside", home.join("out/link")).unwrap();
    let out = Directory::new(home.clone(), "out".into(), vec![home.join("out/node/data")]);
    out.create("mine").unwrap();
    let absolute = home.join("outside");
    for path in ["../outside", "up/outside", absolute.to_str().unwrap(), "a\0b", "", "node/data/meta"] {
        assert!(out.open(path).is_err() && out.append(path, b"x").is_err(), "{path:?}");
        assert!(out.truncate(path, 0).is_err() && out.remove(path).is_err(), "{path:?}");
        assert!(out.rename(path, "taken").is_err() && out.rename("mine", path).is_err(), "{path:?}");
    }
    for path in ["../new", "up/new", "link", "node/data/new"] {
        assert!(out.create(path).is_err(), "{path:?}");
    }
    assert!(matches!(out.append("link", b"x"), Err(DirectoryError::Link)));
    assert!(matches!(out.rename("node", "moved"), Err(DirectoryError::Private)));
    assert!(out.entries("node").unwrap().is_empty());
    for kept in ["outside", "out/node/data/meta"] {
        assert_eq!(fs::read_to_string(home.join(kept)).unwrap(), "kept");
    }
    assert!(!home.join("new").exists());
}
