//! The names that most plugins need: `use millstream_sdk::prelude::*`.

pub use crate::{
    Clock, ConfigSchema, Error, Message, NoConfig, Outgoing, Output, Record, Result, Sink, Source, State,
    Timers, Transform, log, metrics, sink, source, transform,
};
