//! `millstream state export`.

use clap::Args;

use millstream_api::state::StoreParameters;

use super::StoreName;
use super::pages::Pages;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark};

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The store. Entries that change meanwhile are printed as they were before or after
    #[arg(value_name = "PIPELINE/STAGE/STORE")]
    store: StoreName,
}

pub(super) fn run(args: &ExportArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let mut pages = Pages::new(&client, &args.store, StoreParameters::default());
    let mut is_empty = true;
    while let Some(entries) = pages.read(usize::MAX)? {
        is_empty &= entries.is_empty();
        entries.iter().try_for_each(|entry| output.document(&serde_json::json!(entry)))?;
    }
    output.flush()?;
    pages.check_missing()?;
    if is_empty {
        remark(format_args!("{} has no entries: is this what the plugin calls the store?", args.store));
    }
    Ok(())
}
