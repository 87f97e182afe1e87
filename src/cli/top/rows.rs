//! Calculates rows from two answers of a node: one for each stage, followed by one for each of its plugins.

use std::collections::BTreeSet;

use millstream_api::stage::{BrokerPart, Plugin, PluginPart, Stage};
use millstream_api::state::StateSize;
use millstream_api::status::Status;
use serde::Serialize;

use super::status::{Sample, TimedPart};
use crate::cli::pipeline::places;

/// The contents of one frame.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Rows {
    pub(super) node: String,
    /// The time between the two answers; none in the first frame.
    pub(super) seconds: Option<f64>,
    pub(super) rows: Vec<Row>,
    /// Pipelines that could not be started.
    pub(super) not_running: Vec<String>,
    /// Brokers that have not answered.
    pub(super) silent_brokers: Vec<i32>,
}

#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Row {
    pub(super) pipeline: String,
    pub(super) stage: String,
    /// The plugin; none in the row of the stage itself.
    pub(super) plugin: Option<String>,
    /// `stream`, `ingest` or `view`.
    pub(super) position: String,
    pub(super) state: Option<String>,
    /// None if the stage has only one broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) brokers: Option<String>,
    /// Rates are none if there is no earlier answer to compare with.
    pub(super) records_in_per_s: Option<f64>,
    pub(super) records_out_per_s: Option<f64>,
    pub(super) bytes_in_per_s: Option<f64>,
    pub(super) rejected: Option<u64>,
    /// This field and the next two are none unless the stage uses event time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) late: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) event_time_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held_back_by: Option<String>,
    pub(super) errors: u64,
    /// None for ingests and views, which have no lag.
    pub(super) lag: Option<u64>,
    /// Share of one CPU core.
    pub(super) cpu_share: Option<f64>,
    /// True if the plugin had to wait because of its `cpu_percent_max`.
    pub(super) is_throttled: bool,
    pub(super) memory_bytes: u64,
    /// The size of what the stage remembers. None if its plugin keeps no state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stored: Option<StateSize>,
    /// None if the plugin was never called.
    pub(super) call_us_p50: Option<u64>,
    pub(super) call_us_p99: Option<u64>,
}

impl Rows {
    pub(super) fn new(before: Option<&Sample>, now: &Sample) -> Self {
        let mut rows = Vec::new();
        for stage in &now.status.stages {
            let rates =
                Rates { before: before.map_or(&[], |before| before.parts(stage)), now: now.parts(stage) };
            rows.push(rates.stage(stage));
            rows.extend(stage.plugins.iter().map(|plugin| rates.plugin(stage, plugin)));
        }
        let Status { node_id, version, kafka, .. } = &now.status;
        // Several brokers may report the same pipeline.
        let not_running: BTreeSet<&str> =
            now.status.not_running.iter().map(|pipeline| pipeline.pipeline.as_str()).collect();
        Self {
            node: format!("node {node_id}, version {version}, Kafka clients on {kafka}"),
            seconds: before.map(|before| now.taken_at - before.taken_at),
            rows,
            not_running: not_running.into_iter().map(str::to_owned).collect(),
            silent_brokers: now.status.silent_brokers.clone(),
        }
    }
}

/// The counters of a stage on each broker, in this answer and in the previous one. Each broker is compared with itself,
/// because some brokers may be missing from an answer.
struct Rates<'a> {
    before: &'a [TimedPart],
    now: &'a [TimedPart],
}

impl Rates<'_> {
    fn stage(&self, stage: &Stage) -> Row {
        let rate = |count: fn(&BrokerPart) -> u64| self.rate(|part| Some(count(part)));
        let parts = self.now.iter().map(|(_, part)| (part.broker, &part.state));
        Row {
            pipeline: stage.pipeline.clone(),
            stage: stage.stage.clone(),
            position: stage.position.clone(),
            state: Some(stage.state.to_string()),
            brokers: (self.now.len() > 1).then(|| places(parts)),
            records_in_per_s: rate(|part| part.records_in),
            records_out_per_s: rate(|part| part.records_out),
            bytes_in_per_s: rate(|part| part.bytes_in),
            rejected: Some(stage.records_rejected),
            late: (stage.records_late > 0 || stage.event_time_ms.is_some()).then_some(stage.records_late),
            event_time_ms: stage.event_time_ms,
            held_back_by: stage.held_back_by.clone(),
            errors: stage.errors,
            lag: (stage.position == "stream").then(|| stage.lag.try_into().unwrap_or(0)),
            cpu_share: rate(|part| part.plugins.iter().map(|plugin| plugin.cpu_us).sum()).map(share),
            memory_bytes: stage.plugins.iter().map(|plugin| plugin.usage.memory_bytes).sum(),
            stored: StateSize::of(&stage.state_partitions),
            ..Row::default()
        }
    }

    fn plugin(&self, stage: &Stage, plugin: &Plugin) -> Row {
        let rate = |count: fn(&PluginPart) -> u64| {
            self.rate(|part| part.plugins.iter().find(|part| part.name == plugin.name).map(count))
        };
        let usage = &plugin.usage;
        let version = match plugin.number {
            0 => plugin.version.clone(),
            number => format!("v{number}"),
        };
        let called = |us: u64| (usage.calls > 0).then_some(us);
        Row {
            pipeline: stage.pipeline.clone(),
            stage: stage.stage.clone(),
            plugin: Some(format!("{}@{version}", plugin.name)),
            position: stage.position.clone(),
            records_in_per_s: rate(|part| part.records_in),
            records_out_per_s: rate(|part| part.records_out),
            errors: usage.failed_calls,
            cpu_share: rate(|part| part.cpu_us).map(share),
            is_throttled: rate(|part| part.throttled_us) > Some(0.0),
            memory_bytes: usage.memory_bytes,
            call_us_p50: called(usage.call_us_p50),
            call_us_p99: called(usage.call_us_p99),
            ..Row::default()
        }
    }

    /// Returns the rate per second, summed over all brokers. None if no broker has an earlier count, or if all have
    /// restarted since.
    fn rate(&self, count: impl Fn(&BrokerPart) -> Option<u64>) -> Option<f64> {
        let of_broker = |(taken_at, now): &TimedPart| {
            let (earlier, before) = self.before.iter().find(|(_, before)| before.broker == now.broker)?;
            let more = count(now)?.checked_sub(count(before)?)?;
            let seconds = taken_at - earlier;
            (seconds > 0.0).then(|| more as f64 / seconds)
        };
        self.now.iter().filter_map(of_broker).reduce(|all, rate| all + rate)
    }
}

