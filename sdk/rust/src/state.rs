//! The state of a transform: values by key, and timers.
//!
//! ```
//! use millstream_sdk::prelude::*;
//!
//! #[transform]
//! fn count(record: Record, out: &mut Output, counts: &mut State<u64>) -> Result<()> {
//!     let count = counts.update(record.key(), |count| count.unwrap_or(0) + 1)?;
//!     out.record(&record).value(count.to_string()).emit()
//! }
//! # use millstream_sdk::testing::{Harness, Input};
//! # let mut harness = Harness::<count>::new("null").unwrap();
//! # let outcome = harness.run(["a", "b", "a"].map(|key| Input::null().key(key))).unwrap();
//! # assert_eq!(outcome.outputs[2].text(), "2");
//! # assert_eq!(harness.state("counts")["a"], "2");
//! ```
//!
//! A function can have any number of [`State`] parameters, each with the name of its store, and one of [`Timers`]. An
//! `impl Transform` has them as fields, which it opens in `new`:
//!
//! ```
//! use millstream_sdk::prelude::*;
//!
//! struct Count { counts: State<u64> }
//!
//! #[transform]
//! impl Transform for Count {
//!     type Config = NoConfig;
//!
//!     fn new(_: NoConfig) -> Result<Self> {
//!         Ok(Self { counts: State::open("counts")? })
//!     }
//!
//!     fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
//!         let count = self.counts.update(record.key(), |count| count.unwrap_or(0) + 1)?;
//!         out.record(&record).value(count.to_string()).emit()
//!     }
//! }
//! # use millstream_sdk::testing::{Harness, Input};
//! # let mut harness = Harness::<Count>::new("null").unwrap();
//! # harness.run([Input::null().key("a")]).unwrap();
//! # assert_eq!(harness.state("counts")["a"], "1");
//! ```
//!
//! - State belongs to a partition of the stage's input: records of another partition don't see it. So records that
//!   share state must have the same key in the topic.
//! - The changes count together with the outputs and the offsets of the batch, or not at all. The changes of a rejected
//!   record are rolled back.
//! - Values are JSON text. With [`Bytes`], they are bytes as they are.
//! - Only stages have state: on an ingest or a view, `open` fails.

mod cache;
mod dropped;
mod entries;
mod format;
mod instance;
mod key;
mod store;
mod timers;
mod value;
mod watched;

pub use entries::Entries;
pub use format::Format;
pub use instance::Upcoming;
pub use key::Key;
pub use store::State;
pub use timers::{Clock, Timer, Timers};
pub use value::{Bytes, Value};

pub(crate) use instance::{InstanceState, Records};
pub(crate) use key::required;
pub(crate) use timers::KeyedTimer;

#[cfg(target_family = "wasm")]
use crate::guest::state as host;
#[cfg(not(target_family = "wasm"))]
use crate::run::memory::state as host;

use crate::Result;

/// A parameter of a transform function that is opened by its name.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "a transform function has no parameter of type `&mut {Self}`",
    label = "expected `&mut State<…>` or `&mut Timers`"
)]
pub trait Parameter: Sized {
    /// Opens it. `name` is the parameter's name.
    fn open(name: &str) -> Result<Self>;
}

impl<T: Value> Parameter for State<T> {
    fn open(name: &str) -> Result<Self> {
        Self::open(name)
    }
}

impl Parameter for Timers {
    fn open(_: &str) -> Result<Self> {
        Self::open()
    }
}

#[cfg(test)]
mod tests;
