//! The plugins that a backup needs, and the changes that a restore makes to the documents of pipelines.
//!
//! Topics, offsets and state go back to the moment of the backup, but other systems don't. So each part that reaches
//! another system is restored as paused. So is each pipeline whose topics lack records after a partial restore.

use std::collections::BTreeSet;

use millstream_api::backups::{Backup, PARTIAL_RESTORE};
use millstream_api::builds::BuildPhase;
use millstream_api::timestamp;
use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::runtime::Pauses;
use millstream_runtime::stage::StoredName;

use crate::backend::Snapshot;
use crate::stored::document::{FLUSH, PAUSES, PIPELINE, PipelineDocument};
use crate::stored::rebuilds::{REBUILD, Rebuild};
use crate::stored::{pauses_of, unit_of, used_hashes};

/// The kind and the name of the document that marks a restored cluster. It has the id of the first cluster.
pub const RESTORED: &str = "restored";
pub const ORIGINAL_CLUSTER: &str = "original-cluster";

/// The topics with the offsets, the positions and the schemas of all pipelines.
const SHARED_TOPICS: [&str; 3] = ["__consumer_offsets", POSITIONS_TOPIC, "_schemas"];

/// A document of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredDocument {
    pub kind: String,
    pub name: String,
    /// 0 for a document that the backup does not have in this form.
    pub version: u64,
    pub bytes: Vec<u8>,
}

/// Returns the hashes of all versions of all plugins; `None` if a document can't be read.
pub fn plugin_files(snapshot: &Snapshot) -> Option<BTreeSet<String>> {
    used_hashes(snapshot)
}

/// Returns the id that the cluster had before its first restore; `None` if it was not restored.
pub fn original_cluster_id(snapshot: &Snapshot) -> Option<String> {
    Some(String::from_utf8_lossy(snapshot.document(RESTORED, ORIGINAL_CLUSTER)?.bytes).into_owned())
}

/// Returns true if the snapshot has all pipelines of a restore.
pub(crate) fn is_restored(snapshot: &Snapshot) -> bool {
    let (kind, name) = PARTIAL_RESTORE;
    snapshot.document(RESTORED, ORIGINAL_CLUSTER).is_some() && snapshot.document(kind, name).is_none()
}

/// Pauses the parts that reach other systems, and returns a note for each. Moves the pipelines to the end, because a
/// node starts a pipeline as soon as it sees its document.
pub fn prepare_restore(
    documents: &mut Vec<RestoredDocument>,
    backup: &Backup,
    lost_topics: &BTreeSet<String>,
) -> Vec<String> {
    if !documents.iter().any(|document| document.kind == RESTORED) {
        let bytes = backup.cluster_id.clone().into_bytes();
        documents.push(RestoredDocument {
            kind: RESTORED.to_owned(),
            name: ORIGINAL_CLUSTER.to_owned(),
            version: 0,
            bytes,
        });
    }
    // No client waits for these flushes any more.
    documents.retain(|document| document.kind != FLUSH);
    documents.iter_mut().filter(|document| document.kind == REBUILD).for_each(abort_build);
    let pipelines: Vec<_> = documents.extract_if(.., |document| document.kind == PIPELINE).collect();
    let mut notes = Vec::new();
    for pipeline in &pipelines {
        let name = pipeline.name.clone();
        let saved = documents.extract_if(.., |of| of.kind == PAUSES && of.name == name).next();
        let pauses = saved.map_or(Some(Pauses::default()), |of| serde_json::from_slice(&of.bytes).ok());
        let pauses =
            pauses.and_then(|pauses| pause_parts(pipeline, pauses, backup.time_ms, lost_topics, &mut notes));
        let pauses = pauses.unwrap_or_else(|| {
            notes.push(format!(
                "pipeline {name} is paused, because this release can't read its stored metadata"
            ));
            let mut all = Pauses::default();
            all.set(None, true);
            all
        });
        let bytes = serde_json::to_vec(&pauses).expect("names and numbers are JSON");
        documents.push(RestoredDocument { kind: PAUSES.to_owned(), name, version: 0, bytes });
    }
    documents.extend(upstream_first(pipelines));
    notes
}

