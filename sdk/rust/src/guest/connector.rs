//! The identity, the status and the diagnostics of a source or sink, in a component.

use std::time::Duration;

pub use super::bindings::connector as bindings;
pub use bindings::export_connector_world;
pub use bindings::exports::millstream::connector::diagnostics::{Finding, Guest};

use bindings::exports::millstream::connector::diagnostics;
use bindings::millstream::connector::{identity, progress, role, shutdown, status};

use super::bindings::runner::millstream::plugin::timers;
use crate::run::Partition;
use crate::run::connector::{Check, Figure, Identity, Level, Unit};
use crate::{Error, Result};

pub(crate) use role::is_sink;
pub(crate) use timers::stopping as is_stopping;

pub(crate) fn identity() -> Identity {
    let identity::Names { cluster, pipeline, name, group } = identity::get();
    Identity { cluster, pipeline, name, group }
}

pub(crate) fn finish_on_stop(time: Duration) {
    shutdown::finish_on_stop(super::tcp::millis(time));
}

pub(crate) fn set_status(text: &str, figures: &[Figure]) {
    let converted = |figure: &Figure| status::Figure {
        name: figure.name.clone(),
        value: figure.value,
        unit: match figure.unit {
            Unit::Count => status::Unit::Count,
            Unit::Bytes => status::Unit::Bytes,
            Unit::Seconds => status::Unit::Seconds,
        },
    };
    status::set(text, &figures.iter().map(converted).collect::<Vec<_>>());
}

pub(crate) fn progress_key(of: &Partition) -> Result<Option<String>> {
    match progress::key(&of.topic, of.partition) {
        Ok(key) => Ok(Some(key)),
        Err(progress::Error::NotOwned(_)) => Ok(None),
        Err(progress::Error::Stopping) => Err(Error::Stopping),
        Err(progress::Error::Invalid(text)) => Err(Error::Stop(text)),
        Err(progress::Error::Unavailable(text)) => Err(Error::Retry(text)),
    }
}

/// Converts the findings of a plugin's check for the host.
pub fn findings(check: Check) -> Vec<Finding> {
    let converted = |(level, text)| {
        let level = match level {
            Level::Ok => diagnostics::Level::Ok,
            Level::Warning => diagnostics::Level::Warning,
            Level::Error => diagnostics::Level::Error,
        };
        Finding { level, text }
    };
    check.findings.into_iter().map(converted).collect()
}
