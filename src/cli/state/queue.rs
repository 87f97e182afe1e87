//! `millstream queue list|retry|reject`: the records that wait in the queue of a sink. They are entries of its state.

use clap::{ArgGroup, Args, Subcommand};
use millstream_api::queue::{QueueAction, QueueOrder, WAITING_STORE, WaitingId, WaitingRecord};
use millstream_api::state::{StoreEntry, StoreParameters};
use millstream_api::{route, timestamp};
use millstream_runtime::printable::printable;
use serde::Serialize;

use super::StoreName;
use super::pages::Pages;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark};

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List the waiting records with their last errors, the oldest of each partition first
    List {
        #[command(flatten)]
        chosen: Selection,
        /// The most records
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Try waiting records now, as soon as no earlier one of their key waits
    Retry(OrderArgs),
    /// Hand waiting records to the sink's on_error, as soon as no earlier one of their key waits
    Reject(OrderArgs),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("chosen").multiple(true)))]
pub(crate) struct Selection {
    #[command(flatten)]
    connection: AdminConnection,
    /// The sink
    #[arg(value_name = "PIPELINE/SINK", value_parser = waiting_store)]
    store: StoreName,
    /// Only records with this key
    #[arg(long, group = "chosen")]
    key: Option<String>,
    /// Only records of this partition
    #[arg(short, long, group = "chosen")]
    partition: Option<i32>,
    /// Only the record with this offset
    #[arg(long, group = "chosen", requires = "partition")]
    offset: Option<i64>,
    /// All waiting records
    #[arg(long, group = "chosen")]
    all: bool,
}

#[derive(Debug, Args)]
#[command(mut_group("chosen", |group| group.required(true)))]
pub(crate) struct OrderArgs {
    #[command(flatten)]
    chosen: Selection,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    id: WaitingId,
    #[serde(flatten)]
    record: WaitingRecord,
}

fn waiting_store(text: &str) -> Result<StoreName, &'static str> {
    format!("{text}/{WAITING_STORE}")
        .parse()
        .map_err(|_| "write PIPELINE/SINK, as `millstream status` shows them")
}

pub(crate) fn run(command: &QueueCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        QueueCommand::List { chosen, limit } => list(chosen, *limit, output),
        QueueCommand::Retry(args) => order(&args.chosen, QueueAction::Retry, output),
        QueueCommand::Reject(args) => order(&args.chosen, QueueAction::Reject, output),
    }
}

impl Selection {
    fn among(&self, entries: &[StoreEntry]) -> Vec<Listed> {
        let listed = |entry: &StoreEntry| {
            let id = str::from_utf8(&entry.key.bytes()?).ok()?.parse().ok()?;
            let record = serde_json::from_slice(&entry.value.bytes()?).ok()?;
            Some(Listed { id: WaitingId { partition: entry.partition, id }, record })
        };
        let is_chosen = |Listed { id, record }: &Listed| {
            (self.key.is_none() || self.key == record.key)
                && self.partition.is_none_or(|partition| partition == id.partition)
                && self.offset.is_none_or(|offset| offset == record.offset)
        };
        entries.iter().filter_map(listed).filter(is_chosen).collect()
    }
}

fn list(chosen: &Selection, limit: usize, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&chosen.connection);
    let mut pages = Pages::new(&client, &chosen.store, StoreParameters::default());
    let mut all = Vec::new();
    while all.len() <= limit
        && let Some(entries) = pages.read(usize::MAX)?
    {
        all.extend(chosen.among(&entries));
    }
    if all.len() > limit {
        remark("more records wait: raise --limit");
        all.truncate(limit);
    }
    let mut table = Table::new(["TOPIC", "PARTITION", "OFFSET", "KEY", "ATTEMPTS", "DUE", "LAST ERROR"]);
    for Listed { id, record: WaitingRecord { topic, offset, key, attempts, due_ms, error, .. } } in &all {
        let [key, error] = [key, error].map(|text| printable(text.as_deref().unwrap_or("-"), 200));
        table.row([topic, &id.partition, offset, &key, attempts, &timestamp::format(*due_ms), &error]);
    }
    output.result(&all, table)?;
    pages.check_missing()
}

fn order(chosen: &Selection, action: QueueAction, output: &mut Output) -> Result<(), Failure> {
    let (client, StoreName { pipeline, stage, .. }) = (AdminClient::new(&chosen.connection), &chosen.store);
    let mut pages = Pages::new(&client, &chosen.store, StoreParameters::default());
    let (mut found, mut accepted) = (0, 0);
    while let Some(entries) = pages.read(usize::MAX)? {
        let records = Vec::from_iter(chosen.among(&entries).into_iter().map(|listed| listed.id));
        found += records.len();
        if !records.is_empty() {
            let request = route::OrderQueue::request(pipeline, stage);
            accepted += client.send(&request, &QueueOrder { action, records })?.accepted;
        }
    }
    let verb = if action == QueueAction::Retry { "retried" } else { "rejected" };
    output.result(
        &serde_json::json!({ "accepted": accepted }),
        format_args!("{accepted} record(s) will be {verb}"),
    )?;
    if accepted < found {
        let left = found - accepted;
        return Err(Failure::Incomplete(format!(
            "{left} record(s) were not accepted: try again if the sink is rebalancing. It must run, and rejects only with `on_error: skip` or `dead_letter`"
        )));
    }
    pages.check_missing()
}
