//! Formats a plan for people.

use millstream_api::error::Severity;
use millstream_api::plan::{InputPlan, NamedPlan, PartPlan, PipelinePlan, PlanAction, ValueChange};
use serde_json::Value;

use super::super::pulled::Pulled;
use super::super::{CONTINUED, builds};

/// Most partitions of a topic whose offsets are listed.
const PARTITIONS_MAX: usize = 12;

pub(super) fn lines(plan: &PipelinePlan, pulled: &[Pulled]) -> Vec<String> {
    let has_errors = plan.problems.iter().any(|problem| problem.severity == Severity::Error);
    let summary = match plan.action {
        _ if has_errors => "can't be applied",
        PlanAction::Create => "will be created",
        PlanAction::Unchanged if plan.drift.is_empty() => "no changes",
        PlanAction::Unchanged => "nothing to apply, but the cluster has drifted",
        _ => "will be changed",
    };
    let mut lines = vec![format!("pipeline {} ({}): {summary}", plan.pipeline, plan.file)];
    lines.extend(pulled.iter().flat_map(Pulled::lines));
    for (kind, all) in [("topic", &plan.topics), ("schema", &plan.schemas), ("plugin", &plan.plugins)] {
        for NamedPlan { name, action, changes } in all {
            // A built-in plugin without settings comes with the parts that name it.
            let is_plain =
                |change: &ValueChange| change.path == "sha256" || change.new == format!("builtin:{name}");
            if kind != "plugin"
                || *action != PlanAction::Create
                || changes.is_empty()
                || !changes.iter().all(is_plain)
            {
                lines.push(format!("  {} {kind} {name}", verb(*action)));
                lines.extend(changes.iter().map(|change| value_line(change, *action == PlanAction::Create)));
            }
        }
    }
    let stays = |part: &&PartPlan| {
        matches!(part.action, PlanAction::Unchanged | PlanAction::Paused) && part.changes.is_empty()
    };
    plan.parts.iter().filter(|part| !stays(part)).for_each(|part| add_part(part, &mut lines));
    let unchanged: Vec<&str> = plan.parts.iter().filter(stays).map(|part| part.name.as_str()).collect();
    if plan.action != PlanAction::Unchanged && !unchanged.is_empty() {
        lines.push(format!("  unchanged: {}", unchanged.join(", ")));
    }
    lines.extend(plan.build.iter().flat_map(builds::lines).map(|line| format!("  {line}")));
    lines.extend(
        (!plan.continued.is_empty()).then(|| format!("  {CONTINUED}: {}", plan.continued.join(", "))),
    );
    if plan.action == PlanAction::Unchanged && plan.stores_file {
        lines.push("  apply only stores the new text of the file".to_owned());
    }
    for drift in &plan.drift {
        lines.push(format!("  drift: {} {} {}", drift.kind, drift.name, drift.message));
        let both = |ValueChange { path, old, new }: &ValueChange| {
            format!("      {path}: {} in the cluster, {} in the file", shown(path, old), shown(path, new))
        };
        lines.extend(drift.changes.iter().map(both));
    }
    if plan.has_hidden {
        lines.push("  values and offsets that this user may not see are left out".to_owned());
    }
    let warnings = plan.problems.iter().filter(|problem| problem.severity == Severity::Warning);
    lines.extend(warnings.map(|warning| format!("  {warning}")));
    lines
}

fn add_part(
    PartPlan { name, kind, action, notes, changes, group, inputs, .. }: &PartPlan,
    lines: &mut Vec<String>,
) {
    let effect = match action {
        PlanAction::Swap => ": it swaps its plugins without a restart",
        PlanAction::Paused => ": it stays paused",
        PlanAction::Unchanged => ": it keeps running",
        _ => "",
    };
    lines.push(format!("  {} {kind} {name}{effect}", verb(*action)));
    let is_new = *action == PlanAction::Start && changes.iter().all(|change| change.old.is_null());
    lines.extend(changes.iter().map(|change| value_line(change, is_new)));
    lines.extend(notes.iter().map(|note| format!("      {note}")));
    lines.extend(inputs.iter().map(|input| format!("      {}", reading(input, group))));
}

fn verb(action: PlanAction) -> &'static str {
    match action {
        PlanAction::Create => "+ create",
        PlanAction::Start => "+ start",
        PlanAction::Restart => "~ restart",
        PlanAction::Remove => "- remove",
        PlanAction::Change | PlanAction::Swap | PlanAction::Paused | PlanAction::Unchanged => "~ change",
    }
}

fn value_line(ValueChange { path, old, new }: &ValueChange, is_new: bool) -> String {
    match is_new {
        true => format!("      {path}: {}", shown(path, new)),
        false => format!("      {path}: {} -> {}", shown(path, old), shown(path, new)),
    }
}

fn shown(path: &str, value: &Value) -> String {
    let is_word =
        |text: &str| !text.is_empty() && text.chars().all(|of| of.is_alphanumeric() || "._-:/".contains(of));
    match value {
        Value::Null => "(none)".to_owned(),
        Value::String(hash) if path == "sha256" => hash.chars().take(12).collect(),
        // Kafka's settings, which have a dot in their names, are always text.
        Value::String(text)
            if is_word(text) && (text.parse::<f64>().is_err() || path.matches('.').count() > 1) =>
        {
            text.clone()
        }
        other => other.to_string(),
    }
}

fn reading(InputPlan { topic, partitions, start }: &InputPlan, group: &str) -> String {
    if partitions.is_empty() {
        return format!("reads the new topic {topic} from its beginning");
    }
    let start = match partitions.iter().any(|partition| partition.is_committed) {
        true => format!("from the offsets of group {group}"),
        false => start.map_or("from its beginning".to_owned(), |start| format!("from `start: {start}`")),
    };
    let behind: i64 = partitions.iter().map(|of| (of.end - of.offset).max(0)).sum();
    let listed = partitions.iter().take(PARTITIONS_MAX);
    let mut offsets: Vec<String> =
        listed.map(|of| format!("partition {} at offset {}", of.partition, of.offset)).collect();
    offsets.extend((partitions.len() > PARTITIONS_MAX).then(|| "--json lists all".to_owned()));
    format!("reads {topic} {start}, {behind} before its end: {}", offsets.join(", "))
}
