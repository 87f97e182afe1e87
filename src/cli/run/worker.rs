//! Starts a worker on an existing Kafka cluster, in place of a node with a broker.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use millstream_api::pipelines::ApplyRequest;
use millstream_broker::config::BrokerConfig;
use millstream_node::{Worker, WorkerError, WorkerRequest};
use millstream_pipelines::JoinError;
use millstream_runtime::pipeline::BUILTIN;
use tokio::runtime::Runtime;
use tokio_util::task::TaskTracker;

use super::node::{Settings, Started};
use crate::input::pipeline_file::PipelineFile;
use crate::kafka::connection::connect_worker;
use crate::terminal::failure::{Failure, chain};

/// The worker's directory within the data directory, so that it removes nothing of a node that has used the same one.
const WORKER_DIR: &str = "worker";

/// The flags of `millstream run` for an existing cluster.
#[derive(Debug, Args)]
pub(super) struct WorkerArgs {
    /// Run on this Kafka cluster, without a broker in the process. All processes with the same file share the work
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "listen")]
    bootstrap: Option<String>,

    /// TLS and login for that cluster: a properties file, as for Kafka's own tools
    #[arg(long, value_name = "FILE", conflicts_with = "listen")]
    client_config: Option<PathBuf>,

    /// The schema registry of that cluster [default: schema.registry.url of --client-config, or else the topic _schemas]
    #[arg(long, value_name = "URL")]
    registry: Option<String>,

    /// If the workers of this pipeline run another file, make all of them run this one
    #[arg(long)]
    replace: bool,

    /// The pipelines that write this one's inputs or read its outputs, or "" if there are none. With edition 2, the worker
    /// otherwise needs the right to read the documents of all pipelines
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    other_pipelines: Option<Vec<String>>,
}

impl WorkerArgs {
    /// Returns the file that a worker is to run; none if the command names no cluster.
    pub(super) fn file<'a>(
        &self,
        mut files: impl Iterator<Item = &'a PipelineFile>,
    ) -> Result<Option<&'a PipelineFile>, Failure> {
        let why = match (self.bootstrap.is_some() || self.client_config.is_some(), files.next(), files.next())
        {
            (true, file, None) => return Ok(file),
            (true, ..) => "a worker runs one pipeline: start `millstream run --bootstrap` for each file",
            (false, ..) if self.replace => "--replace concerns the workers on a cluster: add --bootstrap",
            (false, ..) if self.other_pipelines.is_some() => {
                "--other-pipelines concerns the workers on a cluster: add --bootstrap"
            }
            (false, ..) if self.registry.is_some() => {
                "--registry names the registry of a cluster: add --bootstrap"
            }
            (false, ..) => return Ok(None),
        };
        Err(Failure::usage(why))
    }
}

/// Joins the workers that run the pipeline of `file`.
pub(super) fn start(
    args: &WorkerArgs,
    file: &PipelineFile,
    settings: &Settings,
    runtime: &Runtime,
) -> Result<Started, Failure> {
    let dir = settings.dir.join(WORKER_DIR).display().to_string();
    let mut flags = vec![("data.dir", dir.as_str()), ("admin.listener", &settings.admin)];
    flags.extend(settings.keys.iter().map(|(key, value)| (*key, value.as_str())));
    let config = BrokerConfig::from_flags(&flags).map_err(|error| Failure::Usage(chain(&error)))?;
    // The plugins are not uploaded yet.
    let mut plugins = BTreeMap::new();
    for plugin in file.spec.plugins.iter().filter(|plugin| !plugin.file.starts_with(BUILTIN)) {
        plugins.insert(plugin.file.clone(), file.component(&plugin.file)?.sha256);
    }
    let connected = connect_worker(
        args.bootstrap.as_deref(),
        args.client_config.as_deref(),
        args.registry.as_deref(),
        TaskTracker::new(),
    );
    let (connector, registry) = runtime.block_on(connected)?;
    let request = WorkerRequest {
        connector: connector.clone(),
        registry,
        file: ApplyRequest { file: file.name.clone(), text: file.text.clone(), plugins },
        replaces: args.replace,
        other_pipelines: args.other_pipelines.as_ref().map(|names| {
            names.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
        }),
        owner: settings.owner.clone(),
    };
    let worker = runtime.block_on(Worker::start(config, request)).map_err(|error| match error {
        WorkerError::Join(JoinError::Problems(problems)) => file.located(Failure::FileProblems(problems)),
        WorkerError::AdminLogin => Failure::usage(error),
        error => Failure::Node(chain(&error)),
    })?;
    Ok(Started {
        admin: worker.admin_address().to_string(),
        kafka: connector.bootstrap(),
        connector: Arc::new(connector),
        is_shared: true,
        is_applied: !worker.has_to_apply,
        failure: worker.failure(),
        stop: worker.stop(),
    })
}
