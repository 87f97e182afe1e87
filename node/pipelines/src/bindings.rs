//! The ingests and views that are bound to topics. The broker's hooks look up here which plugins a batch has to
//! pass.
//!
//! | a topic's ingest, a view | from | until |
//! | --- | --- | --- |
//! | unknown: nothing passes | the node starts | the applied pipelines have been read |
//! | pending: nothing passes | a pipeline with it is known | its plugins run |
//! | active | its plugins run | its pipeline is deleted, or no longer defines it |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_runtime::batch::Position;
use millstream_runtime::inline::Inline;
use millstream_runtime::pipeline::PipelineSpec;
use parking_lot::RwLock;

/// The ingests and views of all pipelines. Clones share their state.
#[derive(Clone, Default)]
pub struct Bindings(Arc<RwLock<State>>);

#[derive(Default)]
struct State {
    /// True once the applied pipelines have been read.
    is_known: bool,
    knows_restore: bool,
    /// The bound ingests and views, by their position and the name of the topic or the view.
    bound: BTreeMap<(&'static str, String), Bound>,
    /// The views without `on_error`.
    skipping: BTreeSet<String>,
}

struct Bound {
    pipeline: String,
    /// None if its plugins do not run yet.
    inline: Option<Inline>,
}

/// The ingest of a topic.
pub enum IngestState {
    /// The topic has no ingest.
    None,
    /// The topic has an ingest that does not run yet, or may have one. No record may pass.
    Pending,
    Active(Inline),
}

const INGEST: &str = "ingest";
const VIEW: &str = "view";

fn key(position: Position, name: &str) -> Option<(&'static str, String)> {
    match position {
        Position::Ingest => Some((INGEST, name.to_owned())),
        Position::View => Some((VIEW, name.to_owned())),
        Position::Stream => None,
    }
}

impl Bindings {
    /// Marks the ingests and views of the applied pipelines as pending, unless they run already.
    pub(crate) fn expect(&self, applied: &[PipelineSpec]) {
        self.0.write().expect(applied);
    }

    /// Removes the ingests and views that the pipeline no longer defines, before they are stopped. If another applied
    /// pipeline defines one of them, no record passes until that pipeline runs.
    pub(crate) fn release(&self, pipeline: &str, applied: &[PipelineSpec]) {
        let spec = applied.iter().find(|spec| spec.name == pipeline);
        let kept: Vec<_> = spec.map(|spec| keys(spec).collect()).unwrap_or_default();
        let mut state = self.0.write();
        state.bound.retain(|key, bound| bound.pipeline != pipeline || kept.contains(key));
        state.expect(applied);
    }

    /// Returns true once the pipelines of a restore have been read.
    pub fn knows_restore(&self) -> bool {
        self.0.read().knows_restore
    }

    pub(crate) fn set_knows_restore(&self) {
        self.0.write().knows_restore = true;
    }

    /// Returns the pipelines whose ingests or views are pending.
    pub(crate) fn expected(&self) -> BTreeSet<String> {
        let state = self.0.read();
        let expected = state.bound.values().filter(|bound| bound.inline.is_none());
        expected.map(|bound| bound.pipeline.clone()).collect()
    }

    /// Activates the ingests and views that run for a pipeline.
    pub(crate) fn bind(&self, pipeline: &str, running: Vec<Inline>) {
        let mut state = self.0.write();
        for inline in running {
            let spec = inline.spec();
            let Some(key) = key(spec.stage.position, &spec.name) else { continue };
            state.bound.insert(key, Bound { pipeline: pipeline.to_owned(), inline: Some(inline) });
        }
    }

    /// Returns the ingest that the topic's batches pass.
    pub fn ingest(&self, topic: &str) -> IngestState {
        let state = self.0.read();
        if !state.is_known {
            return IngestState::Pending;
        }
        match state.bound.get(&(INGEST, topic.to_owned())) {
            None => IngestState::None,
            Some(Bound { inline: None, .. }) => IngestState::Pending,
            Some(Bound { inline: Some(inline), .. }) => IngestState::Active(inline.clone()),
        }
    }

    /// Returns the plugin chain that produces the view's batches. None if it does not run.
    pub fn view(&self, view: &str) -> Option<Inline> {
        self.0.read().bound.get(&(VIEW, view.to_owned()))?.inline.clone()
    }

    /// True if the view has no `on_error`, so that each reader chooses.
    pub fn skips_by_default(&self, view: &str) -> bool {
        self.0.read().skipping.contains(view)
    }
}

impl State {
    fn expect(&mut self, applied: &[PipelineSpec]) {
        // Removes pending ingests and views that their pipeline no longer defines.
        self.bound.retain(|key, bound| {
            let spec = applied.iter().find(|spec| spec.name == bound.pipeline);
            bound.inline.is_some() || spec.is_none_or(|spec| keys(spec).any(|has| has == *key))
        });
        for spec in applied {
            for key in keys(spec) {
                let expected = || Bound { pipeline: spec.name.clone(), inline: None };
                self.bound.entry(key).or_insert_with(expected);
            }
        }
        let parts = applied.iter().flat_map(|spec| &spec.stages);
        let skipping = parts.filter(|part| part.inline.as_ref().is_some_and(|view| view.skips_by_default));
        self.skipping = skipping.map(|view| view.name.clone()).collect();
        self.is_known = true;
    }
}

/// Returns the keys of the ingests and views that a pipeline defines.
fn keys(spec: &PipelineSpec) -> impl Iterator<Item = (&'static str, String)> {
    spec.stages.iter().filter_map(|stage| {
        let topic = stage.from.first().map(|(topic, _)| topic.as_str()).unwrap_or_default();
        key(stage.position, if stage.position == Position::View { &stage.name } else { topic })
    })
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    fn pipeline(name: &str, rest: &str) -> PipelineSpec {
        parse("p.yaml", &format!("pipeline: {name}\nplugins: {{f: {{file: f.wasm}}}}\n{rest}")).unwrap()
    }

    /// Symptom: when an ingest moved from one pipeline to another, records bypassed it for a while. Cause: the first
    /// pipeline released the topic before the second one ran. Fix: no record passes in between.
    #[test]
    fn no_record_passes_between_two_pipelines_with_the_same_ingest() {
        let ingest = "ingests: {i: {topic: t, plugin: f}}";
        let (before, after) = (pipeline("a", ingest), pipeline("a", "sinks: {s: {from: t, plugin: f}}"));
        let bindings = Bindings::default();
        bindings.expect(&[before]);
        bindings.release("a", &[after, pipeline("b", ingest)]);
        assert!(matches!(bindings.ingest("t"), IngestState::Pending));
        assert_eq!(bindings.expected(), ["b".to_owned()].into());
        bindings.release("b", &[]);
        assert!(matches!(bindings.ingest("t"), IngestState::None));
    }

    /// Symptom: an ingest that could not start was removed from its pipeline, and still nothing could be produced to
    /// its topic. Cause: the pipeline could not start without the ingest either, and the topic kept waiting for it.
    /// Fix: the topic waits only for ingests that the pipeline still defines.
    #[test]
    fn a_topic_does_not_wait_for_an_ingest_that_was_removed_from_its_pipeline() {
        let bindings = Bindings::default();
        bindings.expect(&[pipeline("a", "ingests: {i: {topic: t, plugin: f}}")]);
        assert_eq!(bindings.expected(), ["a".to_owned()].into());
        bindings.expect(&[pipeline("a", "sinks: {s: {from: t, plugin: f}}")]);
        assert!(bindings.expected().is_empty());
    }
}
