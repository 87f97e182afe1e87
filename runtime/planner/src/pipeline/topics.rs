//! Checks a pipeline's topics against the existing ones.

use super::problem::{Place, Problems, nearest};
use super::spec::{OnErrorSpec, PipelineSpec, StageDefinition, TopicSpec};
use crate::stage::Position;

/// The existing topics, and the rules for new ones.
pub trait TopicCatalogue {
    /// Returns the number of partitions. Also returns one for a topic that does not exist yet but is expected to.
    fn partitions_of(&self, topic: &str) -> Option<i32>;
    /// Returns the names of the existing topics, without views.
    fn names(&self) -> Vec<String>;
    /// True if this name, whether the topic exists or not, is reserved for the broker's internal topics.
    fn is_internal(&self, topic: &str) -> bool;
    /// True if the name belongs to a view, which can only be read.
    fn is_view(&self, topic: &str) -> bool;
    /// Returns the effective value of a topic's configuration key, or `None` if the topic or the key does not exist.
    fn config_of(&self, topic: &str, key: &str) -> Option<String>;
    /// Checks whether a topic that does not exist can be created with this definition.
    fn check_new(&self, topic: &TopicSpec) -> Result<(), String>;
}

pub fn check_topics(spec: &PipelineSpec, catalogue: &dyn TopicCatalogue, problems: &mut Problems) {
    for (at, topic) in spec.topics.iter().enumerate() {
        if check_internal(&topic.name, topic.place, catalogue, problems) {
            continue;
        }
        match catalogue.partitions_of(&topic.name) {
            Some(partitions) => check_existing(topic, partitions, catalogue, problems),
            None => check_new(topic, &spec.topics[..at], catalogue, problems),
        }
    }
    for view in spec.stages.iter().filter(|stage| stage.position == Position::View) {
        check_view(view, spec, catalogue, problems);
    }
    let existing = catalogue.names();
    for (topic, place) in read(spec).chain(written(spec)) {
        if check_internal(topic, place, catalogue, problems) {
            continue;
        }
        let views = spec.stages.iter().filter(|stage| stage.position == Position::View);
        let views = views.map(|view| view.name.as_str());
        let own = || spec.topics.iter().map(|topic| topic.name.as_str()).chain(views.clone());
        let is_known =
            |topic: &str| own().any(|own| own == topic) || catalogue.partitions_of(topic).is_some();
        if is_known(topic) {
            continue;
        }
        // A topic between two parts is missing if one of them has misspelt its name. Either name may be the wrong one.
        let is_written = written(spec).any(|(other, _)| other == topic);
        let (verb, other_ends): (&str, Vec<(&str, Place)>) =
            if is_written { ("read", read(spec).collect()) } else { ("written", written(spec).collect()) };
        let other_ends = other_ends.into_iter().map(|(other, _)| other).filter(|other| *other != topic);
        let create = format!("create it, or add it to \"topics\": \"{topic}: {{partitions: 1}}\"");
        let remedy = match nearest(topic, own().chain(existing.iter().map(String::as_str)).chain(other_ends))
        {
            Some(other) if is_known(other) => format!("did you mean {other:?}?"),
            Some(other) => format!(
                "if it is the topic that is {verb} as {other:?}, correct one of the two names; otherwise {create}"
            ),
            None => create,
        };
        problems.error(place, format!("topic {topic:?} does not exist"), Some(remedy));
    }
    let is_view = |topic: &str| {
        let own = |stage: &StageDefinition| stage.position == Position::View && stage.name == topic;
        catalogue.is_view(topic) || spec.stages.iter().any(own)
    };
    for (topic, place) in written(spec).filter(|(topic, _)| is_view(topic)) {
        let remedy = "name the topic behind it".to_owned();
        problems.error(place, format!("{topic:?} is a view, and can only be read"), Some(remedy));
    }
}

/// Checks a view. Its name must not be that of a topic, because consumers use it like a topic name.
fn check_view(
    view: &StageDefinition,
    spec: &PipelineSpec,
    catalogue: &dyn TopicCatalogue,
    problems: &mut Problems,
) {
    if check_internal(&view.name, view.place, catalogue, problems) {
        return;
    }
    // `partitions_of` cannot be used here: it also returns a number for expected topics, and for a view before the
    // broker knows that it is one.
    let is_topic =
        catalogue.names().contains(&view.name) || spec.topics.iter().any(|topic| topic.name == view.name);
    if is_topic {
        let message = format!("view {:?} has the same name as a topic", view.name);
        problems.error(view.place, message, Some("give the view another name".to_owned()));
    }
    for (source, place) in &view.from {
        if catalogue.is_view(source)
            || spec.stages.iter().any(|stage| stage.position == Position::View && stage.name == *source)
        {
            let message = format!("view {:?} would read view {source:?}", view.name);
            let remedy = "name the topic behind it, and put both plugins into one list".to_owned();
            problems.error(*place, message, Some(remedy));
        }
    }
}

