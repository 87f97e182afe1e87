//! Warns of changes after which a stage does not continue with its state, so that totals begin at zero, or open windows
//! and waiting records are never written.

use std::collections::HashSet;
use std::time::Duration;

use millstream_api::graph::NodeKind;
use millstream_client::each_keyed_record;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, StageDefinition};
use millstream_runtime::stage::StoredName;
use millstream_runtime::state::{is_event_timer, wall_timer_at};
use tokio::time::{Instant, timeout_at};

use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::partitions_of;
use crate::problems::warning_of;
use crate::stored::has_changelog;
use crate::stored::parts::Part;

/// How long the changelogs of a pipeline are searched for timers.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns warnings about the state that the stages of `before` leave behind. `after` is the new file, or none if
/// the pipeline is deleted.
pub(crate) async fn check(
    node: &Dependencies,
    before: &PipelineSpec,
    after: Option<(&PipelineSpec, &Pipeline)>,
) -> Vec<Problem> {
    let (pipeline, deadline) = (&before.name, Instant::now() + SEARCH_TIME_MAX);
    let new_parts = after.map(|(spec, _)| Part::all_of(spec)).unwrap_or_default();
    let mut warnings = Vec::new();
    let mut warn = |message, remedy| warnings.push(warning_of(pipeline, message, Some(remedy)));
    let (sinks, stages): (Vec<Part>, Vec<Part>) =
        with_state(node, before).into_iter().partition(|part| part.kind == NodeKind::Sink);
    for old in &stages {
        let name = &old.name;
        let same = new_parts.iter().find(|part| part.stored_as == old.stored_as);
        let change = match same.zip(after) {
            // It continues with its states, or is rebuilt.
            Some((part, _)) if part.query.is_some() || old.query.is_some() => continue,
            Some((part, (spec, checked))) => {
                let has_state =
                    checked.stages.iter().any(|stage| stage.name == part.name && stage.has_state());
                let (Some(was), Some(now)) = (stage_of(before, name), stage_of(spec, &part.name)) else {
                    continue;
                };
                if has_state && state_of(was).is_none_or(|of| state_of(now) == Some(of)) {
                    // With `by`, it keeps the offsets of its repartition topic.
                    if now.repartition.is_none() && !part.from.iter().any(|topic| old.from.contains(topic)) {
                        warn(
                            format!(
                                "stage {name:?} reads other topics now, so it begins with an empty state"
                            ),
                            "to keep its totals and open windows, leave one of its old topics in \"from\""
                                .to_owned(),
                        );
                        continue;
                    }
                    let keeps_inputs = old.from.iter().all(|topic| part.from.contains(topic));
                    if keeps_inputs || !was.descriptions().any(|plugin| plugin.joins) {
                        continue;
                    }
                    "no longer reads a topic of its join"
                } else {
                    "loses its plugin with state"
                }
            }
            None => {
                if let Some(heir) = new_parts.iter().find(|part| part.group == old.group) {
                    warn(
                        format!(
                            "stage {:?} continues at the offsets of stage {name:?}, but without its state",
                            heir.name
                        ),
                        format!("to keep the state, add \"was: {name}\""),
                    );
                    continue;
                }
                // A new name without `was`: that stage computes the windows again, and has its own warning.
                let work = (&old.from, &old.to, &old.work);
                if new_parts.iter().any(|part| (&part.from, &part.to, &part.work) == work) {
                    continue;
                }
                "is removed"
            }
        };
        if let Some((message, remedy)) = lost_windows(node, pipeline, old, change, deadline).await {
            warn(message, remedy);
        }
    }
    for old in sinks.iter().filter(|old| stage_of(before, &old.name).is_some_and(|sink| sink.queue.is_some()))
    {
        let heir = new_parts.iter().find(|part| part.stored_as == old.stored_as);
        warnings.extend(lost_queue(node, old, heir.zip(after.map(|(spec, _)| spec)), deadline).await);
    }
    warnings
}

/// Returns a warning if a sink may have parked records that its `heir` will not deliver.
async fn lost_queue(
    node: &Dependencies,
    old: &Part,
    heir: Option<(&Part, &PipelineSpec)>,
    deadline: Instant,
) -> Option<Problem> {
    // A sink without offsets begins with an empty state.
    let is_kept = heir.is_some_and(|(part, spec)| {
        part.group == old.group
            && part.from.iter().any(|topic| old.from.contains(topic))
            && stage_of(spec, &part.name).is_some_and(|sink| sink.queue.is_some())
    });
    if is_kept
        || timeout_at(deadline, has_timers(node, old, |key| wall_timer_at(key).is_some())).await
            == Ok(Some(false))
    {
        return None;
    }
    let Part { pipeline, name, .. } = old;
    let message = format!("sink {name:?} loses its queue, and its waiting records will not be delivered");
    let remedy = format!("let them end first: `millstream queue list {pipeline}/{name}` shows them");
    Some(warning_of(pipeline, message, Some(remedy)))
}

fn with_state(node: &Dependencies, spec: &PipelineSpec) -> Vec<Part> {
    let mut parts = Part::all_of(spec);
    parts.retain(|part| {
        part.is_query_with_state()
            || (has_changelog(&node.snapshot(), &spec.name, &part.name)
                && !node.runtime.is_stateless(&spec.name, &part.name))
    });
    parts
}

/// Returns a message and a remedy if a stage may have open windows. `change` says what happens to it.
async fn lost_windows(
    node: &Dependencies,
    pipeline: &str,
    old: &Part,
    change: &str,
    deadline: Instant,
) -> Option<(String, String)> {
    let has = match timeout_at(deadline, has_timers(node, old, is_event_timer)).await {
        Ok(Some(false)) => return None,
        Ok(Some(true)) => "has",
        Ok(None) | Err(_) => "may have",
    };
    let message = format!(
        "stage {:?} {change} while it {has} open windows or waiting records: their results will be lost",
        old.name
    );
    let remedy = format!(
        "to write them, run `millstream pipeline flush {pipeline}` first; the state stays, so you can apply the old \
         file again for that"
    );
    Some((message, remedy))
}

/// True if a changelog has timers with such keys; none if it can't be read. The changelog tells that
/// also while the stage is paused, or runs on other brokers.
async fn has_timers(node: &Dependencies, part: &Part, is_timer: fn(&[u8]) -> bool) -> Option<bool> {
    let cluster = node.cluster(RESET_CLIENT_ID);
    let partitions = partitions_of(&node.snapshot(), part.stored_names().iter().map(StoredName::changelog));
    for partition in partitions {
        let mut timers = HashSet::new();
        let mut note = |key: &[u8], value: Option<&[u8]>| match value {
            _ if !is_timer(key) => {}
            Some(_) => _ = timers.insert(key.to_vec()),
            None => _ = timers.remove(key),
        };
        each_keyed_record(&cluster, &partition, &mut note).await.ok()?;
        if !timers.is_empty() {
            return Some(true);
        }
    }
    Some(false)
}

fn stage_of<'a>(spec: &'a PipelineSpec, name: &str) -> Option<&'a StageDefinition> {
    spec.stages.iter().find(|stage| stage.name == name)
}

fn state_of(stage: &StageDefinition) -> Option<&String> {
    stage.descriptions().find_map(|plugin| plugin.state.as_ref())
}
