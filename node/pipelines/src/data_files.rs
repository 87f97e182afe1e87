//! Adds data files to a plugin.

use std::path::{Component, Path};
use std::{fs, io};

use millstream_runtime::engine::DATA_FILE_SECTION;
use millstream_runtime::limits::PLUGIN_BYTES_MAX;
use wasm_encoder::{CustomSection, Section as _};
use wasmparser::{Parser, Payload};

/// Gives a component the data files of the module from which it was made. The host does not look for them in modules.
pub fn copy(module: &[u8], component: &mut Vec<u8>) {
    for payload in Parser::new(0).parse_all(module).map_while(Result::ok) {
        if let Payload::CustomSection(section) = payload
            && section.name().starts_with(DATA_FILE_SECTION)
        {
            CustomSection { name: section.name().into(), data: section.data().into() }.append_to(component);
        }
    }
}

/// Adds the file `path` of the directory `dir`, or all files below `path` that are not hidden.
pub fn add(plugin: &mut Vec<u8>, dir: &Path, path: &Path) -> io::Result<()> {
    let failed =
        |reason: &dyn std::fmt::Display| io::Error::other(format!("data file {}: {reason}", path.display()));
    let names = path.components().filter(|part| *part != Component::CurDir).map(|part| match part {
        Component::Normal(name) => name.to_str(),
        _ => None,
    });
    let names = names.collect::<Option<Vec<_>>>().filter(|names| !names.is_empty());
    let names = names.ok_or_else(|| {
        failed(&"it needs a path in UTF-8 inside the project: move it there, or link to it")
    })?;
    let file = dir.join(path);
    let metadata = fs::metadata(&file).map_err(|error| failed(&error))?;
    if metadata.is_dir() {
        let entries = fs::read_dir(&file).map_err(|error| failed(&error))?;
        let mut entries = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        entries.retain(|name| !name.as_encoded_bytes().starts_with(b"."));
        // The same files give the same version.
        entries.sort();
        return entries.iter().try_for_each(|name| add(plugin, dir, &path.join(name)));
    }
    if !metadata.is_file() {
        return Err(failed(&"it is not a regular file"));
    }
    if metadata.len() > PLUGIN_BYTES_MAX.saturating_sub(plugin.len()) as u64 {
        return Err(failed(&format_args!(
            "a plugin may have {} MiB with its data files",
            PLUGIN_BYTES_MAX >> 20
        )));
    }
    let data = fs::read(&file).map_err(|error| failed(&error))?;
    CustomSection { name: format!("{DATA_FILE_SECTION}{}", names.join("/")).into(), data: data.into() }
        .append_to(plugin);
    Ok(())
}
