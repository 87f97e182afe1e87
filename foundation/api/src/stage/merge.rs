//! Merges the parts that brokers report into one status for each stage.
//!
//! The patterns and the new values in the `add` functions have no `..`, so a new field does not compile until it has a rule.

use super::{
    BrokerPart, Plugin, PluginPart, PluginReport, PluginRetry, Stage, StageFailure, StageState, Usage,
    VersionUsage,
};

/// Merges the stages of several brokers, which come with their ids.
pub fn merge(reports: Vec<(i32, Vec<Stage>)>) -> Vec<Stage> {
    let mut stages: Vec<Stage> = Vec::new();
    for (broker, theirs) in reports {
        for mut stage in theirs {
            stage.mark_broker(broker);
            match stages.iter_mut().find(|known| known.is(&stage)) {
                Some(known) => known.merge(stage),
                None => stages.push(stage),
            }
        }
    }
    stages.iter_mut().for_each(Stage::settle_warnings);
    stages
}

impl Stage {
    /// Returns true if both are a status of the same stage.
    fn is(&self, other: &Self) -> bool {
        self.pipeline == other.pipeline && self.stage == other.stage
    }

    /// Names the broker in everything that stays separate in the merged stage.
    fn mark_broker(&mut self, broker: i32) {
        let part = |Plugin { name, usage, .. }: &Plugin| PluginPart {
            name: name.clone(),
            records_in: usage.records_in,
            records_out: usage.records_out,
            cpu_us: usage.cpu_us,
            throttled_us: usage.throttled_us,
        };
        self.brokers = vec![BrokerPart {
            broker,
            state: self.state.clone(),
            versions: self
                .plugins
                .iter()
                .map(|plugin| (plugin.number > 0).then_some(plugin.number))
                .collect(),
            records_in: self.records_in,
            records_out: self.records_out,
            records_rejected: self.records_rejected,
            bytes_in: self.bytes_in,
            plugins: self.plugins.iter().map(part).collect(),
        }];
        self.state_partitions.iter_mut().for_each(|partition| partition.broker = Some(broker));
        self.tables.iter_mut().for_each(|table| table.broker = Some(broker));
    }

    /// Merges the part of another broker. The part with the more urgent state describes the merged stage.
    fn merge(&mut self, mut other: Self) {
        let urgency = |state: &StageState| (!matches!(state, StageState::Unknown(_))).then(|| state.clone());
        if urgency(&other.state) < urgency(&self.state) {
            std::mem::swap(self, &mut other);
            // The lists keep the order of the brokers.
            std::mem::swap(&mut self.warnings, &mut other.warnings);
            std::mem::swap(&mut self.brokers, &mut other.brokers);
            std::mem::swap(&mut self.state_partitions, &mut other.state_partitions);
            std::mem::swap(&mut self.tables, &mut other.tables);
        }
        *self = std::mem::take(self).add(other);
    }

    /// Adds up the counters, joins the lists, and fills in the values that this part lacks.
    fn add(mut self, other: Self) -> Self {
        for (partition, offset) in other.polled_offsets {
            let known = self.polled_offsets.entry(partition).or_default();
            *known = offset.max(*known);
        }
        self.add_reports(other.reports, other.last_retry);
        self.add_details(other.failure, other.plugins);
        Self {
            pipeline: self.pipeline,
            stage: self.stage,
            position: self.position,
            runner: self.runner,
            group: self.group,
            from: self.from,
            to: self.to,
            dead_letter: self.dead_letter.or(other.dead_letter),
            plugins: self.plugins,
            parallelism: self.parallelism,
            state: self.state,
            reason: self.reason,
            failure: self.failure,
            since_ms: self.since_ms,
            records_in: self.records_in.saturating_add(other.records_in),
            records_out: self.records_out.saturating_add(other.records_out),
            records_rejected: self.records_rejected.saturating_add(other.records_rejected),
            records_late: self.records_late.saturating_add(other.records_late),
            records_waiting: self.records_waiting.saturating_add(other.records_waiting),
            records_lost: self.records_lost.saturating_add(other.records_lost),
            records_expiring: self.records_expiring.saturating_add(other.records_expiring),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
            batches_in: self.batches_in.saturating_add(other.batches_in),
            commits: self.commits.saturating_add(other.commits),
            errors: self.errors.saturating_add(other.errors),
            lag: self.lag.saturating_add(other.lag),
            polled_offsets: self.polled_offsets,
            records_uncommitted: self.records_uncommitted.saturating_add(other.records_uncommitted),
            event_time_ms: self.event_time_ms.or(other.event_time_ms),
            held_back_by: self.held_back_by.or(other.held_back_by),
            last_rejection: self.last_rejection.or(other.last_rejection),
            last_rollback: self.last_rollback.or(other.last_rollback),
            last_failure: self.last_failure.or(other.last_failure),
            reports: self.reports,
            last_retry: self.last_retry,
            warnings: [self.warnings, other.warnings].concat(),
            refuted_warnings: [self.refuted_warnings, other.refuted_warnings].concat(),
            brokers: [self.brokers, other.brokers].concat(),
            state_partitions: [self.state_partitions, other.state_partitions].concat(),
            tables: [self.tables, other.tables].concat(),
        }
    }

