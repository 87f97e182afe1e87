//! Adds a warning to the status of each stage whose plan does not fit its input.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use millstream_api::stage::Stage;
use millstream_runtime::pipeline::{PipelineSpec, outdated_stages};

use crate::backend::{Snapshot, Topics};
use crate::check::known_topics::{KnownTopics, MissingTopics};
use crate::dependencies::Dependencies;
use crate::flows::NodeFlows;

/// By pipeline and stage.
type Warnings = BTreeMap<String, BTreeMap<String, String>>;

pub(super) struct Outdated {
    flows: Arc<NodeFlows>,
    topics: Arc<dyn Topics>,
    /// They are found again when a pipeline has changed.
    known: Mutex<(Arc<[PipelineSpec]>, Warnings)>,
}

impl Outdated {
    pub(super) fn new(Dependencies { flows, topics, .. }: &Dependencies) -> Self {
        Self { flows: Arc::clone(flows), topics: Arc::clone(topics), known: Mutex::default() }
    }

    pub(super) fn warn(&self, snapshot: Snapshot, stages: &mut [Stage]) {
        let all = self.flows.pipelines(&snapshot);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&known.0, &all) {
            let topics = KnownTopics::new(snapshot, &*self.topics, MissingTopics::Awaited);
            let warnings = all.iter().map(|spec| (spec.name.clone(), outdated_stages(spec, &topics, &all)));
            *known = (Arc::clone(&all), warnings.collect());
        }
        for stage in stages {
            stage.warnings.extend(known.1.get(&stage.pipeline).and_then(|of| of.get(&stage.stage)).cloned());
        }
    }
}
