//! Builds the services of pipelines from their dependencies, and starts their tasks.

use std::path::PathBuf;
use std::sync::Arc;

use crate::cluster_queries::ClusterQueries;
use crate::dependencies::Dependencies;
use crate::deployments::{Deployments, WatchedFiles};
use crate::inputs::watch;
use crate::pipelines::Pipelines;
use crate::plugins::store::Unused;
use crate::prefix_limits;
use crate::prefix_limits::Limits;
use crate::sandbox::Sandbox;
use crate::stage_topics::processed::Trimmer;
use crate::stage_topics::{changelogs, growth, input_limits};
use crate::stored::applied_specs;
use crate::transfer::TEMPORARY_STORE_MARK;
use crate::uploads::Uploads;

/// The services that the admin listener calls.
#[derive(Clone)]
pub struct Services {
    pub uploads: Arc<Uploads>,
    pub pipelines: Arc<Pipelines>,
    pub deployments: Arc<Deployments>,
    pub queries: Arc<ClusterQueries>,
    pub limits: Arc<Limits>,
    pub sandbox: Arc<Sandbox>,
}

impl Services {
    /// Creates the services. No pipeline runs before [`Self::spawn_tasks`].
    pub fn new(node: &Arc<Dependencies>) -> Self {
        node.bindings.expect(&applied_specs(&node.snapshot()));
        let watched = Arc::new(WatchedFiles::default());
        let retried = Arc::clone(&watched);
        let on_run = Box::new(move |pipeline: &str| retried.retry(pipeline));
        let pipelines = Arc::new(Pipelines::new(Arc::clone(node), on_run));
        Self {
            uploads: Arc::clone(&pipelines.uploads),
            deployments: Arc::new(Deployments::new(&pipelines, watched)),
            queries: Arc::clone(&pipelines.queries),
            limits: Arc::new(Limits { node: Arc::clone(node) }),
            sandbox: Arc::new(Sandbox::new(node)),
            pipelines,
        }
    }

    /// Deletes the plugins and the local state that no pipeline needs. Keeps the stored pipelines of `to_apply` from
    /// starting until they are applied again, so that no record passes through a file that is about to be replaced.
    /// Call it once, before clients can upload plugins, and before [`Self::spawn_tasks`].
    pub fn prepare(&self, to_apply: &[String]) {
        self.uploads.sweep(Unused::None);
        self.pipelines.runner.sweep_state();
        self.pipelines.node.state_stores.retain(|_, store| !store.contains(TEMPORARY_STORE_MARK));
        self.pipelines.runner.hold_until_applied(to_apply);
    }

    /// Starts the applied pipelines, and the tasks that run as long as the node. Plugins that are put into `watch_dir`
    /// are deployed.
    pub fn spawn_tasks(&self, watch_dir: Option<PathBuf>) {
        let Pipelines { node, runner, pauser, .. } = &*self.pipelines;
        let Dependencies { documents, runtime, flows, state_stores, problems, tasks, stop, .. } = &**node;
        tasks.spawn(prefix_limits::follow(documents.watch(), Arc::clone(runtime), stop.clone()));
        tasks.spawn(Arc::clone(state_stores).keep(problems.clone(), stop.clone()));
        tasks.spawn(Arc::clone(runner).resume_all());
        tasks.spawn(Arc::clone(runner).follow_documents());
        tasks.spawn(Arc::clone(runner).follow_stops());
        tasks.spawn(Arc::clone(flows).follow_flushes(stop.clone()));
        tasks.spawn(Arc::clone(flows).follow_faults(stop.clone()));
        let watching = watch::run(Arc::clone(&node.inputs), Arc::clone(runtime), node.peers.own_id());
        tasks.spawn(stop.clone().run_until_cancelled_owned(watching));
        tasks.spawn(changelogs::keep_trimmable(Arc::clone(node)));
        tasks.spawn(growth::grow_changelogs(Arc::clone(node)));
        tasks.spawn(crate::stage_topics::cuts::settle(Arc::clone(node)));
        tasks.spawn(input_limits::follow(Arc::clone(node)));
        let trimmer = Trimmer::new(node, &runner.run_state, &pauser.pausing);
        tasks.spawn(stop.clone().run_until_cancelled_owned(trimmer.run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&self.pipelines).follow_rebuilds()));
        tasks.spawn(Arc::clone(&self.pipelines).follow_builds());
        let schedule = Arc::clone(&self.pipelines.checkpoints).follow_schedule();
        tasks.spawn(stop.clone().run_until_cancelled_owned(schedule));
        let events = runtime.events().expect("the events are taken only here");
        tasks.spawn(Arc::clone(&self.deployments).follow_stages(events));
        tasks.spawn(Arc::clone(&self.queries).close_unread_taps());
        tasks.spawn(Arc::clone(&self.deployments).serve_diffs());
        if let Some(dir) = watch_dir {
            tasks.spawn(Arc::clone(&self.deployments).watch_plugins(dir));
        }
    }
}
