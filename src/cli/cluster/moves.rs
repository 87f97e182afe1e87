//! `millstream cluster move`: shows a plan of moves, starts them, and waits until all replicas have moved.

mod arrivals;

use std::num::NonZeroUsize;

use clap::Args;
use millstream_api::cluster::{Goal, Move, Outcomes, Partitions, Plan, StartRequest};
use millstream_api::route;

use self::arrivals::watch;
use super::complete;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::input::units;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, joined, remark};

/// Most moves that are started with one request.
const MOVES_PER_REQUEST: usize = 5_000;
/// Most moves that the text output lists.
const SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Topics or single partitions to move. If --to names exactly as many brokers as a single partition has replicas,
    /// the first of them becomes its preferred leader
    #[arg(value_name = "TOPIC[:PARTITION]", requires = "aim", value_parser = super::partitions::parse)]
    partitions: Vec<Partitions>,

    /// The brokers that should have the replicas of these partitions, like 1,2,3
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', group = "aim", requires = "partitions", value_parser = clap::value_parser!(i32).range(0..))]
    to: Vec<i32>,

    /// New number of replicas of these partitions, or of all partitions if none are named. Internal topics keep at
    /// least the number that the cluster gives them
    #[arg(long, value_name = "N", group = "aim")]
    replicas: Option<NonZeroUsize>,

    /// Move all replicas of this broker to the others, before you remove it
    #[arg(long, value_name = "BROKER", conflicts_with_all = ["partitions", "aim", "balance", "cancel"], value_parser = clap::value_parser!(i32).range(0..))]
    from: Option<i32>,

    /// Distribute the replicas evenly over all brokers, after you have added one
    #[arg(long, conflicts_with_all = ["partitions", "aim", "cancel"])]
    balance: bool,

    /// Cancel all moves that are under way
    #[arg(long, conflicts_with_all = ["partitions", "aim", "dry_run", "throttle"])]
    cancel: bool,

    /// Print the plan without moving anything
    #[arg(long)]
    dry_run: bool,

    /// Limit the copying to and from each broker to this many bytes per second, like 50MB or 50MiB
    #[arg(long, value_name = "BYTES", value_parser = units::bytes_per_second)]
    throttle: Option<i64>,

    /// Don't wait until all replicas have moved. A throttle then stays until you run `millstream cluster move` without
    /// arguments
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    no_wait: bool,
}

impl MoveArgs {
    /// Returns the goal of new moves; none if the arguments name no new moves.
    fn goal(&self) -> Option<Goal> {
        let partitions = self.partitions.clone();
        match (self.from, self.replicas) {
            (Some(broker), _) => Some(Goal::Empty(broker)),
            _ if self.balance => Some(Goal::Balance),
            (_, Some(count)) => Some(Goal::Replicas { partitions, count }),
            _ if partitions.is_empty() => None,
            _ => Some(Goal::Onto { partitions, brokers: self.to.clone() }),
        }
    }
}

pub(super) fn run(args: &MoveArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    if args.cancel {
        return cancel(&client, output);
    }
    let Some(goal) = args.goal() else {
        if args.dry_run || args.throttle.is_some() {
            let what =
                "say what to move: --from BROKER, --balance, --replicas N, or TOPIC[:PARTITION] --to BROKERS";
            return Err(Failure::usage(what));
        }
        return watch(&args.connection, output);
    };
    let plan = client.send(&route::PlanMoves::request(), &goal)?;
    show(&plan, output)?;
    if args.dry_run || plan.moves.is_empty() {
        return Ok(());
    }
    output.flush()?;
    let mut outcomes = Outcomes::default();
    for moves in plan.moves.chunks(MOVES_PER_REQUEST) {
        let request = StartRequest { moves: moves.to_vec(), throttle: args.throttle };
        let begun = client.send(&route::StartMoves::request(), &request);
        let some = begun.inspect_err(|_| {
            remark(
                "some of the moves may have begun, and a throttle may be set: `millstream cluster move` without arguments waits \
                 for them and lifts it",
            );
        })?;
        outcomes.done += some.done;
        outcomes.refused.extend(some.refused);
    }
    if args.no_wait {
        remark("the moves have begun: `millstream cluster move` shows how far they are");
    } else {
        watch(&args.connection, output)?;
    }
    complete(&outcomes)
}

fn show(plan: &Plan, output: &mut Output) -> Result<(), Failure> {
    if output.json() {
        return output.document(plan);
    }
    if plan.moves.is_empty() {
        return output.line("nothing has to move");
    }
    let mut table = Table::new(["TOPIC", "PARTITION", "FROM", "TO"]);
    for Move { topic, partition, from, to } in plan.moves.iter().take(SHOWN_MAX) {
        table.row([&topic, &partition, &joined(from, ","), &joined(to, ",")]);
    }
    output.line(table)?;
    if plan.moves.len() > SHOWN_MAX {
        output.line(format_args!("... and {} more: --json shows all", plan.moves.len() - SHOWN_MAX))?;
    }
    output.line("")?;
    let mut table = Table::new(["BROKER", "REPLICAS", "PREFERRED LEADER OF"]);
    let change = |[before, after]: [usize; 2]| match before == after {
        true => before.to_string(),
        false => format!("{before} -> {after}"),
    };
    for broker in &plan.brokers {
        table.row([&broker.id, &change(broker.replicas), &change(broker.leaders)]);
    }
    output.line(table)?;
    output.line(format_args!("\n{} partitions change, {} replicas are copied", plan.moves.len(), plan.copies))
}

fn cancel(client: &AdminClient, output: &mut Output) -> Result<(), Failure> {
    let outcomes = client.call(&route::CancelMoves::request())?;
    client.call(&route::LiftThrottle::request())?;
    output.result(&outcomes, format_args!("{} moves were cancelled", outcomes.done))?;
    complete(&outcomes)
}
