//! The limit on the state of all pipelines whose names have a prefix. It holds back only changes that make the state larger.

use std::ops::ControlFlow;

use millstream_port::StateError;

use super::changes::Changes;
use super::copy::LocalCopy;
use super::local_store::LocalStore;
use crate::limits::prefix_limit_reached;

/// Returns the reason why the changes of a copy have to wait, if they do. `growth` returns the bytes that they add. Blocks.
pub(super) fn lack_of_room(
    copy: &LocalCopy,
    changes: &Changes,
    growth: impl FnOnce() -> Result<u64, StateError>,
) -> Result<Option<String>, StateError> {
    let (budget, pipeline) = (&copy.account.budget, &copy.of.pipeline);
    if changes.is_empty() || budget.exceeded_limit(pipeline, changes.bytes() as u64).is_none() {
        return Ok(None);
    }
    let growth = growth()?;
    let exceeded = || budget.exceeded_limit(pipeline, growth).filter(|_| growth > 0);
    let Some((prefix, _)) = exceeded() else { return Ok(None) };
    // The sizes are exact when the stores are written. The owner of a store reports its errors.
    budget.unsaved_copies_of(&prefix).for_each(|copy| drop(copy.save()));
    let reason = |(prefix, bytes_max): (String, u64)| {
        prefix_limit_reached(&prefix, &format!("{bytes_max} bytes of state"), "--state SIZE")
    };
    Ok(exceeded().map(reason))
}

/// Returns the bytes that changes add to a store with `layers` above it, the latest first. Looks up each changed key.
pub(super) fn growth(
    changes: &Changes,
    layers: &[&Changes],
    store: &dyn LocalStore,
) -> Result<u64, StateError> {
    let bytes = |key: &[u8], value: Option<&[u8]>| value.map_or(0, |value| (key.len() + value.len()) as u64);
    let (mut added, mut replaced, mut stored_keys) = (0, 0, Vec::new());
    for (key, value) in changes.sorted() {
        added += bytes(key, value);
        match layers.iter().find_map(|layer| layer.get(key)) {
            Some(before) => replaced += bytes(key, before),
            None => stored_keys.push(key),
        }
    }
    store.get_each(&stored_keys, &mut |at, before| {
        replaced += bytes(stored_keys[at], Some(before));
        ControlFlow::Continue(())
    })?;
    Ok(u64::saturating_sub(added, replaced))
}
