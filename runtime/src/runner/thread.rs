//! The thread of one task of a source or sink. It runs one plugin instance at a time, and starts the next one after a
//! crash or for another version of the plugin.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::instance::{RunEnd, RunnerInstance};
use super::poison::{self, Suspicion};
use super::session::Session;
use super::shutdown::Shutdown;
use crate::plugin::{PluginError, StartError};
use crate::stage::{
    AfterCrash, Crash, CrashLines, Deployment, OnError, StageFailure, StageShared, StageSpec, StageState,
    TopicPartition,
};

/// The wait between two instances. It doubles each time, and is reset when an instance makes progress.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// An instance that ran for longer than this resets the wait and the number of crashes.
const WORKED_TIME: Duration = Duration::from_secs(60);
/// Crashes after which the plugin fails. An instance that ran for `WORKED_TIME` resets the number.
const CRASHES_MAX: u32 = 5;
/// The same limit while records may be the cause and the session searches for them.
const SUSPICIOUS_CRASHES_MAX: u32 = 20;
/// Timeouts that only make the polls smaller, before further ones count as crashes.
const SHRINKS_MAX: u32 = 3;

pub(super) fn start(
    shared: Arc<StageShared>,
    session: Session,
    task: u32,
    stop: CancellationToken,
) -> std::io::Result<JoinHandle<()>> {
    // For waits, the plugin's time limits, and its connections.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let name = format!("{}-{task}", shared.spec.name);
    thread::Builder::new().name(name).spawn(move || {
        let runner = Runner {
            shared,
            stop,
            session: Some(session),
            backoff: BACKOFF_MIN,
            crashes: 0,
            suspicious: 0,
            shrinks: 0,
            generation: 0,
            lines: None,
        };
        runtime.block_on(runner.run());
        // A DNS look-up that hangs must not delay the end of the thread.
        runtime.shutdown_background();
    })
}

struct Runner {
    shared: Arc<StageShared>,
    stop: CancellationToken,
    /// None while an instance owns it.
    session: Option<Session>,
    backoff: Duration,
    crashes: u32,
    /// Crashes that records may have caused.
    suspicious: u32,
    shrinks: u32,
    /// The generation of the deployment that ran last.
    generation: u64,
    /// The log of its plugin; none before the first instance.
    lines: Option<Arc<CrashLines>>,
}

/// The next step after an instance has ended.
enum Next {
    /// Start an instance at once, because another version is deployed or the last one was terminated.
    Now,
    /// Start an instance after a wait.
    Later {
        reason: String,
    },
    End(StageState),
}

impl Runner {
    async fn run(mut self) {
        loop {
            let deployment = self.shared.deployments.current();
            if std::mem::replace(&mut self.generation, deployment.generation) != deployment.generation {
                // Crashes of another version do not count against this one.
                self.forget_crashes();
                self.session.as_mut().expect("no instance has it").forget_crashing();
                self.lines = None;
            }
            let started = self.shared.clock.monotonic();
            let next = self.run_once(&deployment).await;
            self.session.iter().for_each(|session| session.set_report(None));
            if self.shared.clock.monotonic().saturating_sub(started) > WORKED_TIME {
                self.forget_crashes();
            }
            if self.session.as_ref().is_some_and(|session| session.has_progressed) {
                self.backoff = BACKOFF_MIN;
            }
            let restart = self.session.as_mut().and_then(|session| session.restart.take());
            let next = restart.map_or(next, |reason| Next::Later { reason });
            let next = match self.session.as_mut().and_then(|session| session.fatal.take()) {
                Some(failure) => Next::End(StageState::Failed(*failure)),
                None if self.stop.is_cancelled() => Next::End(StageState::Stopped),
                None => next,
            };
            match next {
                Next::Now => {}
                Next::Later { reason } => {
                    // The next instance may wait for a server for a long time, so the reason must outlast this state.
                    self.shared.set_last_retry(reason.clone());
                    self.shared.set_state(StageState::Waiting { reason });
                    tokio::select! {
                        biased;
                        () = self.stop.cancelled() => return self.shared.set_state(StageState::Stopped),
                        () = self.shared.deployments.replaced(deployment.generation) => {}
                        () = tokio::time::sleep(self.backoff) => {}
                    }
                    self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
                }
                Next::End(StageState::Finished) => {
                    self.stop.run_until_cancelled(self.shared.note_caught_up()).await;
                    return self.shared.finished();
                }
                Next::End(state) => {
                    if let StageState::Failed(failure) = &state {
                        failure.log(&self.shared.spec);
                    }
                    return self.shared.set_state(state);
                }
            }
        }
    }

