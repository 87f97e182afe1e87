//! An instance of a module: a future that runs `main`. It completes only after an error.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use wasmtime::{InstancePre, Memory, Store};

use super::handoff::BatchHandoff;
use super::job::Job;
use super::wasi::Process;
use super::{RedpandaPre, environment};
use crate::batch::InputBatch;
use crate::engine::{EngineState, MEMORY, Place, START};
use crate::limits::PluginLimits;
use crate::outputs::{OutputError, OutputRules, Transformed};
use crate::plugin::call::{crash, within};
use crate::plugin::error::{PluginError, StartError};
use crate::plugin::host::{Denied, Limiter};
use crate::plugin::instance::InstanceConfig;
use crate::plugin::log::{GuardedLog, LogLevel};
use crate::plugin::stdio::PluginStdio;
use crate::plugin::ticks::Ticks;

/// See the module's documentation.
pub(in crate::plugin) struct Guest {
    /// `None` after `main` has ended or timed out, which frees its memory and its stack.
    main: Option<Pin<Box<dyn Future<Output = Ended> + Send>>>,
    handoff: Arc<BatchHandoff>,
    limits: PluginLimits,
}

/// The way in which `main` ended.
struct Ended {
    error: wasmtime::Error,
    stderr_tail: Option<String>,
    denied: Option<Denied>,
}

/// The data of the module's Store.
pub(super) struct State {
    pub(super) process: Process,
    log: Arc<Mutex<GuardedLog>>,
    pub(super) stdout: PluginStdio,
    pub(super) stderr: PluginStdio,
    limiter: Limiter,
    ticks: Ticks,
    pub(super) handoff: Arc<BatchHandoff>,
    /// The batch that the guest is processing.
    pub(super) job: Option<Box<Job>>,
    /// `None` while the module is being instantiated.
    pub(super) memory: Option<Memory>,
    /// The last function of the schema registry that the guest called since it received its batch, or since its
    /// start.
    pub(super) registry_call: Option<&'static str>,
}

impl Guest {
    /// Instantiates the module and runs `main` until it requests the first batch. The guest yields its thread on
    /// every tick, so the caller can cancel the start by dropping this future.
    pub(in crate::plugin) async fn start(
        engine: &EngineState,
        place: &mut Place,
        pre: &RedpandaPre,
        config: InstanceConfig,
    ) -> Result<Self, StartError> {
        let InstanceConfig { config, limits, log, clock, names, capabilities } = config;
        let variables = environment::variables(&config, &names);
        let variables = variables.map_err(|reason| StartError::ConfigRefused { reason })?;
        let handoff = Arc::new(BatchHandoff::default());
        let log = GuardedLog::new(log, Arc::clone(&clock), limits.log_lines_per_second_max);
        let log = Arc::new(Mutex::new(log.with_passwords_of(&config)));
        let stdout = PluginStdio::new(Arc::clone(&log), LogLevel::Info);
        let stderr = PluginStdio::new(Arc::clone(&log), LogLevel::Warn);
        let state = State {
            process: Process::new(&names.plugin, &variables, clock, &capabilities.environment),
            log,
            stdout,
            stderr,
            limiter: Limiter::new(&limits, &engine.memory, capabilities.prefixes),
            handoff: Arc::clone(&handoff),
            ticks: Ticks::new(place.held(), limits.init_timeout()),
            job: None,
            memory: None,
            registry_call: None,
        };
        let mut store = Store::new(&engine.engine, state);
        store.limiter(|state| &mut state.limiter);
        store.epoch_deadline_callback(|context| context.data().ticks.tick());
        store.set_epoch_deadline(1);
        let budget = limits.init_timeout();
        let mut guest = Self { main: Some(Box::pin(main(store, pre.0.clone()))), handoff, limits };
        match guest.proceed(place, budget).await {
            Ok(_) => Ok(guest),
            Err(Ended { error, .. }) if StartError::is_no_room(&error) => Err(StartError::no_room(&error)),
            Err(ended) => Err(StartError::failed(guest.failure(ended, budget))),
        }
    }

