//! The trait that a transform implements.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{Output, Record, Result};

/// A transform with configuration or fields of its own.
///
/// ```
/// use millstream_sdk::prelude::*;
///
/// #[derive(serde::Deserialize)]
/// #[serde(deny_unknown_fields)]
/// struct Config { every: u64 }
///
/// struct Sample { every: u64, seen: u64 }
///
/// #[transform]
/// impl Transform for Sample {
///     type Config = Config;
///
///     fn new(config: Config) -> Result<Self> {
///         if config.every == 0 {
///             return Err(Error::stop("`every` is 0: use 1 or more"));
///         }
///         Ok(Self { every: config.every, seen: 0 })
///     }
///
///     fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
///         self.seen += 1;
///         if self.seen % self.every == 0 {
///             out.keep(&record);
///         }
///         Ok(())
///     }
/// }
/// ```
///
/// Each task of the stage has one instance, and a task processes several partitions. The fields of an instance are lost
/// when the stage stops, when it is deployed again, and when a call traps, and they are not part of the batch's commit.
/// So keep in them only what may start again from nothing, and the rest in a [`State`](crate::State).
pub trait Transform: Sized + 'static {
    /// The pipeline's `config:`. If the pipeline has none, it is read from an empty object. `()` takes none. Let serde
    /// deny unknown fields, as [`NoConfig`] does, so that a misspelt key is an error when the pipeline is applied.
    type Config: DeserializeOwned;

    /// Makes an instance. This also checks a pipeline before it is applied: an error refuses the configuration, and its
    /// reason is shown. So name the key and its valid values.
    fn new(config: Self::Config) -> Result<Self>;

    /// Sees the records of a batch before the first one is processed, to start their [calls](crate::calls). It must not use
    /// state, which would not be rolled back with a rejected record.
    fn begin_batch<'a>(&mut self, _records: impl Iterator<Item = Record<'a>>) {}

    /// Decides what happens to one record. A record without an output is dropped.
    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()>;

    /// Sees all records of a batch again after the last one, to write outputs that stand for several. No output may be made
    /// from a rejected record. An error discards the whole call, and a rejection stops the stage.
    fn end_batch<'a>(
        &mut self,
        _records: impl Iterator<Item = Record<'a>>,
        _out: &mut Output<'_>,
    ) -> Result<()> {
        Ok(())
    }
}

/// The configuration of a transform that has none: any key is an error.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoConfig {}
