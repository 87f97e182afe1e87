//! Rust bindings of the contract, generated from `sdk/wit/0.2`. The guest borrows the input records. The host owns
//! the records that the guest returns.

mod batch {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.2",
        world: "batch-transformer",
        exports: { default: async },
        ownership: Borrowing { duplicate_if_necessary: true },
    });
}

mod typed {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.2",
        world: "transformer",
        exports: { default: async },
        ownership: Borrowing { duplicate_if_necessary: true },
        with: {
            "millstream:plugin/types": super::batch::millstream::plugin::types,
            "millstream:plugin/log": super::batch::millstream::plugin::log,
        },
    });
}

pub(super) use batch::exports::millstream::plugin::transform_batch::BatchOutput;
pub(crate) use batch::millstream::plugin::log;
pub(super) use batch::millstream::plugin::types;
pub(super) use batch::{BatchTransformer, BatchTransformerPre};
pub(super) use typed::exports::millstream::plugin::transform;
pub(super) use typed::{Transformer, TransformerPre};

/// The imports and exports of sources and sinks. Transforms use some of the same imports.
mod run {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.2",
        world: "runner",
        imports: { default: async },
        exports: { default: async },
        with: {
            "millstream:plugin/log": super::batch::millstream::plugin::log,
            "millstream:plugin/files.file": super::super::capabilities::OpenFile,
            "millstream:plugin/secrets.secret": super::super::capabilities::SecretHandle,
        },
    });
}

pub(crate) use run::exports::millstream::plugin::run::RunError;
pub(crate) use run::millstream::plugin as imports;
pub(crate) use run::{Runner, RunnerPre};

mod caller {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.6/calls",
        world: "caller",
        imports: { default: async | trappable },
    });
}

pub(crate) use caller::millstream::calls::calls;

mod worker {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.8/queue",
        world: "worker",
        imports: { default: async },
    });
}

pub(crate) use worker::millstream::queue::queue;