/// Returns the topics that the pipeline's file lets its parts read. So repartition topics are left out.
pub(super) fn read(spec: &PipelineSpec) -> impl Iterator<Item = (&str, Place)> {
    let reads =
        |stage: &&StageDefinition| stage.position != Position::Ingest && stage.shuffle_input().is_none();
    let read = spec.stages.iter().filter(reads).flat_map(|stage| &stage.from);
    let tables = spec.stages.iter().flat_map(|stage| &stage.tables);
    let tables = tables.map(|table| (table.topic.as_str(), table.place));
    read.map(|(topic, place)| (topic.as_str(), *place)).chain(tables).chain(of_stdio(spec, false))
}

fn of_stdio(spec: &PipelineSpec, is_input: bool) -> impl Iterator<Item = (&str, Place)> {
    let parts = spec.stdio.iter().filter(move |part| part.is_input == is_input);
    parts.flat_map(|part| &part.topics).map(|(topic, place)| (topic.as_str(), *place))
}

pub(super) fn written(spec: &PipelineSpec) -> impl Iterator<Item = (&str, Place)> {
    // The reader of a repartition topic has the same dead letter topic as its writer.
    let writes =
        |stage: &&StageDefinition| stage.position != Position::View && stage.shuffle_output().is_none();
    let of_stages = spec.stages.iter().filter(writes).flat_map(|stage| {
        let dead_letters = match &stage.on_error {
            OnErrorSpec::DeadLetter { topic, place } => Some((topic.as_str(), *place)),
            OnErrorSpec::Stop | OnErrorSpec::Skip => None,
        };
        stage.to.iter().map(|(topic, place)| (topic.as_str(), *place)).chain(dead_letters)
    });
    of_stdio(spec, true).chain(of_stages)
}

/// Refuses internal topics: a stage that reads the broker's records about stages would produce its own input forever.
fn check_internal(
    topic: &str,
    place: Place,
    catalogue: &dyn TopicCatalogue,
    problems: &mut Problems,
) -> bool {
    let internal = catalogue.is_internal(topic);
    if internal {
        let message = format!("topic {topic:?} is an internal topic of the broker");
        problems.error(place, message, Some("name another topic".to_owned()));
    }
    internal
}

/// Warns if an existing topic differs from its definition, because an existing topic is not changed.
fn check_existing(
    topic: &TopicSpec,
    partitions: i32,
    catalogue: &dyn TopicCatalogue,
    problems: &mut Problems,
) {
    let mut differs = |found: &str, wanted: &str| {
        let message = format!("topic {:?} exists with {found}, not {wanted}", topic.name);
        let remedy = "the topic is left as it is, unless you apply the file with --update-topics";
        problems.warning(topic.place, message, Some(remedy.to_owned()));
    };
    if let Some(wanted) = topic.partitions
        && wanted != partitions
    {
        differs(&format!("{partitions} partitions"), &wanted.to_string());
    }
    for (key, wanted) in &topic.config {
        match catalogue.config_of(&topic.name, key) {
            Some(found) if found == *wanted => {}
            Some(found) => differs(&format!("{key} = {found:?}"), &format!("{wanted:?}")),
            None => differs(&format!("no {key}"), &format!("{wanted:?}")),
        }
    }
}

/// Checks new topics before any is created, so that a refused pipeline leaves no topics behind.
fn check_new(
    topic: &TopicSpec,
    before: &[TopicSpec],
    catalogue: &dyn TopicCatalogue,
    problems: &mut Problems,
) {
    if let Err(reason) = catalogue.check_new(topic) {
        let message = format!("topic {:?} cannot be created: {reason}", topic.name);
        problems.error(topic.place, message, Some("correct it, or use a topic that exists".to_owned()));
    }
    let folded = |topic: &TopicSpec| topic.name.replace('.', "_");
    if let Some(other) = before.iter().find(|other| folded(other) == folded(topic)) {
        let (name, other) = (&topic.name, &other.name);
        let message = format!("topics {other:?} and {name:?} differ only in \".\" and \"_\"");
        problems.error(topic.place, message, Some("rename one of them: metrics mix them up".to_owned()));
    }
}
