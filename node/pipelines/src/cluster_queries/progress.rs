//! Reports which brokers run the newest version of a pipeline. The answer to a change waits for them, because a
//! client relies on the change whichever broker its records go to. A reset of offsets waits until all brokers have
//! paused the pipeline's stages.

use std::collections::BTreeMap;
use std::time::Duration;

use millstream_base::gather::Gather as _;
use millstream_base::ids::BrokerId;
use millstream_runtime::pipeline::Problem;

use super::ClusterQueries;
use super::broker_query::BrokerQuery;
use crate::backend::Snapshot;
use crate::problems::warning_of;
use crate::run_state::Progress;
use crate::stored::document::{PAUSES, PIPELINE};

const INTERVAL: Duration = Duration::from_millis(50);

/// The brokers that do not run the newest version of a pipeline's document.
#[derive(Debug, Default, PartialEq, Eq)]
struct Behind {
    /// Brokers that may not know the version.
    unheard: Vec<BrokerId>,
    starting: Vec<BrokerId>,
    /// Brokers that can't run it, each with the reasons.
    failed: Vec<(BrokerId, String)>,
}

impl ClusterQueries {
    /// Waits until every live broker runs the newest version of the pipeline or reports why it can't. Returns
    /// warnings that name the brokers that don't run it.
    pub(crate) async fn run_everywhere(&self, pipeline: &str) -> Vec<Problem> {
        let behind = self.wait_for_others(pipeline, |snapshot, others, answers| {
            // The pipeline was deleted.
            let Some(document) = snapshot.document(PIPELINE, pipeline) else { return Behind::default() };
            Behind::new(document.version, snapshot.version(PAUSES, pipeline), others.into_iter(), answers)
        });
        behind.await.warnings(pipeline)
    }

    /// Waits until every other live broker has applied this version of the pipeline's pauses. Returns the brokers that
    /// don't report it in time: the paused stages may still run there.
    pub(crate) async fn not_paused(&self, pipeline: &str, pauses: u64) -> Vec<BrokerId> {
        let behind = self.wait_for_others(pipeline, |_, mut others, answers| {
            others.retain(|id| !answers.get(id).is_some_and(|progress| progress.has_paused(pauses)));
            Behind { unheard: others, ..Behind::default() }
        });
        behind.await.unheard
    }

