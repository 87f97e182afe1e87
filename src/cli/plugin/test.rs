//! `millstream plugin test`: runs test cases from files against a component, in this process and without a node.
//!
//! A case has input records and the expected output. Fields that it leaves out are not checked: if an expected output
//! has no `key`, any key is correct.

mod checks;
mod records;
mod runs;
pub(super) mod sample;
mod transforms;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millstream_runtime::engine::PluginForm;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::runs::RunCase;
use self::transforms::TransformCase;
use super::project::Project;
use super::{builtin, compile};
use crate::cli::cases::parse_cases;
use crate::input::oci::as_reference;
use crate::input::text::read_text;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes, safe};

/// Directory of the case files, if the arguments name none.
pub(super) const CASES_DIR: &str = "cases";

#[derive(Debug, Args)]
pub(crate) struct PluginTestArgs {
    /// A WebAssembly component, builtin:NAME or oci://HOST/NAME:TAG [default: the component of the project in this directory], and files of
    /// test cases in YAML or JSON [default: those in the directory `cases`]
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// The result of a case.
#[derive(Default)]
struct CaseResult {
    /// One line for each output.
    outputs: Vec<String>,
    problems: Vec<String>,
    records: usize,
    /// The time, if all of it was spent in the plugin, and the memory in bytes.
    cost: Option<(Option<Duration>, u64)>,
    log: Vec<String>,
}

/// The result of a case, as it is printed.
#[derive(Debug, Serialize)]
struct Report {
    file: PathBuf,
    case: String,
    passed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    outputs: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
    records: usize,
    nanoseconds_per_record: Option<u128>,
    memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    log: Vec<String>,
}

pub(super) fn run(args: &PluginTestArgs, output: &mut Output) -> Result<(), Failure> {
    run_cases(&args.files, false, output)
}

/// Runs the cases. `shows_outputs` adds the outputs and the log of each one, even if it passes.
pub(super) fn run_cases(named: &[PathBuf], shows_outputs: bool, output: &mut Output) -> Result<(), Failure> {
    let (component, cases) = component_and_cases(named)?;
    let is_from_project = cases.len() == named.len();
    let files = case_files(cases)?;
    let read = builtin::read(&component).map_err(|failure| match failure {
        Failure::Input { path, source } if is_from_project && source.kind() == ErrorKind::NotFound => {
            Failure::Plugin {
                path,
                reason: "the file does not exist yet: run `millstream plugin build`".to_owned(),
            }
        }
        failure => failure,
    })?;
    let plugin = Arc::new(compile::load(&component, &read.bytes)?);
    let runtime = timers()?;
    let mut reports = Vec::new();
    for file in files {
        let dir = file.parent().unwrap_or(Path::new(""));
        let mut add = |name: String, ran| {
            let report = Report::new(&file, name, ran, shows_outputs);
            if !output.json() {
                show(&report, output)?;
            }
            reports.push(report);
            Ok(())
        };
        if plugin.form() == PluginForm::Run {
            for case in read_cases::<RunCase>(&file, "name and output, and a sink's input")? {
                add(case.name.clone(), runtime.block_on(runs::run(&plugin, &case, dir)))?;
            }
        } else {
            for case in read_cases::<TransformCase>(&file, "name, input and output")? {
                add(case.name.clone(), runtime.block_on(transforms::run(&plugin, &case, dir)))?;
            }
        }
    }
    if output.json() {
        output.document(&reports)?;
    }
    let failed = reports.iter().filter(|report| !report.passed).count();
    match (failed, reports.len()) {
        (_, 0) => Err(Failure::Usage("the files have no test cases".to_owned())),
        (0, count) if output.json() || count == 0 => Ok(()),
        (0, count) => output.line(format_args!("{count} passed")),
        (failed, count) => Err(Failure::Incomplete(format!("{failed} of {count} cases failed"))),
    }
}

fn timers() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.map_err(|error| Failure::Node(format!("can't start timers: {error}")))
}

/// Splits the arguments. The first file is the component, unless it is a case file. Then the component is that of the
/// project in this directory.
fn component_and_cases(files: &[PathBuf]) -> Result<(PathBuf, &[PathBuf]), Failure> {
    match files {
        [component, cases @ ..] if as_reference(component).is_some() || !is_case_file(component) => {
            Ok((component.clone(), cases))
        }
        cases => Ok((Project::here()?.component, cases)),
    }
}

fn is_case_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|e| extension == *e))
}

/// Returns the given files, or else all case files in [`CASES_DIR`].
fn case_files(named: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    if !named.is_empty() {
        return Ok(named.to_vec());
    }
    let dir = Path::new(CASES_DIR);
    if !dir.exists() {
        return Err(Failure::Usage(format!(
            "there is no directory {CASES_DIR:?} here: name the files of the cases"
        )));
    }
    case_files_in(dir)
}

fn case_files_in(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unreadable = |source| Failure::Input { path: dir.to_owned(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if is_case_file(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Reads the cases of a file, which has one case or a list. `fields` names the required fields, for the error message.
fn read_cases<Case: DeserializeOwned>(file: &Path, fields: &str) -> Result<Vec<Case>, Failure> {
    let text = read_text(file).map_err(|source| Failure::Input { path: file.to_owned(), source })?;
    parse_cases(&text).map_err(|error| Failure::Plugin {
        path: file.to_owned(),
        reason: format!("it holds no cases, which have {fields}: {error}"),
    })
}

impl Report {
    fn new(file: &Path, case: String, ran: CaseResult, shows_outputs: bool) -> Self {
        let CaseResult { outputs, problems, records, cost, log } = ran;
        let time = cost.and_then(|(time, _)| time);
        Self {
            file: file.to_owned(),
            case,
            passed: problems.is_empty(),
            outputs: shows_outputs.then_some(outputs),
            problems,
            records,
            nanoseconds_per_record: time.map(|time| time.as_nanos() / records.max(1) as u128),
            memory_bytes: cost.map(|(_, bytes)| bytes),
            log,
        }
    }
}

fn show(report: &Report, output: &mut Output) -> Result<(), Failure> {
    let Report { file, case, passed, problems, log, .. } = report;
    let cost = match (report.nanoseconds_per_record, report.memory_bytes) {
        (Some(nanoseconds), Some(bytes)) => {
            format!("  ({nanoseconds} ns a record, {} of memory)", human_bytes(bytes))
        }
        (None, Some(bytes)) => format!("  ({} of memory)", human_bytes(bytes)),
        _ => String::new(),
    };
    let word = if *passed { "ok    " } else { "FAILED" };
    output.line(format_args!("{word}  {}: {case}{cost}", file.display()))?;
    output.lines(report.outputs.iter().flatten().map(|line| format!("        {line}")))?;
    if !*passed || report.outputs.is_some() {
        for line in problems.iter().flat_map(|problem| problem.lines()) {
            output.line(format_args!("        {}", safe(line)))?;
        }
        log.iter().try_for_each(|line| output.line(format_args!("        log: {line}")))?;
    }
    Ok(())
}
