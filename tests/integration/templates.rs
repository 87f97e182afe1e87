//! The templates for C contain generated bindings of the contract, so that their users need no generator. This
//! test checks that the bindings are up to date. `MILLSTREAM_UPDATE=1 cargo test --test integration templates` writes
//! them again.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use wit_bindgen_core::Files;
use wit_bindgen_core::wit_parser::Resolve;

/// The folders of the templates, and the world of the contract for each.
const ROLES: [(&str, &str); 4] =
    [("transform", "transformer"), ("count", "plugin"), ("source", "plugin"), ("sink", "plugin")];

#[test]
fn the_bindings_for_c_are_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (role, world) in ROLES {
        let project = TempDir::new().expect("a temporary directory");
        copy(&root.join("sdk/wit/0.2"), project.path());
        // The bindings name all packages that are there, whether the world needs them or not.
        if role == "count" {
            copy(&root.join("sdk/wit/0.3"), &project.path().join("deps/state"));
        }
        let worlds = root.join("sdk/templates/worlds").join(role).join("wit");
        if worlds.exists() {
            copy(&worlds, project.path());
        }
        let mut resolve = Resolve::default();
        let (package, _) = resolve.push_dir(project.path()).expect("the contract is well-formed");
        let world = resolve.select_world(&[package], Some(world)).expect("the contract has this world");
        let mut files = Files::default();
        // The generator's object file would name the world. It is not needed, because `plugin build` adds that.
        let mut generator = wit_bindgen_c::Opts { no_object_file: true, ..Default::default() }.build();
        generator.generate(&mut resolve, world, &mut files).expect("there are bindings for all of it");
        assert!(files.iter().count() >= 2);
        for (name, made) in files.iter() {
            check_file(&root.join("sdk/templates/c").join(role).join("bindings").join(name), made);
        }
    }
}

fn check_file(path: &Path, made: &[u8]) {
    if std::env::var_os("MILLSTREAM_UPDATE").is_some() {
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("it can be made");
        fs::write(path, made).expect("it can be written");
    }
    let kept = fs::read(path).unwrap_or_default();
    assert!(kept == made, "{} is not what the contract says: see the top of this file", path.display());
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("it can be made");
    for entry in fs::read_dir(from).expect("it is there") {
        let entry = entry.expect("it can be read");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("it can be copied");
        }
    }
}
