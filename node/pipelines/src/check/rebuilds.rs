//! Chooses the old results that a file's rebuilds in place delete, and names the losses of these rebuilds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_client::{ClientError, Cluster, TIMESTAMP_EARLIEST, high_watermarks, offsets_at, retry};
use millstream_runtime::pipeline::{PipelineSpec, Problem, known_columns};
use tokio::time::timeout;

use crate::backend::Snapshot;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::{RETRY_TIME_MAX, has_offsets, has_records, partitions_of};
use crate::problems::{error_of, warning_at};
use crate::proposal::flaws::{Reread, loss_of, repeated_rows};
use crate::stored::builds::{Succession, successions};
use crate::stored::document::{PipelineDocument, Rebuilding};
use crate::stored::history::History;
use crate::stored::parts::{Flow, Part};
use crate::stored::works::{counts_events, has_state, writes_rows};
use crate::stored::{applied_specs, find_spec};
use crate::writers::{SEARCH_TIME_MAX, Writers, find_writers};

struct Review<'a> {
    node: &'a Dependencies,
    snapshot: Snapshot,
    cluster: Arc<Cluster>,
    spec: &'a PipelineSpec,
    /// Warnings, each with true if it needs `--force`.
    warnings: Vec<(Problem, bool)>,
}

/// Completes the rebuilds of a new document. Returns warnings, each with true if it needs `--force`.
pub(super) async fn check_rebuilds(
    node: &Dependencies,
    spec: &PipelineSpec,
    document: &mut PipelineDocument,
) -> Result<Vec<(Problem, bool)>, Problem> {
    let cluster = node.cluster(RESET_CLIENT_ID);
    let mut review = Review { node, snapshot: node.snapshot(), cluster, spec, warnings: Vec::new() };
    let mut rebuilding = document.rebuilding.clone().unwrap_or_else(|| Rebuilding {
        node: node.peers.own_id(),
        stages: BTreeMap::new(),
        cleared: BTreeSet::new(),
    });
    let mut stages = successions(&review.snapshot, spec);
    stages.retain(|stage| !document.built.contains(&stage.new.part.name));
    let unreadable = |stage: &Succession, error: ClientError| {
        let message =
            format!("can't read the topics of stage {:?}: {}", stage.new.part.name, error.to_port_error());
        error_of(&spec.name, message, Some("try again when the cluster answers".to_owned()))
    };
    for stage in &stages {
        review.check(stage, &mut rebuilding).await.map_err(|error| unreadable(stage, error))?;
    }
    for stage in stages.iter().filter(|stage| rebuilding.stages.contains_key(&stage.new.part.name)) {
        let has_results = has_records(&review.snapshot, &review.cluster, &stage.new.part.to).await;
        review
            .check_inputs(stage, &rebuilding, has_results)
            .await
            .map_err(|error| unreadable(stage, error))?;
        if has_results {
            review.check_readers(stage, &rebuilding);
        }
    }
    review.check_new_readers(document);
    document.rebuilding = Some(rebuilding).filter(|rebuilding| !rebuilding.stages.is_empty());
    Ok(review.warnings)
}

