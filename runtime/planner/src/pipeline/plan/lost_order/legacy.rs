//! Warns of the orders that parts with the legacy rules lose.

use millstream_description::Waits;

use super::super::super::order::{is_gathered_later, spreads_results};
use super::super::super::problem::Place;
use super::super::spreading::Spreading;

/// `warn` gets a place, the reason and the remedy.
pub(super) fn check(own: Spreading<'_>, mut warn: impl FnMut(Place, String, &str)) {
    for part in own.spec.stages.iter().filter(|part| part.reading.rules.is_legacy()) {
        let name = part.name_in_file();
        if spreads_results(part) && own.spreads(part) && is_gathered_later(own.spec, part) {
            let reason = format!("behind stage {name:?}: it gives new keys to the results of its state");
            warn(part.place, reason, "set the keys in a stage of their own");
        }
        let has_numbers = part.descriptions().any(|of| of.needs_order);
        let sorting = part.descriptions().find(|of| of.waits == Waits::ForOrder);
        let sorting = sorting.filter(|_| !has_numbers && part.sql.is_none());
        if let Some(before) = sorting.and_then(|plugin| own.ways_to(part, plugin).spreader) {
            let reason = format!("behind stage {before:?}, and stage {name:?} takes them as they arrive");
            warn(part.place, reason, "if that matters, put branches, new keys and wider topics behind it");
        }
    }
}
