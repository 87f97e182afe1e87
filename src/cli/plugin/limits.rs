//! `millstream plugin limits`: shows the limits of a plugin, and changes them while it runs.

use clap::Args;
use millstream_api::plugins::DeployRequest;
use millstream_api::route;
use millstream_base::gather::Gather as _;
use millstream_runtime::limits::PluginLimits;
use millstream_units::{Unit, has_suffix};
use serde_json::Value;

use super::versions::{PluginArgs, find, report};
use crate::admin::client::AdminClient;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

/// `millstream plugin limits`.
#[derive(Debug, Args)]
pub(crate) struct PluginLimitsArgs {
    #[command(flatten)]
    of: PluginArgs,

    /// Change a limit, like memory_bytes_max=128MiB or call_timeout_ms=2s; may be repeated. The plugin continues with
    /// the new limits after the current batch, as a new version. Applying the pipeline's file restores the limits of
    /// the file
    #[arg(long = "set", value_name = "LIMIT=VALUE", value_parser = change)]
    changes: Vec<(String, Value)>,
}

/// Parses `NAME=VALUE`. The value may be a time like `30s`, or a size like `50MiB`.
fn change(text: &str) -> Result<(String, Value), String> {
    let (name, value) = text.split_once('=').ok_or("write LIMIT=VALUE")?;
    let (name, value) = (name.trim(), value.trim());
    let value = if has_suffix(value) {
        // Every limit takes KiB, MiB and GiB as powers of 1024.
        let unit = Unit::of_key(name).filter(|_| !value.ends_with("iB")).unwrap_or(Unit::Bytes);
        unit.parse(value).map_err(|error| error.to_string())?.into()
    } else {
        // The node checks which type of value the limit has.
        serde_json::from_str(value).unwrap_or_else(|_| value.into())
    };
    Ok((name.to_owned(), value))
}

pub(super) fn run(args: &PluginLimitsArgs, output: &mut Output) -> Result<(), Failure> {
    if !args.changes.is_empty() {
        let limits = Some(args.changes.iter().cloned().gather());
        let request = DeployRequest { limits, ..DeployRequest::default() };
        let route = route::Deploy::request(&args.of.name.pipeline, &args.of.name.plugin).with_json();
        let outcome = AdminClient::new(&args.of.connection).send(&route, &request)?;
        return report(&args.of.name, &outcome, "runs", output);
    }
    let listed = find(&args.of)?;
    let defaults = PluginLimits::default().by_name();
    // The node leaves out some limits that have their defaults.
    let mut limits = defaults.clone();
    limits.extend(listed.active().into_iter().flat_map(|active| active.limits.clone()));
    let mut table = Table::new(["LIMIT", "VALUE", "DEFAULT"]);
    for (name, value) in &limits {
        let default = defaults.get(name).map(Value::to_string).unwrap_or_default();
        table.row([&name, &value, &default]);
    }
    output.result(&limits, table)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_limit_is_a_number_a_size_or_a_time() {
        let change = |text: &str| change(text).map(|(_, value)| value);
        assert_eq!(change("a=128MiB"), Ok(json!(134_217_728)));
        assert_eq!(change("a = 2 KiB"), Ok(json!(2048)));
        assert_eq!(change("call_timeout_ms=30s"), Ok(json!(30_000)));
        assert_eq!(change("a=500"), Ok(json!(500)));
        assert_eq!(change("a=0.5"), Ok(json!(0.5)));
        assert_eq!(change("a=fast"), Ok(json!("fast")));
        assert!(change("a=99999999999999GiB").is_err());
        assert!(change("a").is_err());
    }
}
