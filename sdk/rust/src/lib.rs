//! Write Millstream plugins in Rust.
//!
//! A transform gets one record after the other, and decides what happens to each:
//!
//! ```
//! use millstream_sdk::prelude::*;
//!
//! #[transform]
//! fn hello(record: Record, out: &mut Output) -> Result<()> {
//!     out.record(&record).value(format!("hello, {}", record.text()?)).emit()
//! }
//! ```
//!
//! - A record without an output is dropped. [`Output::keep`] passes it on as it is, at almost no cost.
//!   [`Output::record`] makes a new record from it.
//! - To change some fields of a JSON value and leave the others as they are, use [`Record::json_object`].
//!   [`JsonFields`] finds fields that the configuration names, and [`Expected`] reports one that no record has.
//! - [`JsonWriter`] and [`find_byte`] make parsers of text fast.
//! - An `Err` rejects this record, with its reason, and discards its outputs. `?` converts any error and any text to a
//!   rejection. [`Error::retry`] and [`Error::stop`] affect the whole batch.
//! - With `counts: &mut State<u64>` as a further parameter, the transform remembers values by key, and with `timers:
//!   &mut Timers`, it is called again at a later time: see [`state`]. [`window`] groups records by their time.
//! - With configuration, take it as `config: &Config`, or write `#[transform] impl Transform for …`: see [`Transform`].
//! - [`log`], [`metrics`] and, if it is granted, [`secret`] call the host.
//! - Plugins that produce or consume by themselves are functions with `#[source]` or `#[sink]`: see [`run`].
//! - [`registry`] reads Avro, Protobuf and JSON schemas from the cluster's schema registry.
//! - [`schema`] derives a JSON Schema of the configuration, for editors.
//! - [`units`] reads times like `30s` and sizes like `50MiB` from the configuration.
//! - [`testing`] runs a transform with plain `cargo test`, without WebAssembly.
//!
//! `cargo build --release --target wasm32-wasip2` builds the plugin from a crate with `crate-type = ["cdylib"]`. It
//! exports the contract's form `transform-batch`. With `#[transform(typed)]`, it exports `transform` instead. That form
//! copies every record on its own, and exists for measurements and tests.

#![warn(missing_docs)]

// `#[transform]` uses the name of this crate, as in a plugin.
#[cfg(test)]
extern crate self as millstream_sdk;

pub mod log;
pub mod metrics;
pub mod prelude;
pub mod registry;
pub mod run;
pub mod schema;
pub mod state;
#[cfg(not(target_family = "wasm"))]
pub mod testing;
pub mod units;
pub mod window;

mod error;
mod expected;
mod instance;
mod json;
mod output;
mod payload;
mod record;
mod search;
mod transform;

#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod guest;

pub use error::{Error, Result};
pub use expected::Expected;
pub use json::{
    Decimal, JSON_LEVELS_MAX, JsonFields, JsonObject, JsonWriter, check_json_nesting, json_members, json_text,
};
pub use millstream_sdk_macros::{ConfigSchema, sink, source, transform};
pub use output::{Output, RecordBuilder};
pub use payload::Payload;
pub use record::{Header, Headers, Position, Record};
pub use run::{Message, Outgoing, Sink, Source, secret};
pub use schema::ConfigSchema;
pub use search::find_byte;
pub use state::{Clock, State, Timer, Timers};
pub use transform::{NoConfig, Transform};

// The code that `#[transform]` expands to. A plugin has exports only if there is a host to call them.
#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub use guest::{export_batch as __export_batch, export_typed as __export_typed};

#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __export_batch {
    ($transform:ident) => {
        const _: () = $crate::__is_transform::<$transform>();
    };
}

#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __export_typed {
    ($transform:ident) => {
        const _: () = $crate::__is_transform::<$transform>();
    };
}

#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __export_run {
    ($config:ty, $run:expr $(, $check:expr, $stop_warning:expr)?) => {
        const _: fn(&$config) -> $crate::Result<()> = $run;
        $(
            const _: fn(&$config) -> Option<$crate::run::connector::Check> = $check;
            const _: fn(&$config) -> Option<String> = $stop_warning;
        )?
    };
}

/// Uses a transform in native builds as its export does. Otherwise it would be dead code there.
#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
pub const fn __is_transform<T: Transform>() {}
