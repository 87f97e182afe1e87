//! `millstream limits`: the limits that all pipelines with a prefix share.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand};
use millstream_api::limits::PrefixLimits;
use millstream_api::route;
use millstream_units::{Unit, UnitError, size_text};
use serde_json::json;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

/// Stands for no limit.
const NONE: &str = "none";

#[derive(Debug, Subcommand)]
pub(crate) enum LimitsCommand {
    /// Limit all pipelines whose names begin with a prefix, together, on each broker. Limits that you don't name stay
    Set(SetArgs),
    /// List the prefixes that have limits
    List(AdminConnection),
    /// Delete all limits of a prefix
    Delete(PrefixArgs),
}

#[derive(Debug, Args)]
pub(crate) struct PrefixArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The beginning of the pipelines' names, such as shop. or 'shop.*'
    #[arg(value_parser = prefix)]
    prefix: String,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct SetArgs {
    #[command(flatten)]
    of: PrefixArgs,

    /// CPU time of their plugins in percent of one core, such as 150; or none
    #[arg(long, group = "limits", value_name = "PERCENT", value_parser = percent)]
    cpu: Option<Limit<u32>>,

    /// Memory of their plugins, such as 512MiB; or none
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = size)]
    memory: Option<Limit<u64>>,

    /// Keys and values in their state and tables, such as 10GB; or none
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = size)]
    state: Option<Limit<u64>>,
}

/// The value of a flag; `None` removes the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limit<T>(Option<T>);

fn prefix(text: &str) -> Result<String, &'static str> {
    match text.strip_suffix('*').unwrap_or(text) {
        "" | "." | ".." => Err("write the beginning of the pipelines' names, such as shop."),
        prefix => Ok(prefix.to_owned()),
    }
}

fn percent(text: &str) -> Result<Limit<u32>, &'static str> {
    if text == NONE {
        return Ok(Limit(None));
    }
    let percent = text.trim_end_matches('%').trim_end().parse().ok();
    percent
        .map(|percent| Limit(Some(percent)))
        .ok_or("write a whole number, such as 50 for half a core, or none")
}

fn size(text: &str) -> Result<Limit<u64>, UnitError> {
    Ok(Limit((text != NONE).then(|| Unit::Bytes.parse_or_count(text)).transpose()?))
}

pub(super) fn run(command: LimitsCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        LimitsCommand::Set(args) => set(&args, output),
        LimitsCommand::List(connection) => {
            show(&AdminClient::new(&connection).call(&route::ListLimits::request())?, output)
        }
        LimitsCommand::Delete(args) => delete(&args, output),
    }
}

fn set(args: &SetArgs, output: &mut Output) -> Result<(), Failure> {
    let (client, prefix) = (AdminClient::new(&args.of.connection), &args.of.prefix);
    let all = client.call(&route::ListLimits::request())?;
    let before = all.get(prefix).copied().unwrap_or_default();
    let limits = PrefixLimits {
        cpu_percent_max: args.cpu.map_or(before.cpu_percent_max, |limit| limit.0),
        memory_bytes_max: args.memory.map_or(before.memory_bytes_max, |limit| limit.0),
        state_bytes_max: args.state.map_or(before.state_bytes_max, |limit| limit.0),
    };
    if limits == PrefixLimits::default() {
        return delete(&args.of, output);
    }
    let limits = client.send(&route::SetLimits::request(prefix), &limits)?;
    show(&BTreeMap::from([(prefix.clone(), limits)]), output)
}

fn delete(args: &PrefixArgs, output: &mut Output) -> Result<(), Failure> {
    AdminClient::new(&args.connection).call(&route::DeleteLimits::request(&args.prefix))?;
    output.result(&json!({ "deleted": args.prefix }), format_args!("deleted the limits of {}*", args.prefix))
}

fn show(all: &BTreeMap<String, PrefixLimits>, output: &mut Output) -> Result<(), Failure> {
    let mut table = Table::new(["PIPELINES", "CPU", "MEMORY", "STATE"]);
    let cell = |limit: Option<String>| limit.unwrap_or_else(|| NONE.to_owned());
    for (prefix, limits) in all {
        table.row([
            &format!("{prefix}*"),
            &cell(limits.cpu_percent_max.map(|percent| format!("{percent} %"))),
            &cell(limits.memory_bytes_max.map(size_text)),
            &cell(limits.state_bytes_max.map(size_text)),
        ]);
    }
    output.result(all, table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_shown_as_it_was_written() {
        for (text, bytes) in [("512 MiB", 512 << 20), ("10 GB", 10_000_000_000), ("7 B", 7)] {
            assert_eq!((size(text), size_text(bytes).as_str()), (Ok(Limit(Some(bytes))), text));
        }
        assert_eq!((size("2kb"), size("9"), size("none")), (size("2000"), size("9B"), Ok(Limit(None))));
        for wrong in ["", "GB", "1.5B", "-1", "5G", "5 größe", "99999999999TiB"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
