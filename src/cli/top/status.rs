//! An answer of `GET /v1/status`, with the counters from which `millstream top` calculates rates.

use std::collections::BTreeMap;

use millstream_api::stage::{BrokerPart, Stage};
use millstream_api::status::Status;
use millstream_base::gather::Gather as _;

/// One broker's part of a stage, with the time of the answer that it came with.
pub(super) type TimedPart = (f64, BrokerPart);

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Time of the answer, in seconds since the command began.
    pub(super) taken_at: f64,
    pub(super) status: Status,
    /// By the names of the pipeline and the stage.
    parts: BTreeMap<(String, String), Vec<TimedPart>>,
}

impl Sample {
    pub(super) fn new(status: Status, taken_at: f64) -> Self {
        let timed = |stage: &Stage| stage.brokers.iter().map(|part| (taken_at, part.clone())).collect();
        let parts = status.stages.iter().map(|stage| (key(stage), timed(stage))).gather();
        Self { taken_at, status, parts }
    }

    pub(super) fn parts(&self, stage: &Stage) -> &[TimedPart] {
        self.parts.get(&key(stage)).map_or(&[], Vec::as_slice)
    }

    /// Adds the counters of brokers that are missing from this answer, so that their next rates are relative to
    /// `before`.
    pub(super) fn remember(&mut self, before: Self) {
        for (stage, mut parts) in before.parts {
            let Some(now) = self.parts.get_mut(&stage) else { continue };
            parts.retain(|(_, part)| now.iter().all(|(_, heard)| heard.broker != part.broker));
            now.extend(parts);
        }
    }
}

fn key(stage: &Stage) -> (String, String) {
    (stage.pipeline.clone(), stage.stage.clone())
}
