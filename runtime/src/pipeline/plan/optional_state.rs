//! Lets a plugin whose state is optional run in the places where a plugin with state is refused.

use millstream_description::Description;
use millstream_port::Delivery;

use super::super::problem::Problems;
use super::super::spec::StageDefinition;
use crate::batch::Position;

pub(super) fn remove_impossible_state(
    part: &StageDefinition,
    plugins: &mut [Description],
    problems: &mut Problems,
) {
    for (at, used) in part.plugins.iter().enumerate() {
        let is_possible = part.position == Position::Stream
            && part.delivery == Delivery::ExactlyOnce
            && plugins.iter().filter(|plugin| plugin.has_state).count() < 2
            && (at == 0 || (part.to.len() < 2 && !part.reading.has_by));
        if plugins[at].state_is_optional && !is_possible {
            plugins[at].has_state = false;
            plugins[at].groups = None;
            let message = format!(
                "plugin {:?} gets no state in {:?}, so it leaves out the results that need state",
                used.name, part.name
            );
            let remedy = "if you need them, give it a stage of its own, with exactly-once delivery";
            problems.warning(used.place, message, Some(remedy.to_owned()));
        }
    }
}
