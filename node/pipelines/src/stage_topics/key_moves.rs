//! Stages that have state when they get a `by`, or another one. Their state stays in its partitions.
//!
//! It is still right if `by` sends each key to the partition that it came from. If a known partitioner explains the records that
//! the stage has processed, the writer uses that one from then on. Otherwise the file is refused until the stage is reset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientError, ClusterChangelogs, high_watermarks, retry};
use millstream_record::{RecordBatch, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::pipeline::{Groups, Pipeline, PipelineSpec, Repartition, StageDefinition};
use millstream_runtime::stage::{PortError, REPARTITION_PREFIX, TopicPartition};
use millstream_runtime::state::{Changelog, Changelogs, StateError};
use millstream_value::FieldPath;
use serde_json::Value;

use crate::backend::Snapshot;
use crate::client_ids::PRINCIPAL;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::{RETRY_TIME_MAX, group_client, partitions_of};
use crate::problems::error_of;
use crate::stage_topics::repartition::CLIENT_ID;
use crate::stage_topics::table_places::place_like_table;
use crate::stored::find_spec;
use crate::stored::history::{History, state_id};

/// The kind of the document with the partitioner of a repartition topic. It has the topic's name, and stays when the pipeline is
/// deleted, like the state that needs it.
const PARTITIONER: &str = "pipeline-partitioner";
/// The most bytes of a stage's input that are examined, and the longest time for one partition.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const READ_TIME_MAX: Duration = Duration::from_secs(15);
/// If retention has deleted records, those that are left must be this many.
const RECORDS_MIN: usize = 100;

/// The partitioners that explain the records so far.
struct Evidence<'a> {
    /// The configuration of the new writer's `builtin:rekey`.
    rekey: &'a Value,
    /// True if the state is kept by groups of fields, so that the records' own keys don't matter.
    has_groups: bool,
    partitions: i32,
    partitioners: Vec<Partitioner>,
    records: usize,
}

/// Returns an error if a stage of the new file would not find its state. Chooses the partitioners of new writers.
pub(crate) async fn keep_keys_with_state(
    node: &Dependencies,
    spec: &PipelineSpec,
) -> Result<(), PipelineError> {
    for (topic, partitioner) in new_partitioners(node, spec).await? {
        let bytes = serde_json::to_vec(&partitioner).expect("a name is JSON");
        node.documents.put(PARTITIONER, topic, bytes, None).await.map_err(PipelineError::Write)?;
    }
    Ok(())
}

/// Returns the same error, or the repartition topics that need another partitioner. Changes nothing.
pub(crate) async fn new_partitioners<'a>(
    node: &Dependencies,
    spec: &'a PipelineSpec,
) -> Result<Vec<(&'a str, Partitioner)>, PipelineError> {
    let mut chosen = Vec::new();
    let applied = find_spec(&node.snapshot(), &spec.name);
    for reader in spec.stages.iter().filter(|stage| stage.repartition == Some(Repartition::Reader)) {
        let stored = reader.stored_name(&spec.name);
        let running = applied.as_ref().and_then(|applied| {
            Some((applied, applied.stages.iter().find(|old| old.stored_name(&spec.name) == stored)?))
        });
        let removed = removed_without_by(node, spec, reader);
        let before = running.or(removed.as_ref().map(|old| (spec, old)));
        let (Some((applied, old)), Some(topic)) = (before, reader.repartition_topic()) else { continue };
        let unknown = |error: String| PipelineError::State {
            stage: reader.name.clone(),
            error: PortError::Unavailable(error),
        };
        let found = partitioner_for(node, (applied, old), (spec, reader), topic).await.map_err(unknown)?;
        // Brokers of level 1 know only one.
        let Some(partitioner) = found.filter(|found| spec.level > 1 || *found == Partitioner::default())
        else {
            return Err(refusal(&spec.name, old, running.is_some()));
        };
        if partitioner != partitioner_of(&node.snapshot(), topic) {
            chosen.push((topic, partitioner));
        }
    }
    Ok(chosen)
}

