//! Contract 0.1, for plugins that were built before version 0.2. Its transforms differ in one point: they do not get
//! the position in the path of the records. This module stays as it is when the contract changes.

use wasmtime::component::{ComponentExportIndex, Func, HasSelf, InstancePre, Linker};
use wasmtime::{Result, Store, error::Context as _};

use super::bindings::BatchOutput as PackedOutput;
use super::bindings::transform::{BatchOutput as TypedOutput, Message};
use super::bindings::types::BatchError;
use super::host::HostState;
use super::instance::Answer;
use super::log::LogLevel;
use super::store::StoreData;
use crate::batch::InputBatch;
use crate::engine::{Interface, TRANSFORM_BATCH_V0_1, TRANSFORM_V0_1};

/// Bindings of the host's functions and of a transform's parameters.
mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.1",
        world: "batch-transformer",
        exports: { default: async },
        ownership: Borrowing { duplicate_if_necessary: true },
    });
}

use bindings::millstream::plugin::log;
use bindings::millstream::plugin::types::BatchInfo;

pub(super) fn add_to_linker(linker: &mut Linker<StoreData>) -> Result<()> {
    log::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)
}

impl log::Host for HostState {
    fn log(&mut self, level: log::Level, message: String) {
        let level = match level {
            log::Level::Trace => LogLevel::Trace,
            log::Level::Debug => LogLevel::Debug,
            log::Level::Info => LogLevel::Info,
            log::Level::Warn => LogLevel::Warn,
            log::Level::Error => LogLevel::Error,
        };
        self.log_line(level, &message);
    }
}

/// A linked transform, with the indexes of its exports.
#[derive(Clone)]
pub(super) struct TransformPre {
    pre: InstancePre<StoreData>,
    pub(super) interface: Interface,
    init: ComponentExportIndex,
    transform: ComponentExportIndex,
}

/// The functions of one instance. Their parameters differ from those of contract 0.2, their return values do not.
pub(super) struct Transform {
    interface: Interface,
    transform: Func,
}

impl TransformPre {
    pub(super) fn new(pre: InstancePre<StoreData>, interface: Interface) -> Result<Self> {
        let name = match interface {
            Interface::TransformBatch => TRANSFORM_BATCH_V0_1,
            Interface::Transform => TRANSFORM_V0_1,
        };
        let component = pre.component();
        let export = component.get_export_index(None, name).with_context(|| format!("no export {name}"))?;
        let function = |function: &str| {
            let index = component.get_export_index(Some(&export), function);
            index.with_context(|| format!("{name} has no function {function}"))
        };
        let (init, transform) = (function("init")?, function("transform")?);
        Ok(Self { pre, interface, init, transform })
    }

    pub(super) async fn start(
        &self,
        store: &mut Store<StoreData>,
        config: &str,
    ) -> Result<(Transform, Result<(), String>)> {
        let instance = self.pre.instantiate_async(&mut *store).await?;
        let init = instance.get_typed_func::<(&str,), (Result<(), String>,)>(&mut *store, &self.init)?;
        let transform = instance.get_func(&mut *store, self.transform).context("no function transform")?;
        let (answer,) = init.call_async(&mut *store, (config,)).await?;
        Ok((Transform { interface: self.interface, transform }, answer))
    }
}

impl Transform {
    pub(super) fn is_typed(&self) -> bool {
        matches!(self.interface, Interface::Transform)
    }

    pub(super) async fn call(
        &self,
        store: &mut Store<StoreData>,
        input: &InputBatch,
    ) -> Result<Result<Answer, BatchError>> {
        let info = batch_info(input);
        match self.interface {
            Interface::TransformBatch => {
                type Output = (Result<PackedOutput, BatchError>,);
                let call = self.transform.typed::<(BatchInfo<'_>, &[u8]), Output>(&*store)?;
                let (output,) = call.call_async(store, (info, &*input.section)).await?;
                Ok(output.map(Answer::Packed))
            }
            Interface::Transform => {
                type Output = (Result<TypedOutput, BatchError>,);
                let keys = super::typed::header_keys(input);
                let headers = super::typed::headers(input, &keys);
                let messages = super::typed::messages(input, &headers);
                let call = self.transform.typed::<(BatchInfo<'_>, &[Message<'_>]), Output>(&*store)?;
                let (output,) = call.call_async(store, (info, &*messages)).await?;
                Ok(output.map(Answer::Typed))
            }
        }
    }
}

fn batch_info(input: &InputBatch) -> BatchInfo<'_> {
    BatchInfo {
        topic: input.source_topic(),
        partition: input.partition.unsigned_abs(),
        base_offset: input.base_offset,
        base_timestamp: input.base_timestamp,
        append_time: input.append_time,
        record_count: input.count(),
    }
}
