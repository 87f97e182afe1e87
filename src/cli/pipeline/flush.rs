//! `millstream pipeline flush`.

use std::time::Duration;

use clap::Args;
use millstream_api::route;

use crate::admin::client::{AdminClient, AdminConnection, report_warnings};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// The node gives up before this time.
const TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Args)]
pub(crate) struct PipelineFlushArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline
    pub(crate) name: String,
}

pub(super) fn run(args: &PipelineFlushArgs, output: &mut Output) -> Result<(), Failure> {
    let (client, name) = (AdminClient::with_timeout(&args.connection, TIMEOUT), &args.name);
    let outcome = client.call(&route::Flush::request(name).with_json())?;
    report_warnings(&outcome.warnings);
    let windows = match outcome.flushed.is_empty() {
        true => String::new(),
        false => format!(", and no window is open in {}", outcome.flushed.join(", ")),
    };
    output.result(&outcome, format_args!("flushed {name}: nothing lags{windows}"))
}
