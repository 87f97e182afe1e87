//! Plans a file that a client applies.

use std::collections::BTreeMap;

use millstream_api::pipelines::ApplyRequest;
use millstream_api::position::Position;
use millstream_base::gather::Gather as _;
use millstream_runtime::pipeline::{
    PipelineSpec, Planned, Problem, Repartition, Severity, Shuffle, StageDefinition, TopicSpec, World,
    make_plan, outputs_of,
};
use tokio_util::sync::CancellationToken;

use super::building::Building;
use super::known_topics::{KnownTopics, MissingTopics};
use super::legacy::{legacy_parts, offer_rebuild};
use super::{Checker, FileOptions};
use crate::backend::{ClusterLevel, Snapshot};
use crate::checkpoints::require_level;
use crate::dependencies::Dependencies;
use crate::error::TransferError;
use crate::problems::{error_at, error_of};
use crate::stored::applied_specs;
use crate::stored::document::PipelineDocument;
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::renames::stored_names;
use crate::uploads::Uploaded;

/// Nodes of lower levels can't read a document with a plan.
const LEVEL: i32 = 4;
/// The same for a plan with a stage that takes only inserts.
const INSERTS_LEVEL: i32 = 5;
/// The clock of a client may be so far ahead.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Refuses a `start` in the future. It would stand for the end, and the sink would get the records before that time.
fn check_starts(spec: &PipelineSpec, now_ms: i64) -> Result<(), Vec<Problem>> {
    let is_future = |start| matches!(start, Some(Position::Timestamp(ms)) if ms > now_ms + CLOCK_SKEW_MS);
    let Some(sink) = spec.stages.iter().find(|sink| is_future(sink.start)) else { return Ok(()) };
    let message = format!("the \"start\" of sink {:?} is in the future", sink.name);
    let remedy = "write a past time, or \"start: end\"".to_owned();
    Err(vec![error_at(&spec.file, sink.place, message, Some(remedy))])
}

impl Checker {
    /// Refuses the keys of a file that can't be used now.
    fn check_keys(&self, spec: &PipelineSpec) -> Result<(), Vec<Problem>> {
        super::level::check_sql(&*self.node.peers, spec)?;
        super::level::check_queues(&*self.node.peers, spec)?;
        super::level::check_edition(&*self.node.peers, spec)?;
        if spec.checkpoints.is_stated {
            let refused = |error: TransferError| vec![error_of(&spec.name, error.to_string(), None)];
            require_level(&self.node).map_err(refused)?;
        }
        check_starts(spec, self.node.clock.wall_ms())
    }

    /// Replaces `spec` by the planned pipeline, if all nodes can run that.
    pub(super) fn plan_file(
        &self,
        spec: &mut PipelineSpec,
        mut request: ApplyRequest,
        snapshot: &Snapshot,
        FileOptions { update_topics, preview, found, building, .. }: &FileOptions,
        stop: &CancellationToken,
    ) -> Result<Planned, Vec<Problem>> {
        self.check_keys(spec)?;
        let mut written = spec.unsplit();
        written.may_extend_states = *building == Building::Never && require_level(&self.node).is_ok();
        written.amendable_queries = building.amendable_queries(snapshot, &spec.name);
        written.legacy_parts =
            legacy_parts(spec, snapshot, self.node.peers.cluster_level().current, *building);
        self.add_other_writers(&mut written, snapshot);
        written.found = super::columns::within_level(&*self.node.peers, spec, found.clone())?;
        self.uploads
            .add_builtins(&written, &mut request.plugins, preview.is_none())
            .map_err(|problem| vec![problem])?;
        let document = PipelineDocument::applied(request, &written, None, 0);
        let lent = preview.as_ref().map(|preview| &preview.components);
        let plugins = Uploaded { uploads: &self.uploads, document: &document, lent };
        self.node.runtime.check_capacity(spec, &plugins).map_err(|problem| vec![problem])?;
        let mut topics = KnownTopics::new(snapshot.clone(), &*self.node.topics, MissingTopics::Refused);
        let mut others = applied_specs(snapshot);
        for earlier in preview.iter().flat_map(|preview| &preview.earlier) {
            topics.assume_applied(earlier, *update_topics);
            // An earlier file comes without its plugins, so its applied plan says more.
            if others.iter().all(|other| other.name != earlier.name) {
                others.push(earlier.clone());
            }
        }
        if *update_topics || preview.is_some() {
            // The plan is made for the partitions that exist.
            let settings = spec.topics.iter().map(|topic| TopicSpec { partitions: None, ..topic.clone() });
            topics.assume_updated(&Vec::from_iter(settings));
        }
        let formats = |_: &str, _: &str| Default::default();
        let Dependencies { environment, engine, clock, .. } = &*self.node;
        let world = World { topics: &topics, others: &others, environment, formats: &formats };
        let shuffles = earlier_shuffles(spec, snapshot);
        let mut planned = make_plan(&written, engine, &plugins, &world, &shuffles, clock, stop);
        let ClusterLevel { current, remedy } = self.node.peers.cluster_level();
        if preview.is_some() {
            planned.problems.extend(offer_rebuild(&written, snapshot, current));
        }
        let split = spec.with_plan(&planned.plan);
        if current >= LEVEL {
            *spec = split?;
            check_inserts(spec, current, &remedy)?;
            let is_unplanned = |stage: &StageDefinition| stage.sql.is_some() && stage.piece.is_none();
            if spec.stages.iter().any(is_unplanned)
                && planned.problems.iter().any(|of| of.severity == Severity::Error)
            {
                return Err(planned.problems);
            }
            return Ok(planned);
        }
        report_unplanned(spec, split.ok(), &others, &mut planned, (current, &remedy));
        Ok(planned)
    }