    /// Queries the state of a pipeline on all other live brokers until `compare` finds none of them behind, or until
    /// `peer_wait_max` is over.
    async fn wait_for_others(
        &self,
        pipeline: &str,
        compare: impl Fn(&Snapshot, Vec<BrokerId>, &BTreeMap<BrokerId, Progress>) -> Behind,
    ) -> Behind {
        let waited = tokio::time::sleep(self.node.peer_wait_max);
        let mut waited = std::pin::pin!(waited);
        loop {
            let answers = self.query_others(&BrokerQuery::Progress(pipeline.to_owned())).await;
            let snapshot = self.node.snapshot();
            // Read again each time: a broker that has died is not waited for.
            let others =
                self.node.peers.live_members().into_iter().filter(|id| *id != self.node.peers.own_id());
            let behind = compare(&snapshot, others.collect(), &answers.into_iter().gather());
            if behind.is_settled() {
                return behind;
            }
            tokio::select! {
                biased;
                () = &mut waited => return behind,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }
}

impl Progress {
    /// True if the broker runs all of this version of the pipeline, and has applied this version of its pauses.
    fn runs_all(&self, version: u64, pauses: u64) -> bool {
        self.runs >= version && self.pauses >= pauses && self.problems.is_empty()
    }

    /// True if no stage runs on the broker that this version of the pauses names.
    fn has_paused(&self, pauses: u64) -> bool {
        // A broker that knows the pauses and could not start the pipeline runs none of its stages.
        let runs_nothing = self.runs == 0 && self.known >= pauses && !self.problems.is_empty();
        self.pauses >= pauses || runs_nothing
    }
}

impl Behind {
    fn new(
        version: u64,
        pauses: u64,
        brokers: impl Iterator<Item = BrokerId>,
        answers: &BTreeMap<BrokerId, Progress>,
    ) -> Self {
        let mut behind = Self::default();
        for id in brokers {
            match answers.get(&id) {
                Some(progress) if progress.runs_all(version, pauses) => {}
                Some(progress) if progress.known >= version.max(pauses) => match progress.problems.join("; ")
                {
                    problems if problems.is_empty() => behind.starting.push(id),
                    problems => behind.failed.push((id, problems)),
                },
                _ => behind.unheard.push(id),
            }
        }
        behind
    }

    /// True if waiting longer changes nothing.
    fn is_settled(&self) -> bool {
        self.unheard.is_empty() && self.starting.is_empty()
    }

    fn warnings(self, pipeline: &str) -> Vec<Problem> {
        let warning = |message: String, remedy: &str| warning_of(pipeline, message, Some(remedy.to_owned()));
        let names = |ids: &[BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let mut warnings = Vec::new();
        if !self.unheard.is_empty() {
            let brokers = names(&self.unheard);
            let message = format!(
                "broker(s) {brokers} don't answer, and may not know of this change yet: until then records pass there as before"
            );
            warnings.push(warning(message, "`millstream cluster status` shows their state"));
        }
        if !self.starting.is_empty() {
            let brokers = names(&self.starting);
            let message = format!(
                "broker(s) {brokers} are still starting the pipeline: until then, their stages run as before"
            );
            warnings.push(warning(message, "`millstream status` says which versions run"));
        }
        for (broker, problems) in self.failed {
            let message =
                format!("broker {broker} can't run the pipeline, and continues as before: {problems}");
            warnings.push(warning(message, "correct this problem: the broker tries again by itself"));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: a deployment was reported as done while other brokers ran the old version, or could not run the new
    /// one. Cause: the query was whether they knew the new version. Fix: the query is which version they run.
    #[test]
    fn brokers_that_do_not_run_the_newest_version_are_named() {
        let progress = |known, runs, problems: &[&str]| Progress {
            known,
            runs,
            pauses: 0,
            problems: problems.iter().map(ToString::to_string).collect(),
        };
        let answers = BTreeMap::from([
            (BrokerId(2), progress(7, 7, &[])),
            (BrokerId(3), progress(7, 5, &[])),
            (BrokerId(4), progress(7, 5, &["no secret", "no room"])),
            // The problems of an older version say nothing about this one.
            (BrokerId(5), progress(6, 5, &["no secret"])),
        ]);
        let behind = Behind::new(7, 0, (2..=6).map(BrokerId), &answers);
        let expected = Behind {
            unheard: vec![BrokerId(5), BrokerId(6)],
            starting: vec![BrokerId(3)],
            failed: vec![(BrokerId(4), "no secret; no room".to_owned())],
        };
        assert_eq!(behind, expected);
        assert!(!behind.is_settled());
        assert_eq!(behind.warnings("p").len(), 3);
        let settled = Behind::new(7, 0, [BrokerId(2), BrokerId(4)].into_iter(), &answers);
        assert!(settled.is_settled());
        assert_eq!(settled.warnings("p").len(), 1);
        // The broker runs the newest pipeline, except for an ingest.
        let answers = BTreeMap::from([(BrokerId(2), progress(7, 7, &["no thread"]))]);
        let behind = Behind::new(7, 0, [BrokerId(2)].into_iter(), &answers);
        assert_eq!(behind.failed, [(BrokerId(2), "no thread".to_owned())]);
        // The broker runs the newest pipeline, but does not know that a stage is paused.
        let behind = Behind::new(7, 8, [BrokerId(2)].into_iter(), &answers);
        assert_eq!(behind.unheard, [BrokerId(2)]);
    }

    #[test]
    fn a_broker_that_could_not_start_a_pipeline_has_paused_it() {
        let progress = |known, runs, pauses, problems: &[&str]| Progress {
            known,
            runs,
            pauses,
            problems: problems.iter().map(ToString::to_string).collect(),
        };
        assert!(progress(8, 7, 8, &[]).has_paused(8));
        assert!(progress(8, 0, 0, &["no secret"]).has_paused(8));
        assert!(!progress(8, 0, 0, &[]).has_paused(8), "it is being started");
        assert!(!progress(8, 7, 0, &["can't read the pauses"]).has_paused(8));
        assert!(!progress(7, 0, 0, &["no secret"]).has_paused(8));
    }
}
