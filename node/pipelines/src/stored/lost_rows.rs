//! Notices when the table of a stage no longer belongs to the stage's offsets.
//!
//! A stage writes only the rows that change. If it continued after somebody has deleted its table or its state, that table
//! would lack rows or have low totals for ever. So in edition 2, it stops until it has written all rows again, or the user
//! accepts the table. In edition 1, a script may delete these topics to keep only later rows.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::PipelineSpec;
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::has_offsets;
use crate::stored::document::PipelineDocument;
use crate::stored::history::{History, change_history};
use crate::stored::parts::Part;
use crate::stored::works::{follows_from_tables, planned_work, writes_rows};

/// A worker may see a topic's former id for some seconds after it has read that a new one is accepted.
const IDS_MAX: usize = 4;

/// The topics that a stage relies on. The history of its pipeline has them, so they outlast its deletion.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OwnTopics {
    /// By the name of each of its tables, the last ids with which that has had all rows.
    tables: BTreeMap<String, Vec<String>>,
    /// Only their names count, because a reset or a build gives them other ids.
    changelogs: BTreeSet<String>,
    /// A reason to stop that only an `apply` could see.
    flaw: Option<String>,
}

impl OwnTopics {
    /// Returns the reason why the stage must not continue.
    pub(crate) fn flaw(&self, snapshot: &Snapshot) -> Option<String> {
        let is_lost = |(topic, ids): &(&String, &Vec<String>)| {
            snapshot.topic(topic).is_some_and(|topic| !ids.contains(&topic.id.to_string()))
        };
        let lost = || self.tables.iter().find(is_lost).map(|(topic, _)| topic);
        self.flaw
            .clone()
            .or_else(|| Some(format!("topic {} was deleted with the rows that it has written", lost()?)))
    }

    fn accept(&mut self, snapshot: &Snapshot) {
        self.flaw = None;
        for (topic, ids) in &mut self.tables {
            ids.extend(
                snapshot.topic(topic).map(|topic| topic.id.to_string()).filter(|id| !ids.contains(id)),
            );
            ids.drain(..ids.len().saturating_sub(IDS_MAX));
        }
    }

    /// Takes the present topics of a stage. Those that it has had before keep their ids.
    fn follow(&mut self, snapshot: &Snapshot, tables: &[&String], changelogs: BTreeSet<String>) {
        self.tables.retain(|topic, _| tables.contains(&topic));
        for topic in tables.iter().filter_map(|topic| snapshot.topic(topic)) {
            self.tables.entry(topic.name.to_owned()).or_insert_with(|| vec![topic.id.to_string()]);
        }
        self.changelogs = changelogs;
    }
}

/// Returns the key of a stage in [`History::own_topics`]. A stage that has moved to another pipeline has one in both.
pub(crate) fn key_of(pipeline: &str, stored_as: &impl std::fmt::Display) -> String {
    format!("{pipeline} {stored_as}")
}

fn stages(spec: &PipelineSpec) -> impl Iterator<Item = Part> {
    Part::all_of(spec).into_iter().filter(|part| part.kind == NodeKind::Stage && spec.edition > 1)
}

fn known(history: &History, part: &Part) -> Option<OwnTopics> {
    let in_pipeline = |pipeline| history.own_topics.get(&key_of(pipeline, &part.stored_as));
    in_pipeline(&part.pipeline).or_else(|| in_pipeline(&part.stored_as.pipeline)).cloned()
}

/// Notes the flaws that the new version of a pipeline would hide. Call it before the topics of that are created.
pub(crate) async fn note_flaws(
    node: &Dependencies,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Result<(), PipelineError> {
    let history = History::of_all(&node.snapshot());
    // A query that can't continue is rebuilt.
    for part in stages(spec).filter(|part| !document.rebuilds(&part.name) && !part.is_query_with_state()) {
        let Some(own) = known(&history, &part).filter(|own| own.flaw.is_none()) else { continue };
        let flaw = match deleted_changelog(node, &own, &part).await {
            Some(topic) => format!("its state in topic {topic} was deleted"),
            None if returns_with_other_plan(node, &history, (spec, document), &part) => {
                "it was removed, and has returned with other settings or to inputs with other keys".to_owned()
            }
            None => continue,
        };
        let (key, own) = (key_of(&spec.name, &part.stored_as), OwnTopics { flaw: Some(flaw), ..own });
        change_history(&*node.documents, &spec.name, |history| _ = history.own_topics.insert(key, own))
            .await?;
    }
    Ok(())
}

async fn deleted_changelog(node: &Dependencies, own: &OwnTopics, part: &Part) -> Option<String> {
    let missing = || {
        part.stores()
            .into_iter()
            .find(|of| own.changelogs.contains(of) && node.snapshot().topic(of).is_none())
    };
    missing()?;
    // Another worker may have created it a moment ago.
    let _ = node.topics.refresh().await;
    missing()
}

/// The same change of a running stage would be built.
fn returns_with_other_plan(
    node: &Dependencies,
    history: &History,
    (spec, document): (&PipelineSpec, &PipelineDocument),
    part: &Part,
) -> bool {
    let snapshot = node.snapshot();
    let is_same = |old: &&Part| old.stored_as == part.stored_as;
    let endings = history.parts.iter().filter(is_same).filter_map(|old| old.ending.as_ref());
    let last = endings.max_by_key(|ending| ending.time_ms).and_then(|ending| ending.planned_work.as_ref());
    last.is_some_and(|last| *last != planned_work(document, spec, part))
        && !Part::applied(&snapshot).iter().any(|old| is_same(&old))
        && follows_from_tables(&node.flows.pipelines(&snapshot), spec, part)
}

/// Notes the present topics of a pipeline's stages. Those whose names in the file are `accepted` may continue with their
/// tables as they are now. So may one without offsets, because it writes all its rows again.
pub(crate) async fn note_topics(
    node: &Dependencies,
    spec: &PipelineSpec,
    accepted: &BTreeSet<String>,
) -> Result<(), PipelineError> {
    let snapshot = &node.snapshot();
    let (all, history) = (node.flows.pipelines(snapshot), History::of_all(snapshot));
    let mut noted = BTreeMap::new();
    for part in stages(spec) {
        let tables = Vec::from_iter(part.to.iter().filter(|topic| writes_rows(&all, spec, &part, topic)));
        let mut own = known(&history, &part).unwrap_or_default();
        own.follow(snapshot, &tables, part.changelogs().filter(|of| snapshot.topic(of).is_some()).collect());
        let is_new =
            async || matches!(has_offsets(snapshot, &node.cluster(RESET_CLIENT_ID), &part).await, Ok(false));
        if own.flaw(snapshot).is_some() && (accepted.contains(&part.name) || is_new().await) {
            own.accept(snapshot);
        }
        noted.insert(key_of(&spec.name, &part.stored_as), own);
    }
    let note = |history: &mut History| {
        let removed = BTreeSet::from_iter(history.parts.iter().map(|of| key_of(&spec.name, &of.stored_as)));
        history.own_topics.retain(|key, _| removed.contains(key));
        history.own_topics.extend(noted);
        history.own_topics.retain(|_, own| !own.tables.is_empty());
    };
    change_history(&*node.documents, &spec.name, note).await
}

/// Returns the names of the stages that have stopped for this reason, or will.
pub(crate) fn flawed_stages(snapshot: &Snapshot, spec: &PipelineSpec) -> BTreeSet<String> {
    let history = History::of_all(snapshot);
    let is_flawed = |part: &Part| known(&history, part).is_some_and(|own| own.flaw(snapshot).is_some());
    stages(spec).filter(is_flawed).map(|part| part.name).collect()
}