/// A build ignores pauses, and could reach other systems. A switch runs no stage, and must be completed.
fn abort_build(document: &mut RestoredDocument) {
    let Ok(mut build) = serde_json::from_slice::<Rebuild>(&document.bytes) else { return };
    if !build.status.phase.is_over() && build.status.phase != BuildPhase::Switching {
        build.end(BuildPhase::Aborted, Some("the cluster was restored from a backup".to_owned()));
        document.bytes = serde_json::to_vec(&build).expect("documents are JSON");
    }
}

/// Returns `None` if the pipeline can't be read.
fn pause_parts(
    pipeline: &RestoredDocument,
    mut pauses: Pauses,
    backup_ms: i64,
    lost_topics: &BTreeSet<String>,
    notes: &mut Vec<String>,
) -> Option<Pauses> {
    let document = PipelineDocument::read(&pipeline.bytes).ok()?;
    let spec = document.spec().ok()?;
    if let Some(topic) = lost_topics.iter().find(|topic| depends_on(&spec, topic)) {
        pauses.lost_topic = Some(topic.clone());
    }
    let mut units = BTreeSet::new();
    for part in spec.stages.iter().filter(|part| part.position == Position::Stream) {
        let makes_calls = part.plugins.iter().any(|used| !document.grants(&used.name).http.is_empty());
        let unit = unit_of(part);
        if (part.runner.is_some() || makes_calls || pauses.lost_topic.is_some()) && units.insert(unit) {
            let state = if pauses.is_paused(unit) { "was paused already" } else { "is paused" };
            pauses.set_restored(unit, backup_ms);
            notes.push(format!(
                "{}/{unit} {state}: {}",
                spec.name,
                reason(&spec.name, part, &pauses, backup_ms)
            ));
        }
    }
    Some(pauses)
}

/// Returns true if the pipeline's results can be wrong when this topic lacks records.
fn depends_on(spec: &PipelineSpec, topic: &str) -> bool {
    let uses_topic = |part: &StageDefinition| {
        let stored = part.stored_as.clone().unwrap_or_else(|| StoredName::new(&spec.name, &part.name));
        part.from.iter().chain(&part.to).any(|(name, _)| name == topic)
            || part.tables.iter().any(|table| table.topic == topic)
            || stored.changelog() == topic
    };
    SHARED_TOPICS.contains(&topic) || spec.stages.iter().any(uses_topic)
}

/// Orders pipelines so that each follows those that write its inputs. Its event time depends on their stages.
fn upstream_first(pipelines: Vec<RestoredDocument>) -> Vec<RestoredDocument> {
    let with_topics = |document: RestoredDocument| {
        let mut inputs = BTreeSet::new();
        let mut outputs = BTreeSet::new();
        for part in PipelineDocument::spec_in(&document.bytes).into_iter().flat_map(|spec| spec.stages) {
            inputs.extend(part.from.into_iter().map(|(topic, _)| topic));
            outputs.extend(part.to.into_iter().map(|(topic, _)| topic));
        }
        (&inputs - &outputs, outputs, document)
    };
    let mut waiting: Vec<_> = pipelines.into_iter().map(with_topics).collect();
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let written: BTreeSet<&String> = waiting.iter().flat_map(|(_, outputs, _)| outputs).collect();
        let next = waiting.iter().position(|(inputs, ..)| !inputs.iter().any(|of| written.contains(of)));
        // Pipelines may feed each other.
        ordered.push(waiting.remove(next.unwrap_or(0)).2);
    }
    ordered
}

/// Returns why a part is paused, if it has not been resumed since a restore.
pub(crate) fn pause_reason(
    snapshot: &Snapshot,
    spec: &PipelineSpec,
    part: &StageDefinition,
) -> Option<String> {
    let pauses = pauses_of(snapshot, &spec.name).0.ok()?;
    Some(reason(&spec.name, part, &pauses, pauses.restored_from(unit_of(part))?))
}

