//! Existing topics that differ from a pipeline's file. With `--update-topics`, they are changed to match it, unless that
//! would make the state of a stage wrong.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;
use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Place, Problem, Severity, TopicCatalogue, TopicSpec,
};

use crate::backend::{Snapshot, TopicError};
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::stage_topics::{cuts, growth};

/// The values in which a topic differs from its definition.
#[derive(Debug, Clone)]
pub struct TopicDifference {
    pub name: String,
    place: Place,
    /// The number that it has, and the one in the file.
    pub partitions: Option<(i32, i32)>,
    /// The value that it has, and the one in the file, by key.
    pub config: BTreeMap<String, (Option<String>, String)>,
}

/// Returns a difference for each of the `defined` topics that exists and has one.
pub(crate) fn differences(defined: &[TopicSpec], known: &dyn TopicCatalogue) -> Vec<TopicDifference> {
    let compare = |TopicSpec { name, place, partitions, config }: &TopicSpec| {
        let has = known.partitions_of(name).filter(|_| !known.is_internal(name) && !known.is_view(name))?;
        let partitions = partitions.filter(|wanted| *wanted != has).map(|wanted| (has, wanted));
        let values =
            config.iter().map(|(key, wanted)| (key.clone(), (known.config_of(name, key), wanted.clone())));
        let config: BTreeMap<_, _> =
            values.filter(|(_, (has, wanted))| has.as_ref() != Some(wanted)).gather();
        let differs = partitions.is_some() || !config.is_empty();
        differs.then(|| TopicDifference { name: name.clone(), place: *place, partitions, config })
    };
    defined.iter().filter_map(compare).collect()
}

impl TopicDifference {
    /// Returns the reasons why the topic can't be updated, and warnings about the records that the update deletes.
    pub(crate) async fn check(
        &self,
        node: &Dependencies,
        snapshot: &Snapshot,
        spec: &PipelineSpec,
        pipeline: &Pipeline,
    ) -> Vec<Problem> {
        let (name, exists) = (&self.name, snapshot.topic(&self.name).is_some());
        let problem = |severity, message, remedy: Option<&str>| {
            let remedy = remedy.map(str::to_owned);
            Problem { severity, file: spec.file.clone(), place: self.place, message, remedy }
        };
        let mut problems = Vec::new();
        match self.partitions {
            Some((has, wanted)) if wanted < has => problems.push(problem(
                Severity::Error,
                format!("topic {name:?} has {has} partitions, and can't get fewer"),
                Some(&format!("write \"partitions: {has}\", or use a new topic with {wanted}")),
            )),
            Some((_, wanted)) => {
                let refusal = |why| format!("topic {name:?} can't get {wanted} partitions: {why}");
                let mut reasons = BTreeSet::from_iter(growth::warnings(node, name, None));
                reasons.extend(growth::warnings(node, name, Some((spec, pipeline))));
                problems.extend(reasons.into_iter().map(|why| problem(Severity::Error, refusal(why), None)));
            }
            None => {}
        }
        if exists
            && !self.config.is_empty()
            && let Err(error) = node.topics.set_config(name, self.settings(), true).await
        {
            let message = format!("topic {name:?} can't get its configuration: {error}");
            problems.push(problem(Severity::Error, message, None));
        }
        for (key, (has, wanted)) in self.config.iter().filter(|_| exists) {
            let Some(records) = deleted_by(key, has.as_deref().unwrap_or_default(), wanted) else { continue };
            let message = format!("with {key} = {wanted}, topic {name:?} deletes {records}");
            let remedy = "they can't be restored: let all consumers read them first";
            problems.push(problem(Severity::Warning, message, Some(remedy)));
        }
        problems
    }

    /// Makes the topic match its definition.
    pub(crate) async fn update(&self, snapshot: &Snapshot, node: &Dependencies) -> Result<(), PipelineError> {
        let topics = &node.topics;
        let failed = |source| PipelineError::TopicUpdate { name: self.name.clone(), source };
        // A topic that was deleted meanwhile is created as it is defined.
        let Some(id) = snapshot.topic(&self.name).map(|topic| topic.id) else { return Ok(()) };
        // The settings come last, because they can delete records.
        if let Some((_, wanted)) = self.partitions {
            let prepared = cuts::before_growth(node, &self.name, wanted).await;
            prepared.map_err(|reason| failed(TopicError::Unavailable(reason)))?;
            topics.add_partitions(id, wanted).await.map_err(failed)?;
        }
        if !self.config.is_empty() {
            topics.set_config(&self.name, self.settings(), false).await.map_err(failed)?;
        }
        Ok(())
    }

    fn settings(&self) -> BTreeMap<String, String> {
        self.config.iter().map(|(key, (_, wanted))| (key.clone(), wanted.clone())).gather()
    }
}

/// Describes the records that a new value of a setting deletes, and the old one keeps.
fn deleted_by(key: &str, has: &str, wanted: &str) -> Option<&'static str> {
    // A negative limit is none.
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    let gains = |policy: &str| wanted.contains(policy) && !has.contains(policy);
    match key {
        "retention.ms" if limit(wanted) < limit(has) => {
            Some("its records that are older than this shorter retention")
        }
        "retention.bytes" if limit(wanted) < limit(has) => {
            Some("the oldest records of each partition that is larger than this smaller retention")
        }
        "cleanup.policy" if gains("delete") => Some("its records that are beyond its retention"),
        "cleanup.policy" if gains("compact") => Some("all records but the last one of each key"),
        _ => None,
    }
}