    /// Adds the reports that this part lacks, and keeps the later retry.
    pub fn add_reports(&mut self, reports: Vec<PluginReport>, retry: Option<PluginRetry>) {
        for report in reports {
            if !self.reports.contains(&report) {
                self.reports.push(report);
            }
        }
        self.last_retry = self.last_retry.take().into_iter().chain(retry).max_by_key(|retry| retry.at_ms);
    }

    fn add_details(&mut self, failure: Option<StageFailure>, plugins: Vec<Plugin>) {
        if let (Some(known), Some(failure)) = (&mut self.failure, failure) {
            known.add(failure);
        }
        // The plugins are in the same order on all brokers.
        for (known, plugin) in self.plugins.iter_mut().zip(plugins) {
            known.add(plugin);
        }
    }

    /// Keeps each warning once, unless a broker has refuted it.
    fn settle_warnings(&mut self) {
        let refuted = std::mem::take(&mut self.refuted_warnings);
        for warning in std::mem::take(&mut self.warnings) {
            if !refuted.contains(&warning) && !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}

impl StageFailure {
    fn add(&mut self, other: Self) {
        let Self { kind: _, plugin, topic, partition, offset, backtrace: _ } = other;
        self.plugin = self.plugin.take().or(plugin);
        self.topic = self.topic.take().or(topic);
        self.partition = self.partition.or(partition);
        self.offset = self.offset.or(offset);
    }
}

impl Plugin {
    fn add(&mut self, other: Self) {
        let Self { name: _, principal: _, number: _, version: _, form: _, contract, usage, canary } = other;
        self.contract = self.contract.take().or(contract);
        self.usage.add(usage);
        if let (Some(known), Some(canary)) = (&mut self.canary, canary)
            && known.number == canary.number
        {
            known.usage.add(canary.usage);
            known.active_usage.add(canary.active_usage);
        }
    }
}

impl VersionUsage {
    fn add(&mut self, other: Self) {
        *self = Self {
            calls: self.calls.saturating_add(other.calls),
            failed_calls: self.failed_calls.saturating_add(other.failed_calls),
            records_in: self.records_in.saturating_add(other.records_in),
            records_out: self.records_out.saturating_add(other.records_out),
            records_rejected: self.records_rejected.saturating_add(other.records_rejected),
            cpu_us: self.cpu_us.saturating_add(other.cpu_us),
            call_us_p50: self.call_us_p50.max(other.call_us_p50),
            call_us_p99: self.call_us_p99.max(other.call_us_p99),
        };
    }
}

impl Usage {
    fn add(&mut self, other: Self) {
        *self = Self {
            calls: self.calls.saturating_add(other.calls),
            failed_calls: self.failed_calls.saturating_add(other.failed_calls),
            records_in: self.records_in.saturating_add(other.records_in),
            records_out: self.records_out.saturating_add(other.records_out),
            cpu_us: self.cpu_us.saturating_add(other.cpu_us),
            throttled_us: self.throttled_us.saturating_add(other.throttled_us),
            instances: self.instances.saturating_add(other.instances),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            // The percentiles are those of the slowest broker.
            call_us_p50: self.call_us_p50.max(other.call_us_p50),
            call_us_p99: self.call_us_p99.max(other.call_us_p99),
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Merges the parts of brokers 1, 2 and so on, as they travel between brokers.
    fn merged<const N: usize>(parts: [Value; N]) -> Value {
        let reports = (1..).zip(parts.map(|part| vec![serde_json::from_value(part).unwrap()]));
        let [stage] = &merge(reports.collect())[..] else { panic!("the parts are one stage") };
        serde_json::to_value(stage).unwrap()
    }

    #[test]
    fn the_parts_of_several_brokers_are_one_stage() {
        let part = |state: &str, records: u64, p99: u64, rejection: Option<&str>| {
            json!({
                "state": state, "records_in": records, "parallelism": 2, "last_rejection": rejection,
                "plugins": [{"name": "a", "number": 7, "usage": {"calls": records, "call_us_p99": p99, "cpu_us": 5}}],
            })
        };
        let stage = merged([part("running", 3, 10, Some("no JSON")), part("waiting", 4, 7, None)]);
        assert_eq!(stage["state"], "waiting");
        assert_eq!(stage["records_in"], 7);
        assert_eq!(stage["parallelism"], 2);
        assert_eq!(stage["last_rejection"], "no JSON");
        let usage = &stage["plugins"][0]["usage"];
        assert_eq!([&usage["calls"], &usage["call_us_p99"], &usage["cpu_us"]], [7, 10, 10]);
        let first = json!({
            "broker": 1, "state": "running", "versions": [7], "records_in": 3, "records_out": 0, "bytes_in": 0,
            "records_rejected": 0,
            "plugins": [{"name": "a", "records_in": 0, "records_out": 0, "cpu_us": 5, "throttled_us": 0}],
        });
        assert_eq!(stage["brokers"][0], first);
        assert_eq!(stage["brokers"][1]["state"], "waiting");
    }

    #[test]
    fn the_usage_of_a_canary_is_that_of_the_brokers_that_run_it() {
        let part = |number: u32, calls: u64| {
            let canary =
                json!({"number": number, "usage": {"calls": calls}, "active_usage": {"records_rejected": 1}});
            json!({"plugins": [{"canary": canary}]})
        };
        let stage = merged([part(3, 1), part(3, 10), part(2, 100)]);
        let canary = &stage["plugins"][0]["canary"];
        assert_eq!([&canary["usage"]["calls"], &canary["active_usage"]["records_rejected"]], [11, 2]);
    }

    #[test]
    fn only_a_failed_stage_has_the_fields_of_a_failure() {
        let running = || json!({"state": "running"});
        let failed =
            merged([running(), json!({"state": "failed", "kind": "trap", "reason": "boom", "offset": 7})]);
        assert_eq!([&failed["kind"], &failed["reason"]], ["trap", "boom"]);
        assert_eq!(failed["offset"], 7);
        assert_eq!(failed.get("topic"), Some(&Value::Null));
        let running = merged([running()]);
        for field in ["kind", "reason", "topic", "backtrace", "runner", "state_partitions", "tables"] {
            assert_eq!(running.get(field), None, "{field}");
        }
    }

    #[test]
    fn states_and_fields_of_a_later_release_are_read() {
        let stage = merged([json!({"state": "running"}), json!({"state": "draining", "new": 1})]);
        assert_eq!(stage["state"], "draining");
        assert_eq!(StageState::Unknown("draining".to_owned()).to_string(), "draining");
        assert_eq!(StageState::Paused.to_string(), "paused");
    }

    #[test]
    fn a_stage_has_the_warnings_of_all_brokers_that_none_has_refuted() {
        let stage = merged([
            json!({"state": "running", "warnings": ["a", "b"]}),
            json!({"state": "failed", "warnings": ["c", "a"], "refuted_warnings": ["b"]}),
            json!({"state": "running"}),
        ]);
        assert_eq!(stage["warnings"], json!(["a", "c"]));
        assert_eq!(stage.get("refuted_warnings"), None);
    }

    #[test]
    fn the_state_of_a_stage_has_the_partitions_of_all_brokers() {
        let part = |state: &str, partition: i32| json!({"state": state, "state_partitions": [{"partition": partition}]});
        let stage = merged([part("running", 1), json!({"state": "running"}), part("failed", 0)]);
        let partition = |partition: i32, broker: i32| json!({"broker": broker, "partition": partition, "keys": 0, "bytes": 0, "restoring": null});
        assert_eq!(stage["state_partitions"], json!([partition(1, 1), partition(0, 3)]));
    }
}
