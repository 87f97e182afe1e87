//! The templates for C and Go contain generated bindings of the contract, so that their users need no generator. This
//! test checks that the bindings are up to date. `MILLSTREAM_UPDATE=1 cargo test --test integration templates` writes
//! them again.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use wit_bindgen_core::wit_parser::Resolve;
use wit_bindgen_core::{Files, WorldGenerator};

/// The folders of the templates, and the world of the contract for each.
const ROLES: [(&str, &str); 4] =
    [("transform", "transformer"), ("count", "plugin"), ("source", "plugin"), ("sink", "plugin")];

/// Generates the bindings for the world of each role, and compares them with the files in a language's templates.
/// `place` returns the folder of a file; none for files that the template replaces by its own.
fn check(language: &str, generator: fn() -> Box<dyn WorldGenerator>, place: fn(&str) -> Option<Place>) {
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
        generator().generate(&mut resolve, world, &mut files).expect("there are bindings for all of it");
        let kept: Vec<_> = files.iter().filter_map(|(name, made)| Some((name, made, place(name)?))).collect();
        assert!(kept.len() >= 2, "only {} files", kept.len());
        for (name, made, place) in kept {
            let folder = match place {
                Place::Role(folder) => format!("{role}/{folder}"),
                Place::Any => "any".to_owned(),
            };
            check_file(&root.join("sdk/templates").join(language).join(folder).join(name), made);
        }
    }
}

/// The folder of a generated file.
enum Place {
    /// This folder of each role's template.
    Role(&'static str),
    /// A folder that all roles share.
    Any,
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

#[test]
fn the_bindings_for_c_are_up_to_date() {
    // The generator's object file would name the world. It is not needed, because `plugin build` adds that.
    check(
        "c",
        || wit_bindgen_c::Opts { no_object_file: true, ..Default::default() }.build(),
        |_| Some(Place::Role("bindings")),
    );
}

#[test]
fn the_bindings_for_go_are_up_to_date() {
    // The code is not formatted, because that would need Go.
    check(
        "go",
        || wit_bindgen_go::Opts { format: wit_bindgen_go::Format::False, ..Default::default() }.build(),
        |name| match name {
            "go.mod" => None,
            name if name.starts_with("pkg/") => Some(Place::Any),
            _ => Some(Place::Role("")),
        },
    );
}
