//! `millstream state scan`.

use clap::Args;
use millstream_api::state::{StoreEntry, StoreParameters};
use millstream_runtime::printable::printable;
use serde::de::IgnoredAny;

use super::pages::Pages;
use super::{StoreName, text_or_base64};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark};
use millstream_api::timestamp;

/// Longest part of a key or a value in the text output. `--json` has all of it.
const SHOWN_BYTES_MAX: usize = 400;
/// The same for a value that is a JSON object or array, which is of little use without its end.
const SHOWN_JSON_BYTES_MAX: usize = 128 * 1024;

#[derive(Debug, Args)]
pub(crate) struct ScanArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The store
    #[arg(value_name = "PIPELINE/STAGE/STORE")]
    store: StoreName,

    /// Show only keys that begin with this prefix
    #[arg(long, value_name = "P")]
    prefix: Option<String>,

    /// The prefix is given in base64, because it is not text
    #[arg(long, requires = "prefix")]
    base64: bool,

    /// Largest number of entries to show
    #[arg(long, short = 'n', value_name = "N", default_value = "100",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

pub(super) fn run(args: &ScanArgs, output: &mut Output) -> Result<(), Failure> {
    let ScanArgs { connection, store, prefix, base64, limit } = args;
    let (prefix, prefix_base64) = text_or_base64(prefix.clone(), *base64);
    let client = AdminClient::new(connection);
    let mut pages =
        Pages::new(&client, store, StoreParameters { prefix, prefix_base64, ..StoreParameters::default() });
    let (mut entries, limit) = (Vec::new(), *limit as usize);
    while entries.len() < limit
        && let Some(more) = pages.read(limit - entries.len())?
    {
        entries.extend(more);
    }
    if output.json() {
        entries.iter().try_for_each(|entry| output.document(&serde_json::json!(entry)))?;
    } else if !entries.is_empty() {
        output.line(table(&entries))?;
    }
    output.flush()?;
    pages.check_missing()?;
    if entries.is_empty() {
        remark(format_args!("{store} has no such entries: is this what the plugin calls the store?"));
    } else if pages.has_more {
        remark("there may be more: --limit shows up to 10000 entries, and `millstream state export` all");
    }
    Ok(())
}

fn table(entries: &[StoreEntry]) -> Table {
    let mut table = Table::new(["PARTITION", "KEY", "EXPIRES", "VALUE"]);
    let expires = |entry: &StoreEntry| entry.expires_ms.map(timestamp::format);
    for entry in entries {
        let [key, value] = [entry.key.to_string(), entry.value.to_string()].map(|text| short(&text));
        table.row([&entry.partition, &key, &expires(entry).unwrap_or_default(), &value]);
    }
    table.hide("EXPIRES", entries.iter().all(|entry| entry.expires_ms.is_none()));
    table
}

/// Formats a text as one line of limited length.
fn short(text: &str) -> String {
    let is_json = text.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
    if is_json && text.len() <= SHOWN_JSON_BYTES_MAX {
        // In JSON, line breaks stand only between values.
        return printable(&text.lines().map(str::trim).collect::<String>(), usize::MAX);
    }
    let shown = printable(text, SHOWN_BYTES_MAX);
    if text.len() > SHOWN_BYTES_MAX { shown + "\u{2026}" } else { shown }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn json_is_shown_whole_on_one_line() {
        let value = json!({"orders": {"newest": vec![json!({"at": 1, "value": "a b\n"}); 100]}});
        let shown = short(&format!("{value:#}"));
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value);
        assert_eq!(shown.lines().count(), 1);
    }

    #[test]
    fn entries_are_a_table() {
        let entries = [
            json!({"partition": 0, "key": "al\x1bice", "value": "{\"n\": 7}"}),
            json!({"partition": 12, "key_base64": "/w==", "value": "x".repeat(500)}),
        ];
        let mut entries = entries.map(|entry| serde_json::from_value::<StoreEntry>(entry).unwrap());
        let lines = table(&entries).lines();
        assert_eq!(
            lines[..2],
            ["PARTITION  KEY          VALUE", "0          al\u{fffd}ice       {\"n\": 7}"]
        );
        let expected = format!("12         base64 /w==  {}\u{2026}", "x".repeat(400));
        assert_eq!(lines[2], expected);
        entries[0].expires_ms = Some(1000);
        assert!(table(&entries).lines()[1].contains("1970-01-01T00:00:01Z"));
    }
}
