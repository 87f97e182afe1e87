//! `millstream state get`.

use clap::Args;
use millstream_api::state::{StorePage, StoreParameters};
use millstream_runtime::printable::printable;

use super::pages::describe;
use super::{StoreName, text_or_base64};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark};

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The store
    #[arg(value_name = "PIPELINE/STAGE/STORE")]
    store: StoreName,

    /// The key
    key: String,

    /// The key is given in base64, because it is not text
    #[arg(long)]
    base64: bool,
}

pub(super) fn run(args: &GetArgs, output: &mut Output) -> Result<(), Failure> {
    let GetArgs { connection, store, key, base64 } = args;
    let (text, key_base64) = text_or_base64(Some(key.clone()), *base64);
    let request = store.request(&StoreParameters { key: text, key_base64, ..StoreParameters::default() });
    let StorePage { entries, missing, .. } = AdminClient::new(connection).call(&request)?;
    if entries.is_empty() {
        let action = format!("read {key:?} of {store}");
        let reason = format!("there is no such key: `millstream state scan {store}` shows those that exist");
        return Err(Failure::Client { action, reason });
    }
    for entry in &entries {
        let value = whole(&entry.value.to_string());
        let line = if entries.len() == 1 { value } else { format!("partition {}: {value}", entry.partition) };
        output.result(&serde_json::json!(entry), line)?;
    }
    if !missing.is_empty() {
        output.flush()?;
        remark(format_args!("not all partitions could be read: {}", describe(&missing)));
    }
    Ok(())
}

/// Replaces control characters, except line breaks.
fn whole(text: &str) -> String {
    text.split('\n').map(|line| printable(line, usize::MAX)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_keeps_its_lines_and_cannot_control_the_terminal() {
        assert_eq!(whole("{\n\t\"a\": \"\x1b[2J\"\n}"), "{\n\t\"a\": \"\u{fffd}[2J\"\n}");
    }
}