impl Review<'_> {
    async fn check(&mut self, stage: &Succession, rebuilding: &mut Rebuilding) -> Result<(), ClientError> {
        let Succession { old, new, is_running } = stage;
        let name = &new.part.name;
        let is_query = new.part.query.is_some();
        if is_query
            && new.has_state
            && !is_running
            && !has_offsets(&self.snapshot, &self.cluster, &old.part).await?
        {
            rebuilding.stages.entry(name.clone()).or_insert_with(|| "its offsets are gone".to_owned());
        }
        if rebuilding.stages.contains_key(name) {
            for topic in &new.part.to {
                if self.clears(stage, topic).await? {
                    rebuilding.cleared.insert(topic.clone());
                }
            }
        } else if let Some(columns) = self.added_columns(stage) {
            let message = format!("stage {name:?} keeps its sums, and counts {columns} from now on");
            self.warnings.push((warning_at(&self.spec.file, new.part.place, message, None), false));
        } else if is_query && !new.has_state && !new.tables.is_empty() && old.part.work != new.part.work {
            let message =
                format!("stage {name:?} has no state, so the rows of its old query stay until they change");
            let remedy = format!(
                "to compute all rows again, run `millstream pipeline rebuild {}/{name}`",
                self.spec.name
            );
            self.warnings.push((warning_at(&self.spec.file, new.part.place, message, Some(remedy)), false));
        }
        Ok(())
    }

    /// A build leaves the old events of its stages in their topics. A new state would be made of these.
    fn check_new_readers(&mut self, document: &PipelineDocument) {
        let parts = Part::all_of(self.spec);
        let of_old_builds = History::of_all(&self.snapshot).of_old_builds;
        let specs = applied_specs(&self.snapshot);
        let is_outdated = |topic: &&String| {
            let was_built =
                self.snapshot.topic(topic).is_some_and(|topic| of_old_builds.contains(&topic.id.to_string()));
            let is_built = |writer: &Part| {
                document.built.contains(&writer.name) && !writes_rows(&specs, self.spec, writer, topic)
            };
            parts.iter().any(|writer| writer.to.contains(topic) && (was_built || is_built(writer)))
        };
        let is_new = |part: &&Part| {
            part.stores().iter().all(|topic| self.snapshot.topic(topic).is_none())
                && !document.rebuilds(&part.name)
        };
        for part in parts
            .iter()
            .filter(is_new)
            .filter(|part| part.kind == NodeKind::Stage && has_state(self.spec, part))
        {
            let Some(topic) = part.from.iter().find(is_outdated) else { continue };
            let message = format!(
                "stage {:?} would count the events in topic {topic} from before a rebuild of its writer",
                part.name
            );
            let remedy =
                format!("run `millstream pipeline rebuild {}/{}` afterwards", self.spec.name, part.name);
            self.warnings.push((warning_at(&self.spec.file, part.place, message, Some(remedy)), true));
        }
    }

    /// Names the aggregates that a query has gained without a rebuild.
    fn added_columns(&self, Succession { old, new, .. }: &Succession) -> Option<String> {
        let query = self.spec.stages.iter().find(|stage| stage.name == new.part.name)?.query()?;
        let columns = query.columns_added_since(old.part.query.as_ref()?.state_id)?;
        Some(if columns.is_empty() { "its new aggregates".to_owned() } else { columns.join(", ") })
    }

    async fn check_inputs(
        &mut self,
        Succession { old, new, .. }: &Succession,
        rebuilding: &Rebuilding,
        has_results: bool,
    ) -> Result<(), ClientError> {
        let (history, before) = (History::of_all(&self.snapshot), find_spec(&self.snapshot, &self.spec.name));
        for topic in &new.part.from {
            let partitions = partitions_of(&self.snapshot, [topic]);
            let starts =
                retry(RETRY_TIME_MAX, || offsets_at(&self.cluster, &partitions, TIMESTAMP_EARLIEST)).await?;
            let is_cleared = rebuilding.cleared.contains(topic);
            let reread = Reread {
                topic,
                starts_at_beginning: true,
                starts_late: starts.values().any(|start| *start > 0),
                was_deleted: has_results && !is_cleared && old.has_lost(topic, &self.snapshot),
                has_events: new.part.query.as_ref().is_some_and(|query| query.events.contains(topic)),
            };
            // A build includes the writer in this case, and in the next.
            let is_outdated = self
                .snapshot
                .topic(topic)
                .is_some_and(|of| history.of_old_builds.contains(&of.id.to_string()));
            let outdated = || format!("topic {topic} has the events from before a rebuild of its writer");
            if let Some(flaw) = reread.find_flaw(self.node, &history).or_else(|| is_outdated.then(outdated)) {
                let remedy =
                    "keep the applied stage, and add the new one with another name and another output";
                self.harm(&new.part, &flaw, remedy);
            }
            let columns = known_columns(topic, before.as_ref()).zip(known_columns(topic, [self.spec]));
            if !is_cleared
                && columns.is_some_and(|(old, new)| new.columns.iter().any(|of| !old.columns.contains(of)))
                && has_records(&self.snapshot, &self.cluster, std::slice::from_ref(topic)).await
            {
                let remedy = "give that topic a new name, and reset its writer";
                self.harm(&new.part, &format!("topic {topic} has records with other columns"), remedy);
            }
        }
        Ok(())
    }

    /// Warns if a reader takes the new rows as more events.
    fn check_readers(&mut self, Succession { new, .. }: &Succession, rebuilding: &Rebuilding) {
        let mut specs = applied_specs(&self.snapshot);
        specs.retain(|spec| spec.name != self.spec.name);
        let mut own = self.spec.clone();
        own.stages.retain(|stage| !rebuilding.stages.contains_key(stage.name_in_file()));
        specs.push(own);
        let parts: Vec<Part> = specs.iter().flat_map(Part::all_of).collect();
        for topic in Flow::of(&parts).downstream(&new.tables) {
            if specs.iter().any(|spec| spec.stages.iter().any(|stage| counts_events(spec, stage, topic))) {
                self.warnings.push((repeated_rows(&self.spec.file, &new.part, topic), true));
            }
        }
    }

    /// True if the old rows in an output are to be deleted.
    async fn clears(&mut self, stage: &Succession, topic: &String) -> Result<bool, ClientError> {
        let Succession { old, new, .. } = stage;
        let remedy = "let it write to an empty topic";
        let has_rows = new.tables.contains(topic) || old.tables.contains(topic);
        let partitions = partitions_of(&self.snapshot, [topic]);
        let ends = retry(RETRY_TIME_MAX, || high_watermarks(&self.cluster, &partitions)).await?;
        let has_records = ends.values().any(|end| *end > 0);
        let applied = Part::applied(&self.snapshot);
        let mut writers = [applied.clone(), History::of_all(&self.snapshot).parts].concat();
        writers.retain(|part| part.outputs().any(|output| output == topic));
        let is_own = |part: &Part| part.stored_as == new.part.stored_as;
        let had_events = match old.part.to.contains(topic) {
            true => !old.tables.contains(topic),
            false => !has_rows && writers.iter().any(is_own),
        };
        if has_records && had_events {
            self.harm(
                &new.part,
                &format!("the events in topic {topic} stay, and are written a second time"),
                remedy,
            );
        }
        if !has_rows {
            return Ok(false);
        }
        writers.extend(Part::all_of(self.spec).into_iter().filter(|part| part.to.contains(topic)));
        let is_alone = writers.iter().all(is_own) && {
            let search = find_writers(&*self.node.documents, &self.cluster, &applied, topic);
            let found = timeout(SEARCH_TIME_MAX, search).await.unwrap_or(Ok(Writers::Unknown))?;
            matches!(found, Writers::OnlyParts)
        };
        if has_records && !is_alone {
            let flaw = format!(
                "the old rows in topic {topic} stay, because it may have records of others, or is too large"
            );
            self.harm(&new.part, &flaw, remedy);
        }
        Ok(is_alone)
    }

    fn harm(&mut self, part: &Part, flaw: &str, remedy: &str) {
        self.warnings.push((loss_of(&self.spec.file, part, flaw, remedy), true));
    }
}
