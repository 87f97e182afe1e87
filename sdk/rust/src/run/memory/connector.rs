//! The identity and the status of a source or sink in tests.

use std::time::Duration;

use super::HOST;
use crate::Result;
use crate::run::Partition;
use crate::run::connector::{Figure, Identity};

const TEST: &str = "test";

pub(crate) fn identity() -> Identity {
    let name = || TEST.to_owned();
    Identity { cluster: name(), pipeline: name(), name: name(), group: is_sink().then(name) }
}

pub(crate) fn is_sink() -> bool {
    HOST.with_borrow(|host| host.is_sink)
}

/// A test tells the plugin to stop only by the result of a call that waits.
pub(crate) fn is_stopping() -> bool {
    false
}

pub(crate) fn finish_on_stop(_: Duration) {}

pub(crate) fn set_status(text: &str, figures: &[Figure]) {
    HOST.with_borrow_mut(|host| host.status = Some((text.to_owned(), figures.to_vec())));
}

pub(crate) fn progress_key(of: &Partition) -> Result<Option<String>> {
    let resets = HOST.with_borrow(|host| host.resets);
    let mixed = |hash: u32, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
    let topic = of.topic.bytes().fold(0, mixed);
    Ok(Some(format!("{resets:04x}{topic:08x}{:04x}", of.partition & 0xffff)))
}
