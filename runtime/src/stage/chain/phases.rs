//! Tells the plugin that shuffles a table in which [phase](crate::growth) of its topic each row is.

use std::sync::Arc;

use millstream_record::Header;

use super::{Chain, next_input};
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::status::StageShared;
use crate::state::timers_of;
use crate::time::Flows;

/// The library `table-rows` reads and removes it.
const PHASE_HEADER: &str = "__by.phase";
/// A build's copy of a topic is not settled, because the state of a checkpoint may have its keys in other partitions.
const COPY_MARK: usize = 1;

pub(super) struct Phases {
    plugin: usize,
    flows: Arc<dyn Flows>,
}

impl Phases {
    pub(super) fn of(shared: &StageShared) -> Option<Self> {
        Some(Self { plugin: shared.spec.keys.shuffles_rows_at?, flows: shared.cut_source()? })
    }
}

impl Chain {
    pub(super) fn mark_phases(&mut self, input: &InputBatch, plugin: usize) {
        let phases = self.phases.as_ref().filter(|of| of.plugin == plugin && timers_of(input).is_none());
        let Some(phases) = phases.filter(|of| of.flows.has_moved_keys(&input.topic)) else { return };
        let cuts = phases.flows.cuts(&input.topic);
        let current = self.derived.as_ref().unwrap_or(input);
        let mut out = Transformed::default();
        for (index, record) in (0..).zip(&current.records) {
            let offset = current.offset(record);
            let mark =
                cuts.as_ref().map_or(COPY_MARK, |cuts| cuts.mark_of(cuts.phase_of(input.partition, offset)));
            let mark = mark.to_string();
            let header = Header { key: PHASE_HEADER.as_bytes(), value: Some(mark.as_bytes()) };
            let (key, value, headers) = current.fields(record).fields();
            let headers = headers.filter(|other| other.key != PHASE_HEADER.as_bytes()).chain([header]);
            let body = Some(put_body(&mut out.payload, key, value, headers));
            out.outputs.push(OutputRecord { index, topic: None, partition: None, timestamp: None, body });
        }
        self.derived = Some(next_input(current, &out));
    }
}