/// Returns the stage that this one continues, if that was removed when it had no `by`. Its plugins are not known any more,
/// so it gets the present ones.
fn removed_without_by(
    node: &Dependencies,
    spec: &PipelineSpec,
    reader: &StageDefinition,
) -> Option<StageDefinition> {
    let parts = History::of_all(&node.snapshot()).parts;
    let stored = reader.stored_name(&spec.name);
    parts.iter().find(|part| part.stored_as == stored).filter(|part| !part.is_repartitioned)?;
    let writer = spec.stages.iter().find(|writer| writer.repartitions_for(reader))?;
    Some(StageDefinition {
        from: writer.from.clone(),
        group: writer.group.clone(),
        repartition: None,
        ..reader.clone()
    })
}

/// Returns the partitioner with which the reader finds the state of the old stage; none if there is none.
async fn partitioner_for(
    node: &Dependencies,
    (applied, old): (&PipelineSpec, &StageDefinition),
    (spec, reader): (&PipelineSpec, &StageDefinition),
    topic: &str,
) -> Result<Option<Partitioner>, String> {
    let groups = groups_of(reader);
    // Rows don't continue the state of events, and events not that of rows.
    if old.reading.is_regrouped != reader.reading.is_regrouped {
        return Ok(Some(partitioner_of(&node.snapshot(), topic)));
    }
    // A stage that has lost its `by` was stopped, so its state still has those partitions.
    let is_shuffled = |id: String| History::of_all(&node.snapshot()).of_shuffles.contains(&id);
    if old.repartition.is_none() && state_id(&node.snapshot(), &applied.name, old).is_some_and(is_shuffled) {
        return Ok(Some(partitioner_of(&node.snapshot(), topic)));
    }
    let unchanged = if old.repartition.is_some() {
        partitioner_of(&node.snapshot(), topic)
    } else {
        Partitioner::default()
    };
    // State by key belongs to the same partition with any `by`. Other groups don't use the old state.
    let stays = old.repartition.is_some()
        && applied.edition == spec.edition
        && (groups.is_none() || key_fields(applied, old) == key_fields(spec, reader));
    if stays || groups != groups_of(old) || old.descriptions().any(|plugin| plugin.looks_up.is_some()) {
        return Ok(Some(unchanged));
    }
    let snapshot = node.snapshot();
    let changelog = old.stored_name(&applied.name).changelog();
    let states = partitions_of(&snapshot, [&changelog]);
    let Some(writer) = spec.stages.iter().find(|writer| writer.repartitions_for(reader)) else {
        return Ok(None);
    };
    let first_input = writer.from.first().map_or("", |(input, _)| input);
    let partitions = snapshot.partition_count(topic).or_else(|| snapshot.partition_count(first_input));
    // With another number of partitions, the stage does not run until it is reset.
    let Some(partitions @ 2..) = partitions.filter(|count| usize::try_from(*count) == Ok(states.len()))
    else {
        return Ok(Some(unchanged));
    };
    let failed = |error: ClientError| error.to_port_error().to_string();
    let cluster = node.cluster(CLIENT_ID);
    let ends = retry(RETRY_TIME_MAX, || high_watermarks(&cluster, &states)).await.map_err(failed)?;
    if ends.values().all(|end| *end == 0) {
        return Ok(Some(unchanged));
    }
    let ([only], None) = (&writer.plugins[..], old.repartition) else { return Ok(None) };
    let inputs = partitions_of(&snapshot, old.from.iter().map(|(input, _)| input.as_str()));
    let group = group_client(&cluster, &old.group);
    let committed = retry(RETRY_TIME_MAX, || group.committed(&inputs)).await.map_err(failed)?;
    let evidence = Evidence {
        rekey: only.config.as_ref().unwrap_or(&Value::Null),
        has_groups: groups.is_some(),
        partitions,
        partitioners: Partitioner::ALL.to_vec(),
        records: 0,
    };
    examine(node, &applied.name, &old.name, committed.into_iter().collect(), evidence).await
}

