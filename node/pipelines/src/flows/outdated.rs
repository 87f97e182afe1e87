//! Knows the stages whose plans don't fit their inputs, their states or their tables.

use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::{Outdated, OutdatedStages, outdated_stages};

use super::NodeFlows;
use crate::backend::{Neighbours, Snapshot};
use crate::stored::document::PIPELINE;
use crate::stored::history::{HISTORY, History, state_id};
use crate::stored::own_topics::key_of;

/// The age at which they are searched again although no pipeline has changed: a topic may be compacted by now.
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Known {
    version: u64,
    since: Duration,
    neighbours: Option<Arc<Neighbours>>,
    stages: OutdatedStages,
    history: History,
}

impl NodeFlows {
    pub(crate) fn outdated(&self, snapshot: &Snapshot, pipeline: &str, stage: &str) -> Option<Outdated> {
        let all = self.pipelines(snapshot);
        let spec = all.iter().find(|spec| spec.name == pipeline)?;
        let part = |name: &str| spec.stages.iter().find(|part| part.name == name);
        let stage = part(part(stage)?.name_in_file())?;
        let mut known = self.outdated.lock();
        let version = snapshot.newest_document(PIPELINE).max(snapshot.newest_document(HISTORY));
        let now = self.clock.monotonic();
        let neighbours = self.topics.neighbours();
        let has_news = known.neighbours.as_ref().map(Arc::as_ptr) != neighbours.as_ref().map(Arc::as_ptr);
        if known.version != version || has_news || now > known.since + AGE_MAX {
            let mut all = all.to_vec();
            let further = neighbours.iter().flat_map(|neighbours| neighbours.former_outputs.iter().cloned());
            let former_outputs = History::former_outputs(snapshot, further);
            for own in &mut all {
                own.former_outputs = Arc::clone(&former_outputs);
                own.neighbours = neighbours.as_ref().map(|neighbours| neighbours.pipelines.clone());
            }
            let stages = outdated_stages(all, &|topic, key| self.topics.config(topic, key));
            *known = Known { version, since: now, neighbours, stages, history: History::of_all(snapshot) };
        }
        let own = known.history.own_topics.get(&key_of(pipeline, &stage.stored_name(pipeline)));
        if let Some(flaw) = own.filter(|_| spec.edition > 1).and_then(|own| own.flaw(snapshot)) {
            let name = &stage.name;
            let message = format!(
                "{flaw}, so its results would be wrong: to compute them again, run `millstream pipeline rebuild {pipeline}/{name}`, or pause the pipeline and run `millstream pipeline reset {pipeline} --to beginning`; to continue with them as they are, run `millstream pipeline acknowledge {pipeline}/{name}`"
            );
            return Some(Outdated { message, stops: true });
        }
        let (unfit, fault, other_remedy) = match stage.reading.is_regrouped {
            true => (
                &known.history.of_events,
                "it reads a table, but its state was made of events",
                "write \"read: events\" in the stage",
            ),
            false => (
                &known.history.of_rows,
                "it reads events, but its state was made of the rows of a table",
                "apply the earlier file again",
            ),
        };
        if stage.takes_rows_or_events()
            && state_id(snapshot, pipeline, stage).is_some_and(|id| unfit.contains(&id))
        {
            let message = format!(
                "{fault}: run `millstream pipeline rebuild {pipeline}`; or pause the pipeline and run `millstream pipeline reset {pipeline} --to beginning`; or {other_remedy}"
            );
            return Some(Outdated { message, stops: true });
        }
        if stage.shuffle_input().is_none()
            && !stage.reading.rules.is_legacy()
            && stage.descriptions().any(|plugin| plugin.has_state)
            && state_id(snapshot, pipeline, stage).is_some_and(|id| known.history.of_shuffles.contains(&id))
        {
            let message = format!(
                "it has no \"by\" any more, but its state is in the partitions of that: run `millstream pipeline rebuild {pipeline}`; or pause the pipeline and run `millstream pipeline reset {pipeline} --to beginning`; or apply the earlier file again"
            );
            return Some(Outdated { message, stops: true });
        }
        known.stages.get(pipeline)?.get(&stage.name).cloned()
    }
}
