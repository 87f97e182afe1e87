//! Finds changes that write outputs a second time.
//!
//! A part that has no offsets in an input reads all of it. That repeats work if these records, or those that they were
//! made of, have reached one of the part's outputs before: on a way that ends now, or through an equal part.

use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_api::position::Position;
use millstream_client::{Cluster, Offsets};
use millstream_runtime::pipeline::{PipelineSpec, Problem};

use crate::backend::Snapshot;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::{group_client, has_records, partitions_of, start_of_new};
use crate::problems::warning_at;
use crate::stored::document::PipelineDocument;
use crate::stored::history::History;
use crate::stored::parts::{Flow, Part, SINK_OUTPUT, SOURCE_INPUT};
use crate::stored::{find_spec, pauses_of, unit_of};

/// A part of the new file that would repeat the work of another one.
struct Repeat<'a> {
    part: &'a Part,
    input: &'a String,
    earlier: &'a Part,
    /// The state of `earlier`.
    standing: Standing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The new file ends its work.
    Replaced,
    /// Its work has ended before.
    Former,
    /// It continues.
    Running,
}

/// Returns a warning for each part of a file that may write outputs a second time, with true if it will.
pub(crate) async fn check_duplicates(
    node: &Dependencies,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Vec<(Problem, bool)> {
    let snapshot = &node.snapshot();
    let (parts, applied, history) = (Part::all_of(spec), Part::applied(snapshot), History::of_all(snapshot));
    let cluster = node.cluster(RESET_CLIENT_ID);
    let (pauses, _) = pauses_of(snapshot, &spec.name);
    let mut warnings = Vec::new();
    let before = find_spec(snapshot, &spec.name);
    let starts_at_end = |part: &Part| {
        let mut own = spec.stages.iter().filter(|sink| sink.name == part.name);
        own.any(|sink| start_of_new(sink, before.as_ref()) == Some(Position::End))
    };
    // The switch of a build moves the offsets, and writes only the rows that differ.
    for part in parts.iter().filter(|part| !starts_at_end(part) && !document.built.contains(&part.name)) {
        for repeat in repeats(part, &parts, &applied, &history.parts) {
            let earlier = repeat.earlier;
            // A rebuild has its own check.
            if earlier.stored_as == part.stored_as && document.rebuilds(&part.name) {
                continue;
            }
            let read = offsets(snapshot, &cluster, earlier, &earlier.from).await;
            let read = read.filter(|_| earlier.kind != NodeKind::Source);
            if repeat.standing == Standing::Former && read.as_ref().is_some_and(Offsets::is_empty) {
                continue;
            }
            let own = offsets(snapshot, &cluster, part, &earlier.from).await.unwrap_or_default();
            let is_behind =
                read.is_none_or(|read| read.iter().any(|(of, at)| own.get(of).unwrap_or(&0) < at));
            let awaits_reset = repeat.line_to_add(&parts).is_none()
                && pauses.as_ref().is_ok_and(|pauses| pauses.is_paused(&part.name));
            // With other settings, a part may use another server, or select other records. But a new state does not know
            // the results of the one that it replaces.
            let mut plugins =
                spec.stages.iter().filter(|of| of.name == part.name).flat_map(|of| of.descriptions());
            let replaces_state = repeat.standing != Standing::Running
                && part.to == earlier.to
                && (plugins.any(|of| of.groups.is_some())
                    || part.is_query_with_state()
                    || earlier.is_query_with_state());
            let is_harm = is_behind
                && !awaits_reset
                && (part.work == earlier.work || replaces_state)
                && (earlier.kind == NodeKind::Sink || has_records(snapshot, &cluster, &earlier.to).await);
            warnings.push((repeat.warning(spec, &parts), is_harm));
            break;
        }
    }
    warnings
}

/// Returns the offsets of a part in those of the topics that exist now; none if they can't be read.
async fn offsets(
    snapshot: &Snapshot,
    cluster: &Arc<Cluster>,
    part: &Part,
    topics: &[String],
) -> Option<Offsets> {
    let partitions = partitions_of(snapshot, topics);
    if partitions.is_empty() {
        return Some(Offsets::new());
    }
    let mut offsets = Offsets::new();
    for group in part.groups() {
        offsets.extend(group_client(cluster, &group).committed(&partitions).await.ok()?);
    }
    Some(offsets)
}

/// Returns the parts whose work `part` would repeat, the closest match first. `file` are all parts of its file.
fn repeats<'a>(part: &'a Part, file: &'a [Part], applied: &'a [Part], former: &'a [Part]) -> Vec<Repeat<'a>> {
    let reads =
        |other: &Part, group: &str, input: &String| other.group == group && other.from.contains(input);
    let next = || file.iter().chain(applied.iter().filter(|other| other.pipeline != part.pipeline));
    let old_flow = Flow::of(applied.iter().chain(former));
    let reached = Flow::of(next()).downstream(&part.to);
    let mut found = Vec::new();
    for input in part.from.iter().filter(|_| part.has_progress()) {
        if applied.iter().any(|other| reads(other, &part.group, input)) {
            continue;
        }
        let origins = old_flow.upstream([input]);
        let is_replaced = |earlier: &&'a Part| {
            let ended =
                earlier.from.iter().filter(|from| !next().any(|other| reads(other, &earlier.group, from)));
            let shared = &old_flow.upstream(ended) & &origins;
            earlier.has_progress()
                && !shared.is_empty()
                && old_flow.downstream(&earlier.to).intersection(&reached).any(|output| {
                    // The same plugins at both ends say nothing about a source of another pipeline: it can read
                    // another database, and its sink can write another table.
                    shared.iter().any(|origin| !origin.starts_with(SOURCE_INPUT))
                        || earlier.pipeline == part.pipeline
                        || !output.starts_with(SINK_OUTPUT)
                })
        };
        let is_equal = |earlier: &&Part| {
            earlier.kind == part.kind
                && earlier.from.contains(input)
                && earlier.to.iter().any(|topic| part.to.contains(topic))
                && (earlier.work == part.work || earlier.name == part.name)
        };
        let repeat = |standing| move |earlier| Repeat { part, input, earlier, standing };
        found.extend(applied.iter().filter(is_replaced).map(repeat(Standing::Replaced)));
        found.extend(applied.iter().filter(is_equal).map(repeat(Standing::Running)));
        if !former.iter().any(|other| reads(other, &part.group, input)) {
            found.extend(former.iter().filter(is_replaced).map(repeat(Standing::Former)));
        }
    }
    found.sort_by_key(|Repeat { input, earlier, .. }| {
        (
            !earlier.from.contains(input),
            earlier.stored_as != part.stored_as,
            earlier.to != part.to,
            earlier.work != part.work,
        )
    });
    found
}

