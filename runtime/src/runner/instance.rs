//! A live instance of a producer or consumer plugin: one Store, whose `run` continues until the plugin returns or is
//! terminated.

mod calls;
mod cleanup;
mod connector;
pub(super) mod copies;
mod directories;
mod http;
mod http_calls;
mod imports;
mod queue;
mod resources;
mod tcp;

use std::any::Any;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use wasmtime::component::{HasSelf, Instance, Linker};
use wasmtime::{Result, Store};

use self::http::Http;
use super::session::Session;
use crate::engine::{EngineState, Place};
use crate::environment::Directory;
use crate::limits::PluginLimits;
use crate::outputs::cut;
use crate::plugin::bindings::{self, RunError, Runner, RunnerPre};
use crate::plugin::{
    HostState, InstanceConfig, InstanceUsage, Plugin, PluginError, RunnerData, StartError, StoreData, Ticks,
    Turn, classify, limited_store, link_schemas, within,
};

/// A turn is the work between two waits. A plugin that never waits has a turn counted at this age, so that metrics show
/// it.
const TURN_TIME_MAX: Duration = Duration::from_secs(1);

/// The data of a Store.
struct RunnerState {
    host: HostState,
    session: Session,
    files_open: usize,
    /// The granted directories that the instance has used, by name.
    directories: BTreeMap<String, Arc<Directory>>,
    /// False during `init`, which must not wait.
    is_running: bool,
    turn: Turn,
    /// The thread's CPU time at the end of the last poll.
    cpu_at_poll: Duration,
    http: Http,
    /// A permit for each TCP connection that the instance may open.
    connections: Arc<Semaphore>,
    /// True if its last attempt to open one has failed.
    is_unreachable: bool,
}

/// A live instance.
pub(crate) struct RunnerInstance {
    store: Store<StoreData>,
    place: Place,
    instance: Instance,
    exports: Runner,
    limits: PluginLimits,
    /// Keeps the engine's epoch thread alive, on which all time limits depend.
    _engine: Arc<EngineState>,
}

/// The result of `run`.
pub(crate) enum RunEnd {
    Done,
    Retry(String),
    Stop(String),
    Crashed(PluginError),
}

impl RunnerInstance {
    /// Instantiates `plugin`, and calls its `init` with its configuration. An error returns the session.
    pub(crate) async fn start(
        plugin: &Plugin,
        config: InstanceConfig,
        session: Session,
        is_only_described: bool,
    ) -> std::result::Result<Self, (Box<Session>, StartError)> {
        let Some(pre) = plugin.runner() else { return Err((Box::new(session), StartError::Role)) };
        let (limits, clock) = (config.limits.clone(), Arc::clone(&config.clock));
        let account = session.shared.cpu_account(session.plugin());
        let usage = InstanceUsage::new(session.shared.usage(0), account, 0);
        let turn = Turn::new(usage, clock);
        let mut place = plugin.engine.cores.place();
        let ticks = Ticks::new(place.held(), limits.init_timeout());
        let host = HostState::new(&plugin.engine.memory, config, ticks);
        let state = RunnerState {
            http: Http::new(&session, &host, limits.http_requests_max),
            host,
            session,
            connections: Arc::new(Semaphore::new(tcp::CONNECTIONS_MAX)),
            is_unreachable: false,
            files_open: 0,
            directories: BTreeMap::new(),
            is_running: false,
            turn,
            cpu_at_poll: Duration::ZERO,
        };
        let mut store = limited_store(plugin, StoreData::Runner(Box::new(state)), &limits);
        let budget = limits.init_timeout();
        let error = match within(budget, &mut place, instantiate(&mut store, pre, is_only_described)).await {
            Some(Ok((instance, exports, Ok(())))) => {
                let host = store.data_mut().host_mut();
                host.limiter.started();
                host.ticks.budget = limits.call_timeout();
                host.begin_time();
                let engine = Arc::clone(&plugin.engine);
                return Ok(Self { store, place, instance, exports, limits, _engine: engine });
            }
            Some(Ok((_, _, Err(reason)))) => {
                StartError::ConfigRefused { reason: cut(&store.data().host().mask(&reason)) }
            }
            Some(Err(error)) if StartError::is_no_room(&error) => StartError::no_room(&error),
            Some(Err(error)) => StartError::failed(classify(&error, &mut store, budget)),
            None => StartError::failed(PluginError::Timeout { budget }),
        };
        Err((Box::new(into_state(store.into_data()).session), error))
    }

    pub(crate) async fn describe(
        &mut self,
    ) -> std::result::Result<millstream_description::Description, String> {
        crate::plugin::describe(&mut self.store, &self.instance, &mut self.place, &self.limits).await
    }

    /// Calls the plugin's `run`. The guest yields at every tick, so this future can be dropped.
    pub(crate) async fn run(&mut self) -> RunEnd {
        let state = state_mut(self.store.data_mut());
        state.http.requests.has_begun = true;
        state.is_running = true;
        // CPU time of earlier instances and of this one's start is paid for first.
        state.turn.charge();
        state.pay_cpu_debt().await;
        let run = self.exports.millstream_plugin_run();
        let ended = {
            let mut computing = self.place.computing();
            let mut running = pin!(run.call_run(&mut self.store));
            poll_fn(|context| computing.poll(context, running.as_mut())).await
        };
        match ended {
            Ok(Ok(())) => RunEnd::Done,
            Ok(Err(RunError::Retry(reason))) => RunEnd::Retry(cut(&self.store.data().host().mask(&reason))),
            Ok(Err(RunError::Stop(reason))) => RunEnd::Stop(cut(&self.store.data().host().mask(&reason))),
            Err(error) => {
                state_mut(self.store.data_mut()).end_turn(true);
                let budget = self.limits.call_timeout();
                RunEnd::Crashed(classify(&error, &mut self.store, budget))
            }
        }
    }

