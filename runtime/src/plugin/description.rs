//! The exports of `sdk/wit/0.6/plan`: a plugin's description of itself, and of a change.

use std::time::Duration;

use millstream_description::{Description, Effect, Ends};
use serde::de::DeserializeOwned;
use wasmtime::Store;
use wasmtime::component::{Instance, InstancePre};

use super::call::{classify, timed};
use super::instance::{InstanceConfig, store};
use super::{ComponentPre, Plugin, Pre, StoreData, Ticks};
use crate::engine::Place;
use crate::limits::PluginLimits;
use crate::outputs::cut;

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.6/plan",
        world: "described",
        exports: { default: async },
    });
}

mod comparison {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.6/plan",
        world: "compared",
        exports: { default: async },
    });
}

const COMPARISON: &str = "millstream:plan/comparison@0.6.0";
const EXPORT: &str = "millstream:plan/description@0.6.0";
const BYTES_MAX: usize = 8192;

impl Plugin {
    /// True if the plugin exports a description.
    pub fn has_description(&self) -> bool {
        self.instance_pre().is_some_and(|pre| pre.component().get_export_index(None, EXPORT).is_some())
    }

    /// True if the plugin can say what a change does to its state.
    pub fn has_comparison(&self) -> bool {
        self.instance_pre().is_some_and(|pre| pre.component().get_export_index(None, COMPARISON).is_some())
    }

    /// Returns the description of a transform, or the reason why it gives none.
    pub(crate) async fn describe(&self, config: InstanceConfig) -> Result<Description, String> {
        let limits = config.limits.clone();
        let (mut store, instance, mut place) = self.without_init(config).await?;
        describe(&mut store, &instance, &mut place, &limits).await
    }

    /// Returns the effects of a transform on the state of an earlier version.
    pub(crate) async fn compare(&self, config: InstanceConfig, earlier: &str) -> Result<Vec<Effect>, String> {
        let budget = config.limits.init_timeout();
        let text = config.config.clone();
        let (mut store, instance, mut place) = self.without_init(config).await?;
        let exports =
            comparison::Compared::new(&mut store, &instance).map_err(|error| cut(&format!("{error:#}")))?;
        let call = exports.millstream_plan_comparison().call_compare(&mut store, &text, earlier);
        answer(timed(budget, &mut place, call).await, &mut store, budget)
    }

    async fn without_init(
        &self,
        config: InstanceConfig,
    ) -> Result<(Store<StoreData>, Instance, Place), String> {
        let pre = self.instance_pre().filter(|_| self.runner().is_none()).ok_or("it is not a transform")?;
        let budget = config.limits.init_timeout();
        let mut place = self.engine.cores.place();
        let mut store = store(self, config, Ticks::new(place.held(), budget));
        match timed(budget, &mut place, pre.instantiate_async(&mut store)).await {
            Ok(instance) => Ok((store, instance, place)),
            Err(error) => Err(classify(&error, &mut store, budget).to_string()),
        }
    }

    pub(super) fn instance_pre(&self) -> Option<&InstancePre<StoreData>> {
        match &self.pre {
            Pre::Component(ComponentPre::TransformBatch(pre)) => Some(pre.instance_pre()),
            Pre::Component(ComponentPre::Transform(pre)) => Some(pre.instance_pre()),
            Pre::Runner(pre) => Some(pre.instance_pre()),
            Pre::Component(ComponentPre::V0_1(_)) | Pre::Redpanda(_) => None,
        }
    }
}

pub(crate) async fn describe(
    store: &mut Store<StoreData>,
    instance: &Instance,
    place: &mut Place,
    limits: &PluginLimits,
) -> Result<Description, String> {
    let exports =
        bindings::Described::new(&mut *store, instance).map_err(|error| cut(&format!("{error:#}")))?;
    let config = store.data().host().config.to_string();
    let budget = limits.init_timeout();
    let call = exports.millstream_plan_description().call_describe(&mut *store, &config);
    let mut description: Description = answer(timed(budget, place, call).await, store, budget)?;
    let reason = if let Ends::Never(reason) = &mut description.ends { Some(reason) } else { None };
    for text in description.warning.iter_mut().chain(reason) {
        *text = cut(&store.data().host().mask(text));
    }
    Ok(description)
}

fn answer<T: DeserializeOwned>(
    call: wasmtime::Result<Result<String, String>>,
    store: &mut Store<StoreData>,
    budget: Duration,
) -> Result<T, String> {
    let read = match call {
        Ok(Ok(json)) if json.len() > BYTES_MAX => {
            Err(format!("it has {} bytes, more than {BYTES_MAX}", json.len()))
        }
        Ok(json) => json.and_then(|json| serde_json::from_str(&json).map_err(|error| error.to_string())),
        Err(error) => Err(classify(&error, store, budget).to_string()),
    };
    read.map_err(|reason| cut(&store.data().host().mask(&reason)))
}