/// Converts microseconds per second to the share of a CPU core.
fn share(us_per_s: f64) -> f64 {
    us_per_s / 1e6
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Creates a status. `brokers` has the id, the records and the CPU time of each broker.
    fn status(taken_at: f64, brokers: &[(i32, u64, u64)]) -> Sample {
        let usage = json!({
            "calls": 4, "failed_calls": 1, "memory_bytes": 65_536, "call_us_p50": 20, "call_us_p99": 90,
        });
        let part = |(broker, records, cpu_us): &(i32, u64, u64)| {
            let plugin = json!({
                "name": "a", "records_in": records * 2, "records_out": records, "cpu_us": cpu_us,
                "throttled_us": cpu_us / 10,
            });
            json!({
                "broker": broker, "state": "running", "records_in": records * 2, "records_out": records,
                "bytes_in": records * 100, "plugins": [plugin],
            })
        };
        let status = json!({
            "node_id": 1, "version": "1.2.3", "kafka": "k:1", "what comes later": true,
            "not_running": [{"pipeline": "broken", "problems": []}, {"pipeline": "broken", "problems": []}],
            "stages": [{
                "pipeline": "p", "stage": "s", "position": "stream", "state": "running", "records_rejected": 3,
                "errors": 5, "lag": 7, "plugins": [{"name": "a", "number": 2, "version": "0f1e", "usage": usage}],
                "brokers": brokers.iter().map(part).collect::<Vec<_>>(),
            }],
        });
        Sample::new(serde_json::from_value(status).unwrap(), taken_at)
    }

    #[test]
    fn rates_are_differences_between_two_answers() {
        let rows =
            Rows::new(Some(&status(1.0, &[(1, 100, 1_000_000)])), &status(3.0, &[(1, 300, 1_500_000)]));
        assert_eq!(rows.not_running, ["broken"]);
        let [stage, plugin] = &rows.rows[..] else { panic!("a stage and its plugin: {rows:?}") };
        assert_eq!((stage.records_in_per_s, stage.records_out_per_s), (Some(200.0), Some(100.0)));
        assert_eq!((stage.bytes_in_per_s, stage.cpu_share), (Some(10_000.0), Some(0.25)));
        assert_eq!((stage.rejected, stage.errors, stage.lag), (Some(3), 5, Some(7)));
        assert_eq!(plugin.plugin.as_deref(), Some("a@v2"));
        assert_eq!((plugin.records_in_per_s, plugin.records_out_per_s), (Some(200.0), Some(100.0)));
        assert_eq!((plugin.errors, plugin.cpu_share, plugin.memory_bytes), (1, Some(0.25), 65_536));
        assert_eq!((plugin.call_us_p50, plugin.call_us_p99), (Some(20), Some(90)));
        assert!(plugin.is_throttled && !stage.is_throttled);
        let rows =
            Rows::new(Some(&status(1.0, &[(1, 100, 1_000_000)])), &status(3.0, &[(1, 300, 1_000_000)]));
        assert!(!rows.rows[1].is_throttled, "it was before, and is no more");
    }

    #[test]
    fn a_counter_without_an_earlier_value_has_no_rate() {
        let now = status(2.0, &[(1, 100, 1000)]);
        // There is no earlier answer; the stage is new; the stage has restarted.
        for before in [None, Some(&Sample::default()), Some(&status(1.0, &[(1, 200, 2000)]))] {
            let rows = Rows::new(before, &now);
            let rates = |row: &Row| (row.records_in_per_s, row.records_out_per_s, row.cpu_share);
            assert!(rows.rows.iter().all(|row| rates(row) == (None, None, None)), "{rows:?}");
        }
    }

    /// Symptom: when a broker was missing from an answer, its counters left the sum, and came back as a high rate.
    #[test]
    fn a_missing_broker_does_not_change_the_rates_of_the_others() {
        let mut last = status(1.0, &[(1, 100, 0), (2, 10_000, 0)]);
        let mut rates = |now: Sample| {
            let rows = Rows::new(Some(&last), &now);
            let before = std::mem::replace(&mut last, now);
            last.remember(before);
            (rows.rows[0].records_out_per_s, rows.rows[0].brokers.clone())
        };
        assert_eq!(rates(status(2.0, &[(1, 110, 0)])), (Some(10.0), None));
        let both = status(3.0, &[(1, 120, 0), (2, 10_040, 0)]);
        assert_eq!(rates(both), (Some(10.0 + 20.0), Some("1,2".to_owned())));
    }

    #[test]
    fn the_status_of_an_older_node_is_accepted() {
        let status: Status =
            serde_json::from_value(json!({"stages": [{"plugins": [{"name": "a"}]}]})).unwrap();
        let rows = Rows::new(None, &Sample::new(status, 0.0));
        assert_eq!((rows.rows.len(), rows.rows[1].call_us_p50), (2, None));
    }
}
