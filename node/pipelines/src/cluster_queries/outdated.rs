//! Adds a warning to the status of each stage whose plan does not fit its input.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millstream_api::stage::Stage;
use millstream_runtime::clock::SharedClock;
use millstream_runtime::pipeline::{PipelineSpec, outdated_stages};

use crate::backend::{Snapshot, Topics};
use crate::check::known_topics::{KnownTopics, MissingTopics};
use crate::dependencies::Dependencies;
use crate::flows::NodeFlows;

const AGE_MAX: Duration = Duration::from_secs(30);

/// By pipeline and stage.
type Warnings = BTreeMap<String, BTreeMap<String, String>>;

pub(super) struct Outdated {
    flows: Arc<NodeFlows>,
    topics: Arc<dyn Topics>,
    /// They are found again when a pipeline has changed, and when they are old: a topic may be compacted by now.
    known: Mutex<(Arc<[PipelineSpec]>, Warnings, Duration)>,
    clock: SharedClock,
}

impl Outdated {
    pub(super) fn new(Dependencies { flows, topics, clock, .. }: &Dependencies) -> Self {
        Self {
            flows: Arc::clone(flows),
            topics: Arc::clone(topics),
            known: Mutex::default(),
            clock: Arc::clone(clock),
        }
    }

    pub(super) fn warn(&self, snapshot: Snapshot, stages: &mut [Stage]) {
        let all = self.flows.pipelines(&snapshot);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.clock.monotonic();
        if !Arc::ptr_eq(&known.0, &all) || now > known.2 + AGE_MAX {
            let topics = KnownTopics::new(snapshot, &*self.topics, MissingTopics::Awaited);
            let warnings = all.iter().map(|spec| (spec.name.clone(), outdated_stages(spec, &topics, &all)));
            *known = (Arc::clone(&all), warnings.collect(), now);
        }
        for stage in stages {
            stage.warnings.extend(known.1.get(&stage.pipeline).and_then(|of| of.get(&stage.stage)).cloned());
        }
    }
}