    /// Adds the pipelines of other workers, and the traces of earlier writers. The file may remove a writer that still runs.
    fn add_other_writers(&self, written: &mut PipelineSpec, snapshot: &Snapshot) {
        let all = applied_specs(snapshot);
        let applied = all.iter().filter(|own| own.name == written.name);
        let mut further = Vec::from_iter(applied.flat_map(|own| outputs_of(own, &all)));
        if let Some(neighbours) = self.node.topics.neighbours() {
            written.neighbours = Some(neighbours.pipelines.clone());
            further.extend(neighbours.former_outputs.iter().cloned());
        }
        written.former_outputs = History::former_outputs(snapshot, further);
    }
}

/// Adds the problems of a file that is applied without its plan, because the cluster's level is too low.
fn report_unplanned(
    spec: &PipelineSpec,
    split: Option<PipelineSpec>,
    others: &[PipelineSpec],
    planned: &mut Planned,
    (current, remedy): (i32, &str),
) {
    // The warnings are about a plan that is not used.
    planned.problems.retain(|problem| problem.severity == Severity::Error);
    planned.problems.iter_mut().for_each(|problem| problem.severity = Severity::Warning);
    let (severity, what) =
        if !spec.kinds.is_empty() || spec.stages.iter().any(|of| of.reading.stated.is_some()) {
            (Severity::Error, "\"read\" and \"kind\"")
        } else if spec.optimize.is_stated {
            (Severity::Error, "the switches of \"optimize\"")
        } else if spec.level > 1 && split.is_some_and(|split| needs_new_shuffle(spec, &split)) {
            (Severity::Error, "the groups of a plugin that release 0.3 does not know")
        } else if planned.plan.has_tables() {
            let applied =
                others.iter().find(|other| other.name == spec.name).and_then(|other| other.plan.as_ref());
            (
                if applied.is_some() { Severity::Error } else { Severity::Warning },
                "right results on rows that change",
            )
        } else {
            return;
        };
    let message = format!("{what} need cluster level {LEVEL}, and the cluster has level {current}");
    let remedy = format!("{remedy}; then apply the file again");
    planned.problems.push(Problem { severity, ..error_of(&spec.name, message, Some(remedy)) });
}

fn check_inserts(spec: &PipelineSpec, level: i32, remedy: &str) -> Result<(), Vec<Problem>> {
    let stage =
        spec.stages.iter().find(|stage| stage.checks_inserts() || stage.reading.checked_upstream != 0);
    let Some(stage) = stage.filter(|_| level < INSERTS_LEVEL) else { return Ok(()) };
    let message = format!(
        "stage {:?} needs cluster level {INSERTS_LEVEL} to read a compacted topic, and the cluster has level {level}",
        stage.name_in_file()
    );
    let remedy = format!("{remedy}; or write \"read: events\" in the stage");
    Err(vec![error_at(&spec.file, stage.place, message, Some(remedy))])
}

/// True if a plugin needs other groups than the rules of release 0.3 give it.
fn needs_new_shuffle(old: &PipelineSpec, planned: &PipelineSpec) -> bool {
    planned.stages.iter().filter(|stage| stage.repartition == Some(Repartition::Reader)).any(|stage| {
        let before = old.stages.iter().find(|before| before.name == stage.name);
        let is_known = |before: &StageDefinition| {
            before.repartition.is_some()
                || (stage.reading.is_regrouped && before.descriptions().any(|plugin| plugin.groups.is_some()))
        };
        !before.is_some_and(is_known) || stage.descriptions().any(|plugin| plugin.joins_tables())
    })
}

/// Returns the shuffle of each stage that continues an applied one, or a removed one whose state is left.
fn earlier_shuffles(spec: &PipelineSpec, snapshot: &Snapshot) -> BTreeMap<String, Shuffle> {
    let mut removed = History::of_all(snapshot).parts;
    removed.retain(|part| {
        part.shuffle == Shuffle::Hashed || snapshot.topic(&part.stored_as.changelog()).is_some()
    });
    let known = [Part::applied(snapshot), removed].concat();
    let parts = Part::all_of(&spec.clone().with_stored_names(&stored_names(spec, snapshot)));
    let shuffle = |part: Part| {
        Some((
            part.name,
            known
                .iter()
                .find(|old| old.stored_as == part.stored_as)
                .filter(|old| old.query.is_none())?
                .shuffle,
        ))
    };
    parts.into_iter().filter_map(shuffle).gather()
}
