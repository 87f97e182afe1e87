//! Finds the pipeline files in a directory, and puts several files into the order in which they can be applied.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, file_values};

use crate::input::oci::Puller;
use crate::input::pipeline_file::{PipelineFile, warn_of_unused};
use crate::input::text::read_text;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;

/// Loads files, and the files of directories, in the order in which to apply them. Fails with the problems of all.
pub(crate) fn load_all(paths: &[PathBuf], variables: &VariableArgs) -> Result<Vec<PipelineFile>, Failure> {
    let mut found = Vec::new();
    for path in paths {
        if !path.is_dir() {
            // A pattern like `*.yaml` also matches the test cases of its pipelines.
            found.extend((paths.len() == 1 || !is_for_tests(path)).then(|| path.clone()));
            continue;
        }
        let mut listed = list(path).map_err(Failure::reading(path))?;
        listed.retain(|path| !has_cases(path));
        found.extend(listed);
    }
    let mut seen = BTreeSet::new();
    found.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
    if found.is_empty() {
        let names: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
        let reason = format!("there is none in {}: their names end with .yaml or .yml", names.join(", "));
        return Err(Failure::client("find a pipeline file", reason));
    }
    let (mut files, mut failures) = (Vec::new(), Vec::new());
    let puller = Puller::default();
    for path in &found {
        match PipelineFile::load_one_of_many(path, variables) {
            Ok(file) => files.push(file.with_puller(&puller)),
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    failures.extend(files.iter().filter_map(|file| duplicate_of(file, &files)));
    if !failures.is_empty() {
        return Err(Failure::Problems(failures));
    }
    warn_of_unused(&mut files, variables);
    Ok(in_order(files))
}

/// Returns the YAML files of a directory, sorted by name. It leaves out hidden files, backups and test cases.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let Some(stem) = name.strip_suffix(".yaml").or_else(|| name.strip_suffix(".yml")) else { continue };
        let is_backup = [".bak", ".orig", ".old", "~"].iter().any(|end| stem.ends_with(end));
        // A link that leads nowhere is listed, and reported when it is read.
        let is_file = path.metadata().ok().is_none_or(|metadata| metadata.is_file());
        if is_file && !is_backup && !name.starts_with(['.', '#', '~']) && !is_for_tests(&path) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn is_for_tests(path: &Path) -> bool {
    let stem = path.file_stem().map(Path::new);
    stem.and_then(Path::extension).is_some_and(|kind| kind.eq_ignore_ascii_case("test"))
}

/// True for the test cases of a plugin, which can have any name. They are a list.
pub(crate) fn has_cases(path: &Path) -> bool {
    read_text(path).is_ok_and(|text| file_values(&text)[0].is_object())
}

/// Returns an error if another of the files defines the same pipeline.
pub(crate) fn duplicate_of(file: &PipelineFile, files: &[PipelineFile]) -> Option<String> {
    let other = files.iter().find(|other| other.name != file.name && other.spec.name == file.spec.name)?;
    Some(format!(
        "{}: error: {} defines pipeline {:?}, too; remove one of the files, or give its pipeline another name",
        file.name, other.name, file.spec.name
    ))
}

/// Puts each file behind those that define the topics which it uses, and if possible behind those that write its inputs.
/// Otherwise the order stays.
pub(crate) fn in_order<F: std::borrow::Borrow<PipelineFile>>(mut files: Vec<F>) -> Vec<F> {
    let mut ordered = Vec::new();
    while !files.is_empty() {
        let specs = || files.iter().map(|file| &file.borrow().spec);
        let waits = |spec: &PipelineSpec| {
            topics_of(spec).any(|topic| !defines(spec, topic) && specs().any(|other| defines(other, topic)))
        };
        let ready = specs().position(|spec| !waits(spec) && !specs().any(|other| other.feeds(spec)));
        let next = ready.or_else(|| specs().position(|spec| !waits(spec))).unwrap_or(0);
        ordered.push(files.remove(next));
    }
    ordered
}

fn defines(spec: &PipelineSpec, topic: &str) -> bool {
    spec.topics.iter().any(|defined| defined.name == topic)
        || spec.implied_topics().iter().any(|(implied, _)| *implied == topic)
        || spec.stages.iter().any(|stage| stage.position == Position::View && stage.name == topic)
}

fn topics_of(spec: &PipelineSpec) -> impl Iterator<Item = &str> {
    spec.stages.iter().flat_map(|stage| {
        let letters =
            if let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error { Some(topic) } else { None };
        let topics = stage.from.iter().chain(&stage.to).map(|(topic, _)| topic);
        topics.chain(stage.tables.iter().map(|table| &table.topic)).chain(letters).map(String::as_str)
    })
}

/// The inode, the size and the time of the last change of a file; none if it is missing.
pub(crate) type Stamp = Option<(u64, u64, i64, i64)>;

pub(crate) fn stamp(path: &Path) -> Stamp {
    let metadata = path.metadata().ok()?;
    Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
}
