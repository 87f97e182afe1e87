//! `millstream cluster`: shows the cluster's state, moves replicas, elects leaders, invites and removes brokers, and
//! chooses the voters on the metadata.

mod moves;
mod partitions;
mod status;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use millstream_api::cluster::{ChooseRequest, ElectRequest, Outcomes, Partitions, RemoveBrokerParameters};
use millstream_api::route;

pub(super) use self::status::problem_text;
use super::up::authorities_of;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, joined, remark};

/// How long to wait until the new brokers vote. A new voter first catches up, and then the voters are changed in two
/// steps.
const VOTERS_TIME_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the brokers, the problems of the cluster, and what to do about them
    Status(status::ClusterStatusArgs),
    /// Move replicas to other brokers and show the progress. Without arguments: show the progress of moves that are
    /// under way
    Move(moves::MoveArgs),
    /// Elect the preferred leaders of partitions
    Elect(ElectArgs),
    /// Print a token with which one new broker joins a secured cluster within an hour
    Invite(AdminConnection),
    /// Print the certificate that clients need to trust a cluster with a shared secret. No broker has to run
    Authority(AuthorityArgs),
    /// Remove a stopped broker from the cluster
    Remove(RemoveArgs),
    /// Show the brokers that vote on the metadata, or choose 1, 3 or 5 of them
    Controllers(ControllersArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ElectArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Topics or single partitions [default: all]
    #[arg(value_name = "TOPIC[:PARTITION]", value_parser = partitions::parse)]
    partitions: Vec<Partitions>,

    /// If no in-sync replica is alive, elect any other one: RECORDS THAT IT LACKS ARE LOST
    #[arg(long, requires = "partitions")]
    unclean: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AuthorityArgs {
    /// The file with the cluster's secret; may be repeated
    #[arg(long, value_name = "FILE", required = true, value_delimiter = ',')]
    #[arg(env = "MILLSTREAM_CONFIG_CLUSTER_SECRET_FILE")]
    secret_file: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The broker's number
    #[arg(value_name = "BROKER")]
    id: u32,

    /// Remove a broker that still has replicas. A new broker will take its number and get the replicas
    #[arg(long)]
    replaced: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ControllersArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The brokers that should vote, like 1,2,3
    #[arg(value_name = "BROKERS", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    ids: Vec<i32>,

    /// Let the cluster choose the voters again. It keeps three of them
    #[arg(long, conflicts_with = "ids")]
    automatic: bool,
}

pub(crate) fn run(command: ClusterCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status(args) => status::run(&args, output),
        ClusterCommand::Move(args) => moves::run(&args, output),
        ClusterCommand::Elect(args) => elect(args, output),
        ClusterCommand::Invite(args) => invite(&args, output),
        ClusterCommand::Authority(args) => authority(&args, output),
        ClusterCommand::Remove(args) => remove(&args, output),
        ClusterCommand::Controllers(args) => controllers(&args, output),
    }
}

fn elect(args: ElectArgs, output: &mut Output) -> Result<(), Failure> {
    if args.unclean {
        remark("warning: an unclean election loses the records that only replicas on other brokers have");
    }
    let partitions = (!args.partitions.is_empty()).then_some(args.partitions);
    let request = ElectRequest { partitions, unclean: args.unclean };
    let outcomes = AdminClient::new(&args.connection).send(&route::Elect::request(), &request)?;
    let line = match outcomes.done {
        0 if outcomes.refused.is_empty() => "every partition has its preferred leader".to_owned(),
        done => format!("{done} partitions have a new leader"),
    };
    output.result(&outcomes, line)?;
    complete(&outcomes)
}

/// Returns an error that lists the refused partitions, if there are any.
fn complete(outcomes: &Outcomes) -> Result<(), Failure> {
    const SHOWN_MAX: usize = 10;
    let Outcomes { refused, .. } = outcomes;
    if refused.is_empty() {
        return Ok(());
    }
    let shown = refused.iter().take(SHOWN_MAX);
    let mut lines: Vec<String> =
        shown.map(|refusal| format!("{}:{}: {}", refusal.topic, refusal.partition, refusal.error)).collect();
    if refused.len() > SHOWN_MAX {
        lines.push(format!("... and {} more", refused.len() - SHOWN_MAX));
    }
    Err(Failure::Problems(lines))
}

fn invite(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let invitation = AdminClient::new(connection).call(&route::Invite::request())?;
    if output.json() {
        return output.document(&invitation);
    }
    // The token is alone on stdout, for scripts.
    output.line(&invitation.token)?;
    output.flush()?;
    remark(
        "one new broker can use this token within an hour: `millstream up --secure --node-id N --listen HOST:PORT \
         --join TOKEN`",
    );
    Ok(())
}

fn authority(args: &AuthorityArgs, output: &mut Output) -> Result<(), Failure> {
    let authorities = authorities_of(&args.secret_file)?;
    let certificate: String = authorities.iter().map(|authority| authority.certificate_pem()).collect();
    output.result(&serde_json::json!({ "certificate": certificate }), certificate.trim_end())
}

fn remove(args: &RemoveArgs, output: &mut Output) -> Result<(), Failure> {
    let parameters = RemoveBrokerParameters { replaced: args.replaced };
    let request = route::RemoveBroker::request(&args.id.to_string()).query(&parameters);
    AdminClient::new(&args.connection).call(&request)?;
    let mut line = format!("broker {} is not part of the cluster any more", args.id);
    if args.replaced {
        line += &format!(": start the new one with --node-id {} and --join", args.id);
    }
    output.result(&serde_json::json!({ "removed": args.id }), line)
}

fn controllers(args: &ControllersArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let get = route::GetControllers::request();
    let mut found = client.call(&get)?;
    if args.automatic || !args.ids.is_empty() {
        let request = ChooseRequest { controllers: args.ids.iter().copied().collect() };
        found = client.send(&route::ChooseControllers::request(), &request)?;
        let waiting = Stopwatch::start();
        let wanted = request.controllers;
        while !wanted.is_empty() && !wanted.iter().eq(&found.voters) {
            if waiting.seconds() > VOTERS_TIME_MAX.as_secs_f64() {
                let why = "the cluster keeps trying: `millstream cluster status` shows whether a broker \
                           is down or lags";
                return Err(Failure::Incomplete(format!("not all of these brokers are voters yet: {why}")));
            }
            std::thread::sleep(POLL);
            found = client.call(&get)?;
        }
    }
    let by = match found.chosen {
        Some(_) => "as chosen; `--automatic` leaves it to the cluster again",
        None => "chosen by the cluster itself",
    };
    output.result(&found, format_args!("{} vote on the metadata, {by}", joined(&found.voters, ", ")))
}
