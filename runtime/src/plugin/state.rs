//! The interfaces of `sdk/wit/0.3`: stores and timers of transforms.

use std::collections::BTreeMap;

use wasmtime::component::{HasSelf, Linker};
use wasmtime::{Error, Result};

use super::error::PluginError;
use super::host::HostState;
use super::store::StoreData;
use crate::state::{CallError, StateCall, StateError, StoreFormats, Timer, TimerClock, check_store};

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.3",
        world: "state",
        imports: { default: trappable },
    });
}

use bindings::millstream::state::{stores, timers};

/// Begins the names of these interfaces.
pub(crate) const INTERFACES: &str = "millstream:state/";

/// Most stores whose formats a plugin states.
const STORES_MAX: usize = 1000;
/// Most older formats of a store.
const OLDER_MAX: usize = 1000;

/// The state of an instance: none between its calls.
#[derive(Default)]
pub(crate) struct InstanceState {
    /// The formats that the plugin has stated.
    pub(super) formats: BTreeMap<String, StoreFormats>,
    pub(super) call: Option<StateCall>,
    /// The error that has ended a call.
    failure: Option<StateError>,
}

impl InstanceState {
    /// Returns the error of the state that has ended the last call, if there is one.
    pub(super) fn take_failure(&mut self) -> Option<PluginError> {
        self.failure.take().map(|error| match error {
            StateError::Fatal(reason) => PluginError::Stop(reason),
            error => PluginError::State { reason: error.to_string() },
        })
    }

    fn call(&mut self) -> Result<&mut StateCall, stores::Error> {
        let unavailable = || stores::Error::Unavailable("state is only available in stages".to_owned());
        self.call.as_mut().ok_or_else(unavailable)
    }

    /// Returns an answer for the plugin, or ends its call.
    fn answer<T>(
        &mut self,
        work: impl FnOnce(&mut StateCall) -> Result<T, CallError>,
    ) -> Result<Result<T, stores::Error>> {
        let call = match self.call() {
            Ok(call) => call,
            Err(error) => return Ok(Err(error)),
        };
        match work(call) {
            Ok(value) => Ok(Ok(value)),
            Err(CallError::Invalid(reason)) => Ok(Err(stores::Error::Invalid(reason))),
            Err(CallError::Full(reason)) => Ok(Err(stores::Error::Full(reason))),
            Err(CallError::Failed(error)) => {
                let message = error.to_string();
                self.failure = Some(error);
                Err(Error::msg(message))
            }
        }
    }
}

pub(super) fn add_to_linker(linker: &mut Linker<StoreData>) -> Result<()> {
    stores::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)?;
    timers::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)
}

impl stores::Host for HostState {
    fn open(&mut self, store: String, format: u32, older: Vec<u32>) -> Result<Result<(), stores::Error>> {
        if !self.limiter.is_starting() {
            let reason = "the formats of stores are stated in `init`".to_owned();
            return Ok(Err(stores::Error::Unavailable(reason)));
        }
        if let Err(reason) = check_store(&store) {
            return Ok(Err(stores::Error::Invalid(reason)));
        }
        let formats = &mut self.state.formats;
        if formats.len() >= STORES_MAX || older.len() > OLDER_MAX {
            let reason = format!("the limit is {STORES_MAX} stores, each with {OLDER_MAX} older formats");
            return Ok(Err(stores::Error::Invalid(reason)));
        }
        formats.insert(store, StoreFormats { current: format, older });
        Ok(Ok(()))
    }

    fn get(
        &mut self,
        store: String,
        keys: Vec<Vec<u8>>,
    ) -> Result<Result<Vec<Option<stores::Value>>, stores::Error>> {
        let found = self.state.answer(|call| self.ticks.held.read_state(|| call.get(&store, &keys)))?;
        let value = |entry: crate::state::Entry| stores::Value { bytes: entry.bytes, format: entry.format };
        Ok(found.map(|found| found.into_iter().map(|entry| entry.map(value)).collect()))
    }

    fn scan(
        &mut self,
        store: String,
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        at_most: u32,
    ) -> Result<Result<Vec<stores::Entry>, stores::Error>> {
        let found = self.state.answer(|call| {
            self.ticks.held.read_state(|| call.scan(&store, &start, end.as_deref(), at_most))
        })?;
        let entry = |(key, entry): (Vec<u8>, crate::state::Entry)| stores::Entry {
            key,
            value: stores::Value { bytes: entry.bytes, format: entry.format },
        };
        Ok(found.map(|found| found.into_iter().map(entry).collect()))
    }

    fn write(&mut self, store: String, changes: Vec<stores::Change>) -> Result<Result<(), stores::Error>> {
        let format = self.state.formats.get(&store).map_or(0, |formats| formats.current);
        let changes = changes.into_iter().map(|change| (change.key, change.value, change.lifetime_ms));
        self.state.answer(|call| call.write(&store, format, changes.collect()))
    }
}

fn timers_from(timers: Vec<timers::Timer>) -> Vec<Timer> {
    let timer = |timer: timers::Timer| {
        let clock = match timer.clock {
            timers::Clock::Event => TimerClock::Event,
            timers::Clock::Wall => TimerClock::Wall,
        };
        Timer { clock, at: timer.at, key: timer.key }
    };
    timers.into_iter().map(timer).collect()
}

impl timers::Host for HostState {
    fn set(&mut self, timers: Vec<timers::Timer>) -> Result<Result<(), stores::Error>> {
        self.state.answer(|call| call.set_timers(&timers_from(timers)))
    }

    fn cancel(&mut self, timers: Vec<timers::Timer>) -> Result<Result<(), stores::Error>> {
        self.state.answer(|call| call.cancel_timers(&timers_from(timers)))
    }

    fn event_time(&mut self) -> Result<Result<Option<i64>, stores::Error>> {
        Ok(self.state.call().map(|call| call.event_time()))
    }
}
