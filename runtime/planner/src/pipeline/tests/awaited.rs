//! After a restart, a broker may know a pipeline before it knows the pipeline's topics and views.

use super::super::problem::Problems;
use super::super::spec::{TopicSpec, parse};
use super::super::topics::{TopicCatalogue, check_topics};

const INLINES: &str = "\
pipeline: inlines
plugins: {identity: identity.wasm, typed: typed.wasm}
ingests:
  check:
    topic: raw
    plugins: [identity, typed]
    budget_ms: 20
    on_failure: pass
views:
  raw.masked:
    from: raw
    plugin: identity
";

/// Treats each unknown name as a topic that is expected to exist soon.
pub(super) struct Awaiting;

impl TopicCatalogue for Awaiting {
    fn partitions_of(&self, _: &str) -> Option<i32> {
        Some(1)
    }

    fn names(&self) -> Vec<String> {
        vec!["raw".to_owned(), "sink".to_owned()]
    }

    fn is_internal(&self, _: &str) -> bool {
        false
    }

    fn is_view(&self, _: &str) -> bool {
        false
    }

    fn config_of(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn check_new(&self, _: &TopicSpec) -> Result<(), String> {
        Ok(())
    }
}

/// Symptom: a broker did not run a pipeline at first, because "a topic is called" like its view. Cause: the broker
/// expected a topic of that name. Fix: only an existing topic conflicts with a view.
#[test]
fn a_view_that_the_broker_does_not_know_yet_is_not_a_topic() {
    let mut problems = Problems::new("p.yaml");
    check_topics(&parse("p.yaml", INLINES).unwrap(), &Awaiting, &mut problems);
    assert_eq!(problems.list, []);
    let named_like_a_topic = INLINES.replace("  raw.masked:", "  sink:");
    check_topics(&parse("p.yaml", &named_like_a_topic).unwrap(), &Awaiting, &mut problems);
    assert_eq!(problems.error_count(), 1);
}
