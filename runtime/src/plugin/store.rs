//! The data of a component's Store. Transforms, sources and sinks share one type, so that the functions of wasmtime
//! and WASI are compiled only once.

use std::any::Any;

use futures_util::future::BoxFuture;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::{WasiCtxView, WasiView};

use super::host::HostState;
use super::turn::Turn;

/// See the module's documentation.
pub(crate) enum StoreData {
    Transform(Box<HostState>),
    /// A source or sink.
    Runner(Box<dyn RunnerData>),
}

/// Store data of a source or sink: the host state, and the state of the module that runs the plugin.
pub(crate) trait RunnerData: Any + Send {
    fn host(&self) -> &HostState;

    fn host_mut(&mut self) -> &mut HostState;

    fn host_and_turn(&mut self) -> (&mut HostState, &mut Turn);

    /// Restarts the guest's time budget after a WASI call that had to wait.
    fn waited(&mut self) -> BoxFuture<'_, ()>;
}

impl StoreData {
    pub(crate) fn host(&self) -> &HostState {
        match self {
            Self::Transform(host) => host,
            Self::Runner(runner) => runner.host(),
        }
    }

    pub(crate) fn host_mut(&mut self) -> &mut HostState {
        match self {
            Self::Transform(host) => host,
            Self::Runner(runner) => runner.host_mut(),
        }
    }

    pub(crate) fn table(&mut self) -> &mut ResourceTable {
        &mut self.host_mut().table
    }

    /// Returns the host state, and the turn if the plugin is a source or sink.
    pub(super) fn host_and_turn(&mut self) -> (&mut HostState, Option<&mut Turn>) {
        match self {
            Self::Transform(host) => (host, None),
            Self::Runner(runner) => {
                let (host, turn) = runner.host_and_turn();
                (host, Some(turn))
            }
        }
    }

    /// Restarts the time budget of a source or sink after a WASI call that had to wait.
    pub(super) async fn waited(&mut self) {
        match self {
            Self::Transform(_) => {}
            Self::Runner(runner) => runner.waited().await,
        }
    }
}

impl WasiView for StoreData {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.host_mut().ctx()
    }
}
