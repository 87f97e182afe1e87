//! `millstream pipeline new`: writes a pipeline to start from, with a test case beside it.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

const PIPELINE: &str = include_str!("new/pipeline.yaml");
const CASES: &str = include_str!("new/pipeline.test.yaml");
/// The longest name of a pipeline.
const NAME_BYTES_MAX: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct PipelineNewArgs {
    /// The pipeline's name, like orders, or the path of its file, like jobs/orders.yaml
    #[arg(default_value = "pipeline")]
    pub(crate) name: PathBuf,
}

pub(super) fn run(args: &PipelineNewArgs, output: &mut Output) -> Result<(), Failure> {
    let given = args.name.file_name().unwrap_or_default().to_string_lossy();
    let (name, extension) = match given.rsplit_once('.') {
        Some((name, extension @ ("yaml" | "yml"))) => (name, extension),
        _ => (&*given, "yaml"),
    };
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !begins_well || name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) || name.ends_with(".test")
    {
        return Err(Failure::Usage(format!(
            "{name:?} can't be the name of a pipeline: begin with a letter or a digit, use up to {NAME_BYTES_MAX} of \
             these and \".\", \"_\" and \"-\", and don't end with \".test\""
        )));
    }
    let (file_name, cases_name) = (format!("{name}.{extension}"), format!("{name}.test.yaml"));
    let (file, cases) = (args.name.with_file_name(&file_name), args.name.with_file_name(&cases_name));
    if let Some(taken) = [&file, &cases].into_iter().find(|path| path.exists()) {
        return Err(Failure::Usage(format!("{} exists: use another name, or delete it", taken.display())));
    }
    // YAML reads this name as nothing unless it is in quotes.
    let in_yaml = if name.eq_ignore_ascii_case("null") { format!("{name:?}") } else { name.to_owned() };
    for (path, template) in [(&file, PIPELINE), (&cases, CASES)] {
        let text = template.replace("FILE_NAME", &file_name).replace("CASES_NAME", &cases_name);
        create(path, &text.replace("PIPELINE_NAME", &in_yaml))?;
    }
    if output.json() {
        let files = [file.to_string_lossy(), cases.to_string_lossy()];
        return output.document(&json!({"pipeline": name, "files": files}));
    }
    let file = file.display();
    output.line(format_args!("wrote {file} and {}. Next:", cases.display()))?;
    output.line(format_args!(
        r#"  echo '{{"customer": "ada", "amount": 250}}' | millstream run {file} --until-end"#
    ))?;
    output.line(format_args!("  millstream test {file}"))
}

fn create(path: &Path, text: &str) -> Result<(), Failure> {
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = parent.and_then(|()| File::create_new(path)?.write_all(text.as_bytes()));
    written.map_err(Failure::writing(path))
}