    /// Transforms one batch.
    pub(in crate::plugin) async fn call(
        &mut self,
        place: &mut Place,
        input: &InputBatch,
        rules: &OutputRules<'_>,
        out: &mut Transformed,
    ) -> Result<(), PluginError> {
        let budget = self.limits.call_timeout();
        self.handoff.offer(Box::new(Job::new(input, rules, budget, std::mem::take(out))));
        let done = self.proceed(place, budget).await.map_err(|ended| self.failure(ended, budget))?;
        *out = done.expect("a guest puts down the batch that it has taken").out;
        Ok(())
    }

    /// Returns the size of the guest's linear memory.
    pub(in crate::plugin) fn memory_bytes(&self) -> u64 {
        self.handoff.memory_bytes()
    }

    /// Runs the guest until it waits for a batch, and returns the batch that it has finished. The guest is gone after
    /// an error.
    async fn proceed(&mut self, place: &mut Place, budget: Duration) -> Result<Option<Box<Job>>, Ended> {
        let main = self.main.as_mut().expect("an instance that failed is discarded");
        let step = poll_fn(|context| match main.as_mut().poll(context) {
            Poll::Ready(ended) => Poll::Ready(Err(ended)),
            Poll::Pending => self.handoff.collect().map_or(Poll::Pending, |done| Poll::Ready(Ok(done))),
        });
        let late = || Err(Ended { error: wasmtime::Trap::Interrupt.into(), stderr_tail: None, denied: None });
        let step = within(budget, place, step).await.unwrap_or_else(late);
        if step.is_err() {
            self.main = None;
        }
        step
    }

    fn failure(&self, ended: Ended, budget: Duration) -> PluginError {
        let Ended { error, stderr_tail, denied } = ended;
        match error.downcast_ref::<OutputError>() {
            Some(invalid) => PluginError::InvalidOutput(invalid.clone()),
            None => crash(&error, stderr_tail, denied, budget),
        }
    }
}

async fn main(mut store: Store<State>, pre: InstancePre<State>) -> Ended {
    let error = match run(&mut store, &pre).await {
        Err(error) => error,
        Ok(()) => wasmtime::Error::msg("its main function has returned, instead of waiting for records"),
    };
    let state = store.data_mut();
    Ended { error, stderr_tail: state.stderr_tail(), denied: state.limiter.take_denied() }
}

async fn run(store: &mut Store<State>, pre: &InstancePre<State>) -> wasmtime::Result<()> {
    let instance = pre.instantiate_async(&mut *store).await?;
    store.data_mut().memory = instance.get_memory(&mut *store, MEMORY);
    let start = instance.get_typed_func::<(), ()>(&mut *store, START)?;
    start.call_async(store, ()).await
}

impl State {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.limiter.memory_bytes()
    }

    pub(super) fn warn(&self, message: &str) {
        self.log.lock().line(LogLevel::Warn, message);
    }

    /// Restarts the guest's time budget, with `budget` as its limit.
    pub(super) fn begin_time(&mut self, budget: Duration) {
        self.limiter.started();
        self.ticks.budget = budget;
        self.ticks.restart();
    }

    /// Starts a batch. Errors from before the batch must not explain its failure.
    pub(super) fn begin(&mut self, job: Box<Job>) {
        self.registry_call = None;
        self.limiter.take_denied();
        self.stderr.forget_last_lines();
        self.job = Some(job);
    }

    /// Returns the last lines written to standard error, and a hint if a call of the schema registry may have caused
    /// the failure.
    fn stderr_tail(&mut self) -> Option<String> {
        let words = self.stderr.take_last_lines();
        let Some(function) = self.registry_call else { return words };
        let hint = format!("{function} was called, and this node has no schema registry");
        Some(words.map_or_else(|| hint.clone(), |words| format!("{words}; {hint}")))
    }
}