    async fn run_once(&mut self, deployment: &Deployment) -> Next {
        let plugin = &deployment.plugins[0];
        let mut session = self.session.take().expect("each instance gives it back");
        session.prepare(self.stop.child_token(), plugin);
        let token = session.stop.clone();
        let rounds = session.rounds.clone();
        let mut config = self.shared.instance_config(0, plugin);
        let lines = self.lines.get_or_insert_with(|| Arc::new(CrashLines::new(config.log)));
        lines.begin_run();
        config.log = Arc::clone(lines) as _;
        let mut instance = match RunnerInstance::start(&plugin.plugin, config, session, false).await {
            Ok(instance) => instance,
            Err((session, error)) => {
                self.session = Some(*session);
                return self.not_started(deployment, &error);
            }
        };
        // It may take a while until the committed offsets are known. A stop does not wait for that.
        let begun = self.stop.run_until_cancelled(instance.session().begin()).await;
        // One time limit covers both the plugin's return after a stop and the write of its last messages.
        let shutdown = instance.session().shutdown.clone();
        let mut overdue = std::pin::pin!(self.overdue(instance.session()));
        let ended = match begun {
            None | Some(Err(_)) => None,
            Some(Ok(())) => {
                self.shared.set_state(StageState::Running);
                tokio::select! {
                    biased;
                    ended = instance.run() => Some(Some(ended)),
                    () = &mut overdue => Some(None),
                }
            }
        };
        let mut session = instance.into_session();
        let is_told = token.is_cancelled() || rounds.ending.is_cancelled();
        let is_done = !is_told && matches!(ended, Some(Some(RunEnd::Done)));
        if let Some(Some(RunEnd::Crashed(error))) = &ended
            && error.is_plugin_crash()
        {
            session.blame_running(&error.to_string());
        }
        let is_uncommitted = session.end_queueing().await.is_err();
        let is_unwritten = is_uncommitted
            || match &ended {
                Some(Some(RunEnd::Done | RunEnd::Retry(_) | RunEnd::Stop(_))) => tokio::select! {
                    biased;
                    written = session.finish(is_done) => written.is_err(),
                    () = &mut overdue => true,
                },
                _ => false,
            };
        self.session = Some(session);
        ended.iter().for_each(|ended| self.note_unclean_stop(ended.as_ref(), is_unwritten, &shutdown));
        self.after_run(deployment, ended, is_told, is_unwritten)
    }

    /// `ended` is none if the instance has not run, and has none if it was terminated.
    fn after_run(
        &mut self,
        deployment: &Deployment,
        ended: Option<Option<RunEnd>>,
        is_told: bool,
        is_unwritten: bool,
    ) -> Next {
        let plugin = &deployment.plugins[0];
        let unavailable = |what: &str| Next::Later { reason: format!("{what} can't be reached") };
        match ended {
            None => unavailable("the topics"),
            Some(None) => {
                self.log_termination();
                Next::Now
            }
            Some(Some(RunEnd::Crashed(error))) => self.crashed(deployment, &error),
            Some(Some(_)) if is_unwritten => unavailable("the topics to write to"),
            Some(Some(_)) if is_told => Next::Now,
            Some(Some(RunEnd::Done)) => Next::End(StageState::Finished),
            Some(Some(RunEnd::Retry(reason))) => {
                self.shared.metrics.count_error("retry");
                Next::Later { reason }
            }
            Some(Some(RunEnd::Stop(reason))) => {
                self.shared.metrics.count_error("stop");
                let failure = StageFailure::of_plugin("stop", &reason, &plugin.name);
                Next::End(StageState::Failed(failure))
            }
        }
    }

    /// Tells the plugin to stop when the runner stops or another version is deployed; a sink after its round. The session
    /// tells it by the same token. Resolves when its time to stop has passed after that.
    fn overdue(&self, session: &Session) -> impl Future<Output = ()> + use<> {
        let shared = Arc::clone(&self.shared);
        let generation = self.generation;
        let stop = self.stop.clone();
        let told = session.stop.clone();
        let rounds = session.rounds.clone();
        let shutdown = session.shutdown.clone();
        async move {
            let due = async {
                rounds.ending.run_until_cancelled(shared.deployments.replaced(generation)).await;
                rounds.ending.cancel();
                rounds.until_overdue(&stop).await;
                if rounds.is_open() {
                    let StageSpec { pipeline, name: stage, .. } = &shared.spec;
                    tracing::warn!(
                        pipeline,
                        stage,
                        "the sink has not finished its poll: its uncommitted records will be repeated"
                    );
                }
            };
            told.run_until_cancelled(due).await;
            told.cancel();
            shutdown.elapse().await;
        }
    }

