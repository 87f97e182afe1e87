//! Finds the stages that begin to delete the rows that they drop. Their outputs still have the rows that they have dropped
//! so far, until a build compares them with the input.

use std::collections::BTreeSet;

use super::building::Building;
use super::{Checked, Checker};
use crate::client_ids::RESET_CLIENT_ID;
use crate::offsets::has_records;
use crate::problems::warning_at;
use crate::proposal::scope::Change;
use crate::stored::parts::Part;
use crate::stored::works::stages_of;

impl Checker {
    /// Returns the names of those that have written a record.
    pub(super) async fn with_earlier_drops(&self, change: &Change) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for part in change.new.parts.iter().filter(|part| begins_to_delete(change, part)) {
            if has_records(&change.snapshot, &self.node.cluster(RESET_CLIENT_ID), &part.to).await {
                found.insert(part.name.clone());
            }
        }
        found
    }

    /// Warns of those that the file's build does not mend. They need `--force`, unless the user has asked for a swap.
    pub(super) async fn check_earlier_drops(&self, checked: &mut Checked, building: Building) {
        let Some(document) = checked.document.as_ref().filter(|_| !checked.is_stored) else { return };
        let Ok(change) = Change::new(&self.node, document) else { return };
        let names = self.with_earlier_drops(&change).await;
        let new = &change.new;
        for part in new.parts.iter().filter(|part| names.contains(&part.name)) {
            if checked.build.as_ref().is_some_and(|build| build.parts.contains(&part.name)) {
                continue;
            }
            let message = format!(
                "stage {:?} now deletes the rows that it drops, but not those that it has dropped so far",
                part.name
            );
            let remedy = format!(
                "after an apply with --swap, pause the pipeline and run `millstream pipeline reset {} --to beginning`",
                new.spec.name
            );
            if building != Building::Never {
                checked.harms.push(checked.validated.problems.len());
            }
            checked.validated.problems.push(warning_at(&new.spec.file, part.place, message, Some(remedy)));
        }
    }
}

fn begins_to_delete(change: &Change, part: &Part) -> bool {
    let (Some(plan), Some(old)) = (&change.new.spec.plan, change.old_part(part)) else { return false };
    // The planner warns of a legacy stage. A new output has no old rows.
    !part.rules.is_legacy()
        && old.to == part.to
        && stages_of(&change.old.spec, &old.name).any(|applied| plan.adds_deletes(&part.name, applied))
}
