//! Bundles and compresses the files of `app`, and writes the table that embeds them.

mod bundle;

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use flate2::Compression;
use flate2::write::GzEncoder;

use self::bundle::{Files, Result, bundle};

const APP: &str = "app";

fn main() -> Result<()> {
    writeln!(io::stdout(), "cargo::rerun-if-changed={APP}")?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut files = Files::new();
    read(Path::new(APP), "", &mut files)?;
    let mut table = String::from("&[\n");
    for (number, (path, content)) in bundle(files)?.iter().enumerate() {
        let media_type = media_type(path).ok_or("a file has no media type")?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(content.as_bytes())?;
        fs::write(out.join(format!("{number}.gz")), encoder.finish()?)?;
        let mut hasher = DefaultHasher::new();
        hasher.write(content.as_bytes());
        let etag = format!("W/\"{:016x}\"", hasher.finish());
        let gzip = format!("include_bytes!(\"{number}.gz\")");
        writeln!(
            table,
            "File {{ path: {path:?}, media_type: {media_type:?}, etag: {etag:?}, gzip: {gzip} }},"
        )?;
    }
    Ok(fs::write(out.join("files.rs"), table + "]\n")?)
}

/// Adds the path and the text of each file that browsers need. Others, such as declarations of types and the
/// backups of editors, are left out.
fn read(dir: &Path, prefix: &str, files: &mut Files) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}/{name}");
        if name.starts_with('.') {
            continue;
        } else if entry.file_type()?.is_dir() {
            read(&entry.path(), &path, files)?;
        } else if media_type(&name).is_some() {
            files.insert(path, fs::read_to_string(entry.path())?);
        }
    }
    Ok(())
}

fn media_type(name: &str) -> Option<&'static str> {
    match name.rsplit_once('.')?.1 {
        "html" => Some("text/html; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        "txt" => Some("text/plain; charset=utf-8"),
        _ => None,
    }
}
