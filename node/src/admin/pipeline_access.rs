//! The permissions that a pipeline uses. The user who applies the pipeline must have all of them, because its plugins
//! get them.

use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, StageDefinition};
use millstream_runtime::stage::TapSide;

/// Returns the permissions that a pipeline uses, each once.
pub(super) fn used_by(spec: &PipelineSpec, exists: impl Fn(&str) -> bool) -> Vec<(Operation, Resource<'_>)> {
    let mut needed: Vec<(Operation, Resource<'_>)> = Vec::new();
    let mut need = |operation: Operation, resource| {
        if !needed.contains(&(operation, resource)) {
            needed.push((operation, resource));
        }
    };
    let mut created: Vec<&str> = spec.topics.iter().map(|topic| topic.name.as_str()).collect();
    for stage in &spec.stages {
        // The node creates repartition topics, and only the pipeline uses them.
        let is_own = |topic: &str| stage.is_shuffle(topic);
        for (topic, _) in stage.from.iter().filter(|(topic, _)| !is_own(topic)) {
            need(Operation::Read, Resource::Topic(topic));
        }
        for table in &stage.tables {
            need(Operation::Read, Resource::Topic(&table.topic));
        }
        for topic in written(stage).filter(|topic| !is_own(topic)) {
            need(Operation::Write, Resource::Topic(topic));
            created.push(topic);
        }
        if stage.position == Position::View {
            created.push(&stage.name);
        }
        // Sources, ingests and views have no group.
        if !stage.group.is_empty() {
            need(Operation::Read, Resource::Group(&stage.group));
        }
    }
    for part in &spec.stdio {
        for (topic, _) in &part.topics {
            need(if part.is_input { Operation::Write } else { Operation::Read }, Resource::Topic(topic));
            created.extend(part.is_input.then_some(topic.as_str()));
        }
    }
    for topic in created.into_iter().filter(|topic| !exists(topic)) {
        need(Operation::Create, Resource::Topic(topic));
    }
    needed
}

/// Returns the permissions for the schemas that a file declares.
pub(super) fn subjects_declared_by(spec: &PipelineSpec) -> Vec<(Operation, Resource<'_>)> {
    let mut needed = Vec::new();
    for schema in &spec.schemas {
        let subject = Resource::Subject(&schema.subject);
        needed.extend([(Operation::Read, subject), (Operation::Write, subject)]);
        needed.extend(schema.compatibility.as_ref().map(|_| (Operation::AlterConfigs, subject)));
        needed.extend(schema.references.iter().map(|to| (Operation::Read, Resource::Subject(&to.subject))));
    }
    needed
}

/// Returns the subjects that the built-in plugins of a pipeline read without a grant.
pub(super) fn subjects_read_by(spec: &PipelineSpec) -> impl Iterator<Item = String> {
    spec.stages
        .iter()
        .flat_map(move |part| part.plugins.iter().flat_map(move |used| spec.subjects_of(part, used)))
}

/// Returns the topics that a part of a pipeline writes to.
fn written(stage: &StageDefinition) -> impl Iterator<Item = &str> {
    // The definition of a view names its source on both sides, but a view writes nothing.
    let outputs = stage.to.iter().filter(move |_| stage.position != Position::View);
    let letters = match &stage.on_error {
        OnErrorSpec::DeadLetter { topic, .. } => Some(topic.as_str()),
        OnErrorSpec::Stop | OnErrorSpec::Skip => None,
    };
    outputs.map(|(topic, _)| topic.as_str()).chain(letters)
}

/// Returns the topics whose records a tap of this stage shows, or None if there is no such stage. Both sides are shown
/// if none is given.
pub(super) fn shown_by<'a>(
    spec: &'a PipelineSpec,
    stage: &str,
    side: Option<TapSide>,
) -> Option<Vec<&'a str>> {
    let stage = spec.stages.iter().find(|known| known.name == stage)?;
    let mut topics: Vec<&str> = Vec::new();
    if side != Some(TapSide::Out) {
        topics.extend(stage.from.iter().map(|(topic, _)| topic.as_str()));
    }
    if side != Some(TapSide::In) {
        match stage.position {
            Position::View => topics.push(&stage.name),
            Position::Stream | Position::Ingest => {
                topics.extend(stage.to.iter().map(|(topic, _)| topic.as_str()));
            }
        }
    }
    // A shuffle has the records of its stage's inputs.
    if topics.extract_if(.., |topic| stage.is_shuffle(topic)).count() > 0 {
        let whole = spec.stages.iter().filter(|other| other.name_in_file() == stage.name_in_file());
        let inputs = whole.filter(|other| other.shuffle_input().is_none()).flat_map(|other| &other.from);
        for (topic, _) in inputs {
            if !topics.contains(&topic.as_str()) {
                topics.push(topic);
            }
        }
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    const TEXT: &str = "
pipeline: p
plugins: {f: f.wasm}
topics: {new: {partitions: 1}, old: {partitions: 1}}
sources:
  s: {plugin: f, to: old}
stages:
  t: {from: [a, old], plugin: f, to: new, on_error: {dead_letter: letters}, tables: {names: d}}
  u: {from: a, by: id, to: new}
ingests:
  i: {topic: b, plugin: f}
views:
  v: {from: c, plugin: f}
";

    #[test]
    fn a_pipeline_uses_what_its_parts_read_and_write() {
        let spec = parse("p.yaml", TEXT).unwrap();
        let found = used_by(&spec, |topic| !["new", "letters", "v"].contains(&topic));
        let found: Vec<String> = found
            .into_iter()
            .map(|(operation, resource)| match resource {
                Resource::Topic(name) => format!("{operation} {name}"),
                Resource::Group(name) => format!("{operation} group {name}"),
                other => panic!("{other:?}"),
            })
            .collect();
        let mut expected = vec![
            "CREATE letters",
            "CREATE new",
            "CREATE v",
            "READ a",
            "READ b",
            "READ c",
            "READ d",
            "READ group p.t",
            "READ group p.u",
            "READ group p.u.by",
            "READ old",
            "WRITE b",
            "WRITE letters",
            "WRITE new",
            "WRITE old",
        ];
        let mut found: Vec<&str> = found.iter().map(String::as_str).collect();
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
    }

    #[test]
    fn a_tap_shows_the_topics_of_its_sides() {
        let spec = parse("p.yaml", TEXT).unwrap();
        let shown = |name: &str, side| shown_by(&spec, name, side).unwrap().join(" ");
        assert_eq!(shown("t", None), "a old new");
        assert_eq!(shown("t", Some(TapSide::In)), "a old");
        assert_eq!(shown("u.by", None), "a");
        assert_eq!(shown("u", None), "new a");
        assert_eq!(shown("u", Some(TapSide::In)), "a");
        assert_eq!(shown("s", None), "old");
        assert_eq!(shown("v", Some(TapSide::In)), "c");
        assert_eq!(shown("v", Some(TapSide::Out)), "v");
    }
}