/// Returns the first partitioner that explains the records before these offsets.
async fn examine(
    node: &Dependencies,
    pipeline: &str,
    stage: &str,
    committed: BTreeMap<TopicPartition, i64>,
    mut evidence: Evidence<'_>,
) -> Result<Option<Partitioner>, String> {
    let stop = node.stop.child_token();
    let _stopping = stop.clone().drop_guard();
    let logs = ClusterChangelogs::new(Arc::clone(&node.connector), node.tasks.clone(), stop);
    let (bytes_max, mut has_deleted) = (BYTES_MAX.div_ceil(committed.len().max(1)), false);
    for (TopicPartition { topic, partition }, end) in committed {
        let (pipeline, stage, reads_as) = (pipeline.to_owned(), stage.to_owned(), PRINCIPAL.to_owned());
        let of = Changelog { pipeline, stage, topic, partition, reads_as, is_strict: false };
        let reading = async {
            let (mut at, mut bytes) = (logs.bounds(&of).await?.start_offset, 0);
            has_deleted |= at > 0;
            while at < end && bytes < bytes_max && !evidence.partitioners.is_empty() {
                let part = logs.read(&of, at).await?;
                RecordBatch::batches(&part.batches)
                    .map_while(Result::ok)
                    .for_each(|batch| evidence.add(&of, &batch, end));
                (at, bytes) = (at.max(part.next_offset), bytes + part.batches.len());
            }
            Ok::<_, StateError>(())
        };
        let read = tokio::time::timeout(READ_TIME_MAX, reading).await;
        read.map_err(|_| format!("topic {} can't be read in time", of.topic))?
            .map_err(|error| error.to_string())?;
    }
    Ok(evidence.partitioners.first().copied().filter(|_| !has_deleted || evidence.records >= RECORDS_MIN))
}

/// Returns the partitioner of a stage's shuffle, if the producers before that put their keys into the same partitions.
pub(crate) async fn shared_partitioner(
    node: &Dependencies,
    spec: &PipelineSpec,
    reader: &StageDefinition,
) -> Option<Partitioner> {
    let writer = spec.stages.iter().find(|writer| writer.repartitions_for(reader))?;
    let snapshot = node.snapshot();
    let own = partitioner_of(&snapshot, reader.repartition_topic()?);
    let inputs = partitions_of(&snapshot, writer.from.iter().map(|(input, _)| input));
    let found = retry(RETRY_TIME_MAX, || node.flows.recent_partitioners(&inputs)).await;
    found.is_ok_and(|(partitioners, _)| partitioners.contains(&own)).then_some(own)
}

/// Gives the writers of repartition topics and of tables their partitioners.
pub(crate) fn with_partitioners(snapshot: &Snapshot, pipeline: &Pipeline) -> Pipeline {
    let mut pipeline = pipeline.clone();
    for stage in &mut pipeline.stages {
        match stage.to.first().filter(|topic| topic.starts_with(REPARTITION_PREFIX)) {
            Some(topic) if stage.keys.piece.is_none() => {
                stage.keys.partitioner = partitioner_of(snapshot, topic)
            }
            Some(_) => {}
            None => place_like_table(snapshot, stage),
        }
    }
    pipeline
}

fn partitioner_of(snapshot: &Snapshot, topic: &str) -> Partitioner {
    snapshot
        .document(PARTITIONER, topic)
        .and_then(|of| serde_json::from_slice(of.bytes).ok())
        .unwrap_or_default()
}

