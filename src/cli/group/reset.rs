//! `millstream group reset`.

use clap::Args;
use millstream_api::pipelines::ResetOffset;
use millstream_base::gather::Gather as _;
use serde::Serialize;

use crate::kafka::connection::Connection;
use crate::kafka::groups::groups;
use crate::kafka::queries::{Cluster, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, or_dash, remark};
use millstream_api::position::Position;

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    #[command(flatten)]
    connection: Connection,

    /// The group. If it does not exist, it is created with the new offsets
    group: String,

    /// A topic whose offsets to move; may be repeated
    #[arg(long = "topic", short, required = true, value_name = "TOPIC")]
    topics: Vec<String>,

    /// Move this partition only; may be repeated
    #[arg(long = "partition", short, value_name = "N")]
    partitions: Vec<i32>,

    /// The new position: beginning, end, an offset, or @TIME (like 2026-01-31T12:00, or seconds or milliseconds since
    /// 1970)
    #[arg(long, value_name = "POSITION")]
    to: Position,

    /// Commit the new offsets instead of only showing them
    #[arg(long)]
    execute: bool,
}

#[derive(Serialize)]
struct Plan {
    group: String,
    executed: bool,
    partitions: Vec<ResetOffset>,
}

pub(super) fn run(args: &ResetArgs, output: &mut Output) -> Result<(), Failure> {
    let cluster = Cluster::connect(&args.connection)?;
    if let Some(group) = groups(&args.connection, &cluster, Some(&args.group))?.pop()
        && !group.members.is_empty()
    {
        return Err(Failure::GroupInUse { group: group.name, members: group.members.len() });
    }
    let partitions = cluster.partitions(&args.topics, &args.partitions, "reset the offsets of")?;
    let of_group = Cluster::connect_for_group(&args.connection, &args.group)?;
    let committed = of_group.committed(&partitions)?;
    let targets = match args.to {
        // An offset that a partition does not hold is replaced by the nearest one.
        Position::Offset(offset) => {
            let held = cluster.held(&partitions)?.into_iter();
            held.map(|(key, range)| (key, Position::within(offset, range.start, range.end))).gather()
        }
        position => cluster.offsets(&partitions, position)?,
    };
    if args.execute {
        of_group.commit(&targets)?;
    }
    let moved = |(key, to): (TopicPartition, i64)| {
        let from = committed.get(&key).map(|committed| committed.offset);
        ResetOffset { topic: key.0, partition: key.1, from, to }
    };
    let partitions = targets.into_iter().map(moved).collect();
    let plan = Plan { group: args.group.clone(), executed: args.execute, partitions };
    let mut table = Table::new(["TOPIC", "PARTITION", "FROM", "TO"]);
    for row in &plan.partitions {
        table.row([&row.topic, &row.partition, &or_dash(row.from), &row.to]);
    }
    output.result(&plan, table)?;
    if !plan.executed && !output.json() {
        output.flush()?;
        remark("nothing was changed: pass --execute to do it");
    }
    Ok(())
}