    pub(crate) fn session(&mut self) -> &mut Session {
        &mut state_mut(self.store.data_mut()).session
    }

    pub(crate) fn into_session(self) -> Session {
        into_state(self.store.into_data()).session
    }
}

async fn instantiate(
    store: &mut Store<StoreData>,
    pre: &RunnerPre<StoreData>,
    is_only_described: bool,
) -> Result<(Instance, Runner, std::result::Result<(), String>)> {
    let instance = pre.instance_pre().instantiate_async(&mut *store).await?;
    let exports = Runner::new(&mut *store, &instance)?;
    // Without a node, `init` would miss its secrets and files.
    if is_only_described {
        return Ok((instance, exports, Ok(())));
    }
    let config = Arc::clone(&store.data().host().config);
    let answer = exports.millstream_plugin_run().call_init(&mut *store, &config).await?;
    Ok((instance, exports, answer))
}

/// Returns the state of a source or sink. Only they are linked with functions that call this.
fn state_mut(data: &mut StoreData) -> &mut RunnerState {
    let StoreData::Runner(state) = data else {
        unreachable!("transforms are not linked with the functions of sources and sinks")
    };
    let state: &mut dyn Any = &mut **state;
    state.downcast_mut::<RunnerState>().expect("there is one kind of it")
}

fn into_state(data: StoreData) -> RunnerState {
    let StoreData::Runner(state) = data else { unreachable!("a runner's store has a runner's state") };
    let state: Box<dyn Any> = state;
    *state.downcast::<RunnerState>().expect("there is one kind of it")
}

impl RunnerData for RunnerState {
    fn host(&self) -> &HostState {
        &self.host
    }

    fn host_mut(&mut self) -> &mut HostState {
        &mut self.host
    }

    fn host_and_turn(&mut self) -> (&mut HostState, &mut Turn) {
        (&mut self.host, &mut self.turn)
    }

    fn waited(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.host.begin_time();
            self.pay_cpu_debt().await;
        })
    }
}

impl RunnerState {
    fn end_turn(&mut self, is_failed: bool) {
        let memory_bytes = self.host.limiter.memory_bytes();
        self.turn.end(memory_bytes, is_failed);
        self.turn.charge();
    }

    /// Starts a new time slice for the guest, because it called the host. A plugin that has used up its CPU
    /// share waits first. If it has polled records to commit, that wait starts only after half of its time is used.
    async fn begin_call(&mut self) {
        self.count_long_turn();
        self.turn.charge();
        if self.turn.is_in_debt() {
            if self.session.input.has_uncommitted() && self.host.ticks.is_half_left() {
                return;
            }
            self.pay_cpu_debt().await;
        }
        self.host.begin_time();
    }

    /// The same for a host call that takes almost no time. It acts at most once per slice of the processor, which saves
    /// reads of the clocks.
    async fn begin_short_call(&mut self) {
        if self.host.ticks.is_a_slice_used() {
            self.begin_call().await;
        }
    }

    /// Starts a new time slice for the guest before a commit, a write or a wait. The caller must call `pay_cpu_debt`
    /// afterwards.
    fn begin_slow_call(&mut self) {
        self.host.begin_time();
        self.count_long_turn();
        self.turn.charge();
    }

    /// Ends a turn that has become too long, so that a plugin that never waits appears in the metrics.
    fn count_long_turn(&mut self) {
        if self.turn.clock.monotonic().saturating_sub(self.turn.began) > TURN_TIME_MAX {
            self.end_turn(false);
            self.turn.begin(0);
        }
    }

    /// Waits until the plugin's CPU share allows more work, or until the instance is to stop.
    async fn pay_cpu_debt(&mut self) {
        if !self.is_running || !self.turn.is_in_debt() {
            return;
        }
        self.session.flush_before_wait().await;
        let before = self.turn.clock.monotonic();
        let paid = self.session.unless_stopped(self.turn.usage.pay(&self.turn.clock));
        self.session.rounds.ending.run_until_cancelled(paid).await;
        // The wait is no part of the turn.
        self.turn.began += self.turn.clock.monotonic().saturating_sub(before);
    }
}

/// Links the interfaces that sources and sinks may import beside WASI.
pub(crate) fn link_runner(linker: &mut Linker<StoreData>) -> Result<()> {
    use bindings::imports;

    wasmtime_wasi_http::p2::add_only_http_to_linker_async(linker)?;
    resources::link(linker)?;
    connector::link(linker)?;
    bindings::calls::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    bindings::queue::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    tcp::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    link_schemas(linker)?;
    bindings::log::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    imports::config::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::timers::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::metrics::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::producer::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::consumer::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::positions::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::http::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::files::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    directories::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)?;
    imports::secrets::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)
}
