//! Tries to leave a granted directory.

use std::fs;
use std::os::unix::fs::symlink;

use super::*;

#[test]
fn no_path_leaves_the_directory_or_reaches_the_node() {
    Resolver::ALL.iter().copied().for_each(try_to_leave);
}

fn try_to_leave(resolver: Resolver) {
    let home = tempfile::tempdir().unwrap();
    let home = home.path().canonicalize().unwrap();
    fs::create_dir_all(home.join("out/node/data")).unwrap();
    fs::write(home.join("outside"), "kept").unwrap();
    fs::write(home.join("out/node/data/meta"), "kept").unwrap();
    symlink("..", home.join("out/up")).unwrap();
    symlink("../outside", home.join("out/link")).unwrap();
    let out = Directory::new(home.clone(), "out".into(), vec![home.join("out/node/data")]);
    let out = Directory { resolver, ..out };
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

#[test]
fn all_operations_work_with_each_resolver() {
    for &resolver in Resolver::ALL {
        let home = tempfile::tempdir().unwrap();
        let out = Directory { resolver, ..Directory::new(home.path().into(), "out".into(), Vec::new()) };
        out.create("new/a").unwrap();
        assert!(matches!(out.create("new/a"), Err(DirectoryError::Exists)));
        out.append("new/a", b"12").unwrap();
        out.append("new/a", b"34").unwrap();
        out.truncate("new/a", 3).unwrap();
        out.rename("new/a", "done/b").unwrap();
        out.sync(&["done/b".to_owned()]).unwrap();
        assert_eq!(io::read_to_string(out.open("done/b").unwrap()).unwrap(), "123");
        assert!(matches!(out.open("done"), Err(DirectoryError::Kind)));
        assert!(matches!(out.remove("done"), Err(DirectoryError::Exists)));
        assert!(matches!(out.remove("done/B"), Err(DirectoryError::NotFound)));
        for path in ["done/b", "done", "new"] {
            out.remove(path).unwrap();
        }
        assert!(out.entries("").unwrap().is_empty());
    }
}

/// The node may create its own path later, and would then use the plugin's file.
#[test]
fn the_portable_resolver_protects_the_paths_of_the_node_in_any_case() {
    let home = tempfile::tempdir().unwrap();
    let out = Directory::new(home.path().into(), "out".into(), vec![home.path().join("out/node/data")]);
    let out = Directory { resolver: Resolver::Portable, ..out };
    for path in ["NODE", "node/DATA", "Node/Data/meta"] {
        assert!(matches!(out.create(path), Err(DirectoryError::Private)), "{path}");
    }
}
