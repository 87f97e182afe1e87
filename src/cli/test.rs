//! `millstream test`: runs the cases beside pipeline files, in this process and without a node.
//!
//! ```text
//! files ──> case ──> prepare ──> play          update ──> outline
//! finds     parses   loads the   runs a        records    finds the places of
//! them      them     pipeline    case          outputs    values in a file
//! ```

mod case;
mod files;
mod outline;
mod play;
mod prepare;
mod schemas;
mod update;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use self::files::CaseFile;
use self::play::{Outcome, play};
use self::prepare::Preparer;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, safe};

/// `millstream test`.
#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// Pipeline files, files of cases, or directories to search. The cases of NAME.yaml are in NAME.test.yaml
    #[arg(value_name = "FILE|DIR", default_value = ".")]
    paths: Vec<PathBuf>,

    /// Run only the cases with this text in their name
    #[arg(long, short, visible_alias = "filter", value_name = "TEXT")]
    name: Option<String>,

    /// Write the actual outputs into the cases that expect others, or none yet
    #[arg(long, short)]
    update: bool,

    #[command(flatten)]
    variables: VariableArgs,
}

/// The result of a case, as it is printed.
#[derive(Debug, Serialize)]
struct Report {
    file: PathBuf,
    case: String,
    passed: bool,
    updated: bool,
    problems: Vec<String>,
    /// Records that were left out, and hints at the cause of a problem.
    notes: Vec<String>,
}

pub(super) fn run(args: &TestArgs, output: &mut Output) -> Result<(), Failure> {
    let files = files::find(&args.paths)?.into_iter().map(CaseFile::read).collect::<Result<Vec<_>, _>>()?;
    let (mut preparer, mut reports) = (Preparer::new(&args.variables), Vec::new());
    let mut printed = Ok(());
    for mut file in files {
        for at in 0..file.cases.len() {
            let case = file.cases[at].name().to_owned();
            if args.name.as_ref().is_some_and(|name| !case.contains(name)) {
                continue;
            }
            let (Outcome { problems, notes, .. }, updated) = match args.update {
                true => update::run(&mut file, at, &mut preparer),
                false => (play(&file, at, &mut preparer), false),
            };
            let report = Report {
                file: file.path.clone(),
                case,
                passed: problems.is_empty(),
                updated,
                problems,
                notes,
            };
            if !output.json() {
                printed = printed.and_then(|()| show(&report, output));
            }
            reports.push(report);
        }
    }
    preparer.finish();
    let count = reports.len();
    let (failed, updated) = (
        reports.iter().filter(|report| !report.passed).count(),
        reports.iter().filter(|report| report.updated).count(),
    );
    if let (0, Some(name)) = (count, &args.name) {
        return Err(Failure::Usage(format!("no case has {name:?} in its name")));
    }
    printed = printed.and_then(|()| match (output.json(), failed, updated) {
        (true, ..) => output.document(&reports),
        (false, 0, 0) => output.line(format_args!("{count} passed")),
        (false, 0, _) => output.line(format_args!("{} passed, {updated} updated", count - updated)),
        (false, ..) => Ok(()),
    });
    // A reader that has gone, such as `head`, must not turn a failure into a success.
    match failed {
        0 => printed,
        _ => Err(Failure::Incomplete(format!("{failed} of {count} cases failed"))),
    }
}

fn show(report: &Report, output: &mut Output) -> Result<(), Failure> {
    let Report { file, case, passed, updated, problems, notes } = report;
    let word = match (passed, updated) {
        (true, true) => "updated",
        (true, false) => "ok",
        (false, _) => "FAILED",
    };
    output.line(safe(format_args!("{word:7} {}: {case}", file.display())))?;
    let notes: Vec<String> = notes.iter().map(|note| format!("note: {note}")).collect();
    for line in problems.iter().chain(&notes).flat_map(|text| text.lines()) {
        output.line(format_args!("        {}", safe(line)))?;
    }
    output.flush()
}