impl Repeat<'_> {
    fn warning(&self, spec: &PipelineSpec, file: &[Part]) -> Problem {
        let Self { part, input, earlier, .. } = *self;
        let (label, earlier_label) = (part.label_in(&spec.name), earlier.label_in(&spec.name));
        let begins = match part.kind {
            NodeKind::Source => "has no position, so it starts from its beginning".to_owned(),
            _ => format!("reads topic {input} from its beginning with group {:?}", part.group),
        };
        let message = match earlier.stored_as == part.stored_as {
            false if earlier.pipeline == part.pipeline && earlier.name == part.name => format!(
                "{label} is rewound to the offsets and state of {}, and repeats what it has written since",
                part.stored_as
            ),
            true => format!("{label} {begins}, and writes its outputs a second time"),
            false => format!("{label} {begins}, and writes the outputs of {earlier_label} a second time"),
        };
        let remedy = self.line_to_add(file).unwrap_or_else(|| {
            let reader = spec.stages.iter().find(|stage| {
                stage.name_in_file() == part.name && stage.from.iter().any(|(topic, _)| topic == input)
            });
            let Some(reader) = reader else { return "remove one of them".to_owned() };
            format!(
                "to skip the records that are there, pause the pipeline, apply the file, and run `millstream pipeline \
                 reset {}/{} --to end -t {input}`",
                spec.name, unit_of(reader)
            )
        });
        warning_at(&spec.file, part.place, message, Some(remedy))
    }

    /// Returns the change of the file with which the part continues the work of the earlier one, if there is one.
    fn line_to_add(&self, file: &[Part]) -> Option<String> {
        let Self { part, input, earlier, standing } = *self;
        if !earlier.from.contains(input) {
            return None;
        }
        let group = format!("\"group: {}\"", earlier.group);
        if earlier.stored_as == part.stored_as {
            return Some(format!("to continue at its offsets, write {group}"));
        }
        if earlier.pipeline == part.pipeline && earlier.name == part.name {
            return Some("to continue where it is now, delete \"was\"".to_owned());
        }
        if file.iter().any(|other| other.stored_as == earlier.stored_as) {
            return None;
        }
        let mut lines = format!("\"was: {}\"", earlier.name_in(&part.pipeline));
        if part.kind != NodeKind::Source
            && [part, earlier].iter().any(|of| of.group != of.stored_as.default_group())
        {
            lines = format!("{lines} and {group}");
        }
        Some(match standing == Standing::Running && earlier.pipeline != part.pipeline {
            true => format!(
                "if it takes that place, run `millstream pipeline delete {}` first, and add {lines}",
                earlier.pipeline
            ),
            false => format!("to continue where that one is, add {lines}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    /// Checks the warnings about a file that follows another. Each text is a pipeline's name and its parts.
    #[track_caller]
    fn check(before: &str, after: &str, expected: &[&str]) {
        let spec = |text: &str| {
            let (name, parts) = text.split_once(' ').unwrap();
            parse("p.yaml", &format!("pipeline: {name}\nplugins: {{f: f.wasm}}\n{parts}")).unwrap()
        };
        let after = spec(after);
        let (applied, file) = (Part::all_of(&spec(before)), Part::all_of(&after));
        let warning =
            |part| Some(repeats(part, &file, &applied, &[]).first()?.warning(&after, &file).to_string());
        let warnings: Vec<String> = file.iter().filter_map(warning).collect();
        assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
        assert!(warnings.iter().zip(expected).all(|(found, end)| found.ends_with(end)), "{warnings:#?}");
    }

    const ONE: &str = "p stages: {a: {from: in, to: out}}";
    const TWO: &str = "p stages: {a: {from: in, to: mid}, b: {from: mid, to: out}}";

    #[test]
    fn a_sink_does_not_repeat_one_behind_another_source_with_the_same_plugin() {
        let parts = |name: &str, parts: &str| {
            Part::all_of(
                &parse("p.yaml", &format!("pipeline: {name}\nplugins: {{f: f.wasm}}\n{parts}")).unwrap(),
            )
        };
        let former = parts("old", "sources: {s: {plugin: f, to: a}}\nsinks: {w: {plugin: f, from: a}}");
        let applied = parts("source", "sources: {s: {plugin: f, to: b}}");
        for (input, count) in [("a", 1), ("b", 0)] {
            let file = parts("sink", &format!("sinks: {{w: {{plugin: f, from: {input}}}}}"));
            assert_eq!(repeats(&file[0], &file, &applied, &former).len(), count);
        }
    }

    #[test]
    fn a_warning_names_the_line_that_continues_the_work() {
        check(ONE, "p stages: {b: {from: in, plugin: f, by: k, to: out}}", &["add \"was: a\""]);
        check(ONE, "p stages: {a: {from: in, to: out, group: g}}", &["write \"group: p.a\""]);
        check(ONE, "p stages: {b: {from: in, to: out, group: g}}", &["add \"was: a\" and \"group: p.a\""]);
        check(ONE, &ONE.replace("p ", "q "), &["delete p` first, and add \"was: p/a\""]);
        check(TWO, &TWO.replace("a:", "c:").replace("b:", "d:"), &["\"was: a\"", "\"was: b\""]);
        check("p sinks: {a: {from: in, plugin: f}}", "p sinks: {b: {from: in, plugin: f}}", &["\"was: a\""]);
        check("p sources: {a: {to: in, plugin: f}}", "p sources: {b: {to: in, plugin: f}}", &["\"was: a\""]);
    }

    #[test]
    fn records_that_reach_an_output_on_a_new_way_are_duplicates() {
        let in_front = "p stages: {new: {from: in, to: mid}, a: {from: mid, to: out}}";
        check(ONE, in_front, &["reset p/new --to end -t in`"]);
        // The merged stage can continue at the offsets of the first one.
        check(TWO, "p stages: {b: {from: in, to: out}}", &["add \"was: a\""]);
        check(
            ONE,
            "p stages: {a: {from: in, to: out}, b: {from: in, to: out}}",
            &["reset p/b --to end -t in`"],
        );
    }

    #[test]
    fn new_work_is_no_duplicate() {
        check(ONE, ONE, &[]);
        check(ONE, TWO, &[]);
        check(ONE, "p stages: {a: {from: [in, more], by: k, to: out}}", &[]);
        check(ONE, "p stages: {b: {from: in, to: other}}", &[]);
        check(ONE, "p stages: {b: {from: other, to: out}}", &[]);
        check(ONE, "p stages: {a: {from: in, to: out}, b: {from: in, plugin: f, to: out}}", &[]);
        check(TWO, &TWO.replace("mid", "middle"), &[]);
    }

    #[test]
    fn a_source_repeats_one_of_a_deleted_pipeline_only_through_the_same_topic() {
        let parts = |pipeline: &str, topic: &str| {
            let text = format!(
                "pipeline: {pipeline}\nplugins: {{f: f.wasm}}\nsources: {{a: {{to: {topic}, plugin: f}}}}\n\
                 sinks: {{b: {{from: {topic}, plugin: f}}}}"
            );
            Part::all_of(&parse("p.yaml", &text).unwrap())
        };
        let former = parts("p", "users");
        for (topic, count) in [("users", 1), ("orders", 0)] {
            let file = parts("q", topic);
            let source = file.iter().find(|part| part.kind == NodeKind::Source).unwrap();
            assert_eq!(repeats(source, &file, &[], &former).len(), count, "{topic}");
        }
    }
}
