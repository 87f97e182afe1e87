//! Tells the stages of a pipeline in memory how far those upstream have come.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use parking_lot::Mutex;

use crate::pipeline::{PipelineSpec, flow_to};
use crate::stage::StageSpec;
use crate::stage::memory::MemoryCluster;
use crate::time::{Basis, Flow, FlowStage, Flows, Reading, Readings, TimeNote, Timing};

pub(super) struct MemoryFlows {
    cluster: MemoryCluster,
    /// The flow to each stage.
    flows: BTreeMap<String, Flow>,
    requests: Mutex<Requests>,
}

#[derive(Default)]
struct Requests {
    /// The time that the clocks of all partitions have reached at least.
    clocks_min: Option<i64>,
    /// The stage that has to close its windows, and the number of the flush.
    flush: Option<(String, u64)>,
}

impl MemoryFlows {
    pub(super) fn new(spec: &PipelineSpec, cluster: MemoryCluster) -> Self {
        let flow =
            |name: &String| Some((name.clone(), flow_to(std::slice::from_ref(spec), &spec.name, name)?));
        let mut flows: BTreeMap<_, _> = spec.stages.iter().filter_map(|stage| flow(&stage.name)).gather();
        // Topics in memory have no transactions, and no producer sends between two steps.
        for stage in flows.values_mut().flat_map(|flow| &mut flow.stages) {
            (stage.is_transactional, stage.awaits_producers) = (false, false);
        }
        Self { cluster, flows, requests: Mutex::default() }
    }

    pub(super) fn raise_clocks(&self, time_ms: i64) {
        let clocks_min = &mut self.requests.lock().clocks_min;
        *clocks_min = (*clocks_min).max(Some(time_ms));
    }

    pub(super) fn request_flush(&self, flush: Option<(String, u64)>) {
        self.requests.lock().flush = flush;
    }

    /// True if the stage has not committed all records of its inputs.
    pub(super) fn lags(&self, stage: &StageSpec) -> bool {
        stage.from.iter().any(|topic| {
            let committed = |partition| self.cluster.committed(&stage.group, topic, partition);
            let mut ends = (0..).zip(self.cluster.end_offsets(topic));
            ends.any(|(partition, end)| committed(partition).map_or(0, |offset| offset.next_offset) < end)
        })
    }

    fn reading(&self, group: &str, topic: &str, partition: i32, end: i64) -> Reading {
        let offset = self.cluster.committed(group, topic, partition);
        let note = offset.as_ref().and_then(|offset| TimeNote::of_metadata(&offset.metadata));
        Reading { committed: offset.map(|offset| offset.next_offset), note, start: 0, end }
    }

    fn readings(&self, stage: &FlowStage) -> Vec<Vec<Reading>> {
        let of_topic = |topic: &str| {
            let ends = (0..).zip(self.cluster.end_offsets(topic));
            ends.map(|(partition, end)| self.reading(&stage.group, topic, partition, end)).collect()
        };
        let mut readings: Vec<Vec<Reading>> =
            stage.inputs.iter().map(|input| of_topic(&input.topic)).collect();
        let Some(clocks_min) = self.requests.lock().clocks_min else { return readings };
        let mut notes = readings.iter().flatten().filter_map(|reading| reading.note.as_ref());
        let sets = stage.timing == Timing::Sets || notes.any(|note| note.basis == Basis::Set);
        for reading in readings.iter_mut().flatten() {
            let note = reading.note.get_or_insert_default();
            // The clock of the input says nothing about the times that the stage sets.
            let own = note.clock.filter(|_| !sets || note.basis == Basis::Set);
            (note.clock, note.basis) =
                (own.max(Some(clocks_min)), if sets { Basis::Set } else { Basis::Kept });
        }
        readings
    }
}

impl Flows for MemoryFlows {
    fn flow(&self, _pipeline: &str, stage: &str) -> Option<Flow> {
        self.flows.get(stage).cloned()
    }

    fn read<'a>(&'a self, flow: &'a Flow) -> BoxFuture<'a, Result<Readings, String>> {
        Box::pin(async { Ok(flow.stages.iter().map(|stage| self.readings(stage)).collect()) })
    }

    fn notes<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [(Arc<str>, i32)],
    ) -> BoxFuture<'a, Result<Vec<Option<TimeNote>>, String>> {
        let notes =
            partitions.iter().map(|(topic, partition)| self.reading(group, topic, *partition, 0).note);
        Box::pin(std::future::ready(Ok(notes.collect())))
    }

    fn flush(&self, _pipeline: &str, stage: &str) -> Option<u64> {
        self.requests.lock().flush.as_ref().filter(|(name, _)| name == stage).map(|(_, number)| *number)
    }
}
