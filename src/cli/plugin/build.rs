//! `millstream plugin build`: runs the build commands of a project, makes a component of the result, and checks it as a
//! node would.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use millstream_pipelines::{config_schema, data_files};
use millstream_runtime::limits::COMPONENT_BYTES_MAX;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::inspect::Findings;
use super::project::Project;
use crate::input::text::read_text;
use crate::terminal::failure::Failure;
use crate::terminal::output::{self, Output};

#[derive(Debug, Args)]
pub(crate) struct PluginBuildArgs {
    /// The directory of the project [default: this one]
    pub(crate) dir: Option<PathBuf>,
    /// Optimise fully, for production. The build takes longer
    #[arg(long)]
    pub(crate) release: bool,
}

pub(super) fn run(args: &PluginBuildArgs, output: &mut Output) -> Result<(), Failure> {
    let mut project = args.dir.as_deref().map_or_else(Project::here, Project::read)?;
    if args.release {
        project.choose_release();
    }
    output.flush()?;
    let component = component_of(&project)?;
    let findings = Findings::of(&project.component, &component)?;
    write(&project.component, &component)?;
    findings.show(&format!("built {}", project.name), output)?;
    if project.release.is_some() {
        output::remark("this is a development build; for full speed: millstream plugin build --release");
    }
    if project.build.iter().flatten().any(|word| word.ends_with("componentize-qjs")) {
        output::remark(
            "warning: this project does not use the SDK, so Math.random() repeats in each instance, and an output \
             like {index, value} writes the record unchanged: move its code to a project of `millstream plugin new --lang ts`",
        );
    }
    Ok(())
}

/// Builds the project, and returns its component without writing that.
pub(super) fn component_of(project: &Project) -> Result<Vec<u8>, Failure> {
    for command in &project.build {
        run_command(project, command)?;
    }
    let mut component = component(project)?;
    for path in &project.data {
        data_files::add(&mut component, project.dir(), path)
            .map_err(|error| Failure::plugin(&project.component, error))?;
    }
    add_schema(project, &mut component)?;
    Ok(component)
}

/// Runs one of the project's commands in its directory, without a shell. The command's output goes to stderr, because
/// stdout is for the result.
fn run_command(project: &Project, command: &[String]) -> Result<(), Failure> {
    let [program, arguments @ ..] = command else {
        unreachable!("a project's command has a program");
    };
    output::remark(format_args!("> {}", command.join(" ")));
    let status = Command::new(program_path(project.dir(), program)?)
        .args(arguments)
        .current_dir(project.dir())
        .envs(&project.env)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .status();
    Err(Failure::Incomplete(match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("`{}` failed ({status}): see above", command.join(" ")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            format!("`{program}` is not installed: {}", project.remedy(program))
        }
        Err(error) => format!("can't run `{program}`: {error}"),
    }))
}

/// Returns the path of a program. A path with a slash is relative to the project's directory; the system looks up other
/// names.
fn program_path(dir: &Path, program: &str) -> Result<PathBuf, Failure> {
    if !program.contains('/') {
        return Ok(PathBuf::from(program));
    }
    let path = dir.join(program);
    std::path::absolute(&path).map_err(|source| Failure::Input { path, source })
}

/// Makes a component of the file that the commands have created. Compilers of C and Go create a module for WASI preview
/// 1. Its world is named in the module itself, or in plugin.toml. A file without a world is used as it is.
fn component(project: &Project) -> Result<Vec<u8>, Failure> {
    let path = project.module.clone();
    let mut module = fs::read(&path).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => Failure::plugin(
            &path,
            "the build did not create this file: does `module` in plugin.toml name what `build` creates?",
        ),
        _ => Failure::Input { path: path.clone(), source },
    })?;
    if module.len() > COMPONENT_BYTES_MAX {
        return Ok(module);
    }
    let unfit = |error| Failure::plugin(&path, format!("it can't be made a component: {error:#}"));
    if let Some((contract, world)) = project.world() {
        let mut resolve = Resolve::default();
        let (package, _) = resolve.push_dir(&contract).map_err(unfit)?;
        let world = resolve.select_world(&[package], Some(world)).map_err(unfit)?;
        embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).map_err(unfit)?;
    }
    if !has_component_metadata(&module) {
        return Ok(module);
    }
    let adapter = (WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER);
    let mut encoder = ComponentEncoder::default();
    encoder.validate(true).module(&module).map_err(unfit)?.adapter(adapter.0, adapter.1).map_err(unfit)?;
    let mut component = encoder.encode().map_err(unfit)?;
    data_files::copy(&module, &mut component);
    Ok(component)
}

/// Returns true if the module says which component it becomes: then bindings of the contract were compiled in. Returns
/// false for damaged modules, which the engine describes better.
fn has_component_metadata(module: &[u8]) -> bool {
    wit_component::metadata::decode(module).is_ok_and(|(without_metadata, _)| without_metadata.is_some())
}

/// Puts the project's `config.schema.json` into the plugin, if there is such a file.
fn add_schema(project: &Project, component: &mut Vec<u8>) -> Result<(), Failure> {
    let path = project.dir().join("config.schema.json");
    match read_text(&path) {
        Ok(schema) => config_schema::add(component, &schema)
            .map_err(|error| Failure::plugin(&path, format!("it is not a JSON object: {error}"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(Failure::Input { path, source }),
    }
}

/// Writes the file atomically, because a node may be watching the directory for new plugins.
pub(super) fn write(path: &Path, component: &[u8]) -> Result<(), Failure> {
    let failed = Failure::writing(path);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(dir).map_err(failed)?;
    // The user's umask decides who may read the file: a node may run as another user.
    let file = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o666)).tempfile_in(dir);
    let mut file = file.map_err(failed)?;
    file.write_all(component).map_err(failed)?;
    file.persist(path).map(drop).map_err(|error| failed(error.error))
}