impl Evidence<'_> {
    /// Adds the records of a batch before the offset `end`. The stage has not processed a batch that can't be read.
    fn add(&mut self, of: &Changelog, batch: &RecordBatch<'_>, end: i64) {
        let fields = fields_in(self.rekey);
        let fields = fields.get(&*of.topic).unwrap_or(fields).as_array().map_or(&[][..], Vec::as_slice);
        let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).ok().filter(|_| !batch.is_control());
        let Some(section) = section else { return };
        for record in
            RecordIter::new(&section).map_while(Result::ok).filter(|record| batch.offset_of(record) < end)
        {
            let key = match (fields == ["$key"], record.key) {
                (true, None) => continue,
                (true, Some(key)) => Some(key.to_vec()),
                (false, own) => {
                    new_key(fields, record.value).filter(|key| self.has_groups || Some(&key[..]) == own)
                }
            };
            let explains = |each: &Partitioner| {
                key.as_ref().is_some_and(|key| each.partition(key, self.partitions) == of.partition)
            };
            self.partitioners.retain(explains);
            self.records += 1;
        }
    }
}

/// Returns the key that `builtin:rekey` makes of texts, whole numbers and booleans. None for anything else.
fn new_key(fields: &[Value], value: Option<&[u8]>) -> Option<Vec<u8>> {
    let find = |field: &Value| {
        let json = FieldPath::new(field.as_str()?).ok()?.one(value?).ok()??;
        serde_json::from_str(json)
            .ok()
            .filter(|found: &Value| found.is_string() || found.is_i64() || found.is_boolean())
    };
    let key = match fields.iter().map(find).collect::<Option<Vec<Value>>>()?.as_slice() {
        [Value::String(text)] => text.clone(),
        [other] => other.to_string(),
        several => Value::from(several).to_string(),
    };
    Some(key.into_bytes())
}

/// Returns the fields by which the records of a stage are repartitioned.
pub(crate) fn key_fields<'a>(spec: &'a PipelineSpec, stage: &StageDefinition) -> Option<&'a Value> {
    let writer = spec.stages.iter().find(|writer| writer.repartitions_for(stage))?;
    writer.plugins.last()?.config.as_ref().map(fields_in)
}

fn fields_in(rekey: &Value) -> &Value {
    rekey.get("by").unwrap_or(&rekey["groups"])
}

/// Returns the groups of the stage's plugin, if they are made of fields.
fn groups_of(stage: &StageDefinition) -> Option<&Groups> {
    stage
        .descriptions()
        .filter_map(|plugin| plugin.groups.as_ref())
        .find(|groups| matches!(groups, Groups::Fields(_)))
}

fn refusal(pipeline: &str, old: &StageDefinition, is_applied: bool) -> PipelineError {
    let name = &old.name;
    let message = format!(
        "the records of stage {name:?} would go to the partitions of their \"by\", but its state is in other partitions, so its \
         results would be wrong"
    );
    let first = if old.repartition.is_some() { format!("{name}.by") } else { name.clone() };
    let restore = if is_applied { "" } else { "apply the old file, " };
    let remedy = format!(
        "to compute its state and its outputs again, {restore}run `millstream pipeline pause {pipeline}` and `millstream pipeline reset \
         {pipeline}/{first} --to beginning`, apply the file again, and run `millstream pipeline resume {pipeline}`"
    );
    PipelineError::Problems(vec![error_of(pipeline, message, Some(remedy))])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The values are those of the tests of `builtin:rekey`.
    #[test]
    fn keys_are_those_of_rekey() {
        let key = |fields: &[Value]| {
            let key = new_key(fields, Some(br#"{"a":{"b":"\u0065ve"},"n":7,"f":1.50}"#))?;
            String::from_utf8(key).ok()
        };
        assert_eq!(key(&[json!("a.b")]).unwrap(), "eve");
        assert_eq!(key(&[json!("/n")]).unwrap(), "7");
        assert_eq!(key(&[json!("a.b"), json!("n")]).unwrap(), r#"["eve",7]"#);
        assert_eq!((key(&[json!("f")]), key(&[json!("missing")])), (None, None));
    }
}