    fn log_termination(&self) {
        let StageSpec { pipeline, name: stage, .. } = &self.shared.spec;
        tracing::warn!(pipeline, stage, "the plugin did not stop in time: its instance was terminated");
    }

    /// Notes why a plugin that was stopped has not ended cleanly. `ended` is none if it was terminated.
    fn note_unclean_stop(&self, ended: Option<&RunEnd>, is_unwritten: bool, shutdown: &Shutdown) {
        let reason = match ended {
            _ if !self.stop.is_cancelled() => return,
            None => format!("the plugin did not stop within {:?}", shutdown.time_max()),
            Some(RunEnd::Retry(reason) | RunEnd::Stop(reason)) => reason.clone(),
            Some(RunEnd::Crashed(error)) => error.to_string(),
            Some(RunEnd::Done) if is_unwritten => "its last records were not written".to_owned(),
            Some(RunEnd::Done) => return,
        };
        self.shared.set_last_failure(&reason);
    }

    fn not_started(&mut self, deployment: &Deployment, error: &StartError) -> Next {
        let plugin = &deployment.plugins[0].name;
        match error {
            StartError::NoRoom { message } => Next::Later { reason: message.clone() },
            StartError::Role | StartError::ConfigRefused { .. } | StartError::State { .. } => {
                Next::End(StageState::Failed(StageFailure::of_plugin("start", error, plugin)))
            }
            StartError::Failed(error) => self.crashed(deployment, error),
        }
    }

    fn forget_crashes(&mut self) {
        (self.backoff, self.crashes, self.suspicious) = (BACKOFF_MIN, 0, 0);
        self.shrinks = 0;
        self.lines.iter().for_each(|lines| lines.forget());
    }

    fn crashed(&mut self, deployment: &Deployment, error: &PluginError) -> Next {
        let session = self.session.as_mut().expect("no instance has it");
        let is_timeout = matches!(error, PluginError::Timeout { .. });
        if is_timeout && session.poll_size.shrink(session.last_poll, error) && self.shrinks < SHRINKS_MAX {
            self.shrinks += 1;
            return Next::Now;
        }
        self.shared.metrics.count_error(error.kind());
        self.lines.iter().for_each(|lines| lines.crashed());
        if matches!(error, PluginError::NodeMemory { .. }) {
            return Next::Later { reason: error.to_string() };
        }
        let reason = error.to_string();
        let suspicion = self.session.as_mut().expect("no instance has it").crashed(&reason);
        let may_blame = self.shared.spec.on_error != OnError::Stop;
        let again = match suspicion {
            // The records that crash the plugin are found, and will be rejected.
            Suspicion::Found(_) if may_blame => {
                self.forget_crashes();
                false
            }
            Suspicion::From(..) if may_blame => {
                self.suspicious += 1;
                self.suspicious >= SUSPICIOUS_CRASHES_MAX
            }
            _ => {
                self.crashes += 1;
                self.crashes >= CRASHES_MAX
            }
        };
        let first = first_suspect(&suspicion);
        let note = match &first {
            None => reason.clone(),
            Some((TopicPartition { topic, partition }, offset)) => {
                format!("{reason} (at topic {topic}, partition {partition}, offset {offset})")
            }
        };
        let generation = deployment.generation;
        let crash = Crash { generation, canary: false, index: 0, reason: &note, again };
        match self.shared.crashed(crash) {
            AfterCrash::Again => Next::Later { reason: note },
            AfterCrash::RolledBack(_) => Next::Now,
            AfterCrash::GiveUp => {
                let mut failure = StageFailure::of_error(error, &deployment.plugins[0].name);
                if let Some((partition, offset)) = first {
                    failure = failure.at(&partition, offset);
                }
                Next::End(StageState::Failed(*self.shared.with_rollback_hint(Box::new(failure), 0)))
            }
        }
    }
}

/// Returns the first record that may have caused the crash.
fn first_suspect(suspicion: &Suspicion) -> Option<(TopicPartition, i64)> {
    match suspicion {
        Suspicion::None => None,
        Suspicion::From(partition, offset) => Some((partition.clone(), *offset)),
        Suspicion::Found(batches) => {
            let batch = batches.first()?;
            Some((poison::partition_of(batch), poison::first_offset(batch)?))
        }
    }
}