fn reason(pipeline: &str, part: &StageDefinition, pauses: &Pauses, backup_ms: i64) -> String {
    if let Some(topic) = &pauses.lost_topic {
        return format!(
            "restored from the damaged backup of {}. Topic {topic} lacks records, so results can be wrong. Compute them \
             again with `millstream pipeline reset`, or accept the loss. When the old cluster no longer runs the \
             pipeline: `millstream pipeline resume {pipeline}`",
            timestamp::format(backup_ms)
        );
    }
    let effect = match part.runner {
        Some(RunnerKind::Source) => {
            "The source continues from its position at that time, and misses data that its system has dropped since"
        }
        Some(RunnerKind::Sink) => {
            "The sink delivers again what it delivered after that time, or stops if it finds that in its target. The \
             target may hold results that this cluster lacks"
        }
        None => "The stage repeats the HTTP calls that it made after that time",
    };
    format!(
        "restored from the backup of {}. {effect}. When the old cluster no longer runs it: `millstream pipeline resume \
         {pipeline}/{}`",
        timestamp::format(backup_ms),
        unit_of(part)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn document(kind: &str, name: &str, content: &serde_json::Value) -> RestoredDocument {
        let bytes = content.to_string().into_bytes();
        RestoredDocument { kind: kind.to_owned(), name: name.to_owned(), version: 7, bytes }
    }

    fn pipeline(name: &str, parts: &str) -> RestoredDocument {
        let text = format!("pipeline: {name}\nplugins: {{f: {{file: f.wasm}}}}\n{parts}");
        document(PIPELINE, name, &json!({"file": "p.yaml", "text": text, "plugins": {}}))
    }

    #[test]
    fn pipelines_follow_their_pauses_and_their_writers() {
        let mut documents = vec![
            pipeline(
                "a",
                "stages: {s: {from: t, to: u}, held: {from: t, to: v}}\nsinks: {k: {from: u, plugin: f}}",
            ),
            pipeline("b", "sources: {r: {to: t, plugin: f}}"),
            document(FLUSH, "a/s", &json!({"until_ms": 1})),
            document(PAUSES, "a", &json!({"stages": {"held": true}})),
        ];
        assert_eq!(
            prepare_restore(&mut documents, &Backup { time_ms: 5, ..Backup::default() }, &BTreeSet::new())
                .len(),
            2
        );
        let order: Vec<_> = documents.iter().map(|of| (of.kind.as_str(), of.name.as_str())).collect();
        assert_eq!(order[1..], [(PAUSES, "a"), (PAUSES, "b"), (PIPELINE, "b"), (PIPELINE, "a")]);
        let mut pauses: Pauses = serde_json::from_slice(&documents[1].bytes).unwrap();
        assert_eq!(["s", "held", "k"].map(|part| pauses.is_paused(part)), [false, true, true]);
        pauses.set(None, true);
        assert_eq!(["held", "k"].map(|part| pauses.restored_from(part)), [None, Some(5)]);
        pauses.set(Some("k"), false);
        assert_eq!(pauses.restored_from("k"), None);
    }

    #[test]
    fn a_pipeline_is_paused_if_its_input_output_state_or_offsets_lack_records() {
        let changelog = StoredName::new("a", "s").changelog();
        for topic in ["t", "u", &changelog, "__consumer_offsets", "other"] {
            let mut documents = vec![pipeline("a", "stages: {s: {from: t, to: u}}")];
            prepare_restore(&mut documents, &Backup::default(), &[topic.to_owned()].into());
            let mut pauses: Pauses = serde_json::from_slice(&documents[1].bytes).unwrap();
            assert_eq!(pauses.is_paused("s"), topic != "other", "{topic}");
            pauses.set(Some("s"), false);
            assert_eq!(pauses, Pauses::default());
        }
    }

    #[test]
    fn a_pipeline_that_can_not_be_read_is_paused_as_a_whole() {
        let mut documents = vec![document(PIPELINE, "a", &json!({"newer": true}))];
        assert_eq!(prepare_restore(&mut documents, &Backup::default(), &BTreeSet::new()).len(), 1);
        assert!(serde_json::from_slice::<Pauses>(&documents[1].bytes).unwrap().is_paused("any"));
    }
}
