//! `millstream pipeline graph`: prints the shape of a pipeline file as text, Mermaid or DOT, without a node.

mod formats;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use millstream_pipelines::graph_of;

use super::offline;
use crate::admin::client::report_warnings;
use crate::input::pipeline_file::PipelineFile;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct PipelineGraphArgs {
    /// A pipeline file
    file: PathBuf,

    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,

    #[command(flatten)]
    variables: VariableArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    /// A tree, for the terminal
    Text,
    /// A flowchart, for Markdown
    Mermaid,
    /// For Graphviz: `| dot -Tsvg`
    Dot,
}

pub(super) fn run(args: &PipelineGraphArgs, output: &mut Output) -> Result<(), Failure> {
    let file = PipelineFile::load(&args.file, &args.variables)?;
    report_warnings(&file.warnings);
    let shape = graph_of(&offline::described(&file, |_| true));
    let lines = match args.format {
        Format::Text => formats::text(&shape),
        Format::Mermaid => formats::mermaid(&shape),
        Format::Dot => formats::dot(&shape),
    };
    output.result(&shape, lines.join("\n"))
}
