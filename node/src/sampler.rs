//! Takes a sample for the history at the beginning of each slot. It reads counters that exist anyway, and sends no
//! Kafka request.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millstream_broker::run::{Readings, RunningBroker};
use millstream_pipelines::history::{INTERVAL_MS, Metric, Sample, slot_at};
use millstream_pipelines::{ClusterQueries, Dependencies};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::stage::StageStatus;

/// The metrics of a topic's counters, in their order.
pub(crate) const TRAFFIC: [Metric; 4] =
    [Metric::RecordsIn, Metric::BytesIn, Metric::RecordsOut, Metric::BytesOut];

/// A rate over a shorter time than this would be a spike.
const ELAPSED_MIN: Duration = Duration::from_secs(1);

/// The counters of topics at the last sample.
type Counters = HashMap<Option<String>, [u64; 4]>;

/// Takes samples until the node stops. A worker has no broker, and samples only its stages.
pub(crate) fn spawn(broker: Option<Arc<RunningBroker>>, queries: &Arc<ClusterQueries>, node: &Dependencies) {
    let sampling = Box::pin(run(broker, Arc::clone(queries), Arc::clone(&node.clock)));
    node.tasks.spawn(node.stop.clone().run_until_cancelled_owned(sampling));
}

async fn run(broker: Option<Arc<RunningBroker>>, queries: Arc<ClusterQueries>, clock: SharedClock) {
    // All counters of a broker begin with 0.
    let mut counters = Counters::new();
    let mut sampled_at = clock.monotonic();
    loop {
        tokio::time::sleep(ELAPSED_MIN).await;
        let wait_ms = INTERVAL_MS - clock.wall_ms().rem_euclid(INTERVAL_MS);
        tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
        // The timer can fire just before the wall clock reaches the slot.
        let slot = slot_at(clock.wall_ms() + INTERVAL_MS / 10);
        let readings = match &broker {
            Some(broker) => broker.readings().await,
            None => Readings::default(),
        };
        let now = clock.monotonic();
        let mut sample = Sample::default();
        add_lags(&mut sample, &readings, &queries.stages());
        for (dir, space) in &readings.disks {
            sample.set(Metric::DiskSize, "", dir, space.bytes as f64);
            sample.set(Metric::DiskUsed, "", dir, space.bytes.saturating_sub(space.free_bytes) as f64);
        }
        let before = std::mem::replace(&mut counters, readings.traffic.into_iter().collect());
        add_traffic(&mut sample, &before, &counters, now.saturating_sub(sampled_at).max(ELAPSED_MIN));
        sampled_at = now;
        queries.record_history(slot, sample);
    }
}

fn add_lags(sample: &mut Sample, readings: &Readings, stages: &[StageStatus]) {
    let mut total = 0.0;
    for stage in stages.iter().filter(|stage| stage.lag > 0) {
        sample.set(Metric::StageLag, &stage.pipeline, &stage.stage, stage.lag as f64);
        total += stage.lag as f64;
    }
    sample.set(Metric::StageLag, "", "", total);
    let of_stages: BTreeSet<&str> = stages.iter().map(|stage| stage.group.as_str()).collect();
    let mut others = 0.0;
    // The limit may have cut off some topics of the last group.
    let cut_group = readings.lags.last().filter(|_| readings.has_more_lags).map(|last| &last.0);
    for (group, topic, lag) in &readings.lags {
        let known = lag.filter(|_| Some(group) != cut_group);
        sample.set(Metric::GroupLag, group, topic, known.unwrap_or(-1) as f64);
        if !of_stages.contains(group.as_str()) {
            others += lag.unwrap_or(0) as f64;
        }
    }
    sample.set(Metric::OtherGroupsLag, "", "", others);
    if readings.has_more_lags {
        sample.set(Metric::LeftOut, "", "groups", 1.0);
    }
}

fn add_traffic(sample: &mut Sample, before: &Counters, now: &Counters, elapsed: Duration) {
    let has_others = now.get(&None) != before.get(&None);
    if has_others {
        sample.set(Metric::LeftOut, "", "topics", 1.0);
    }
    let mut totals = [0.0; 4];
    for (topic, counts) in now {
        // The counters of a topic that was deleted and created again have begun with 0.
        let continues = |old: &&[u64; 4]| old.iter().zip(counts).all(|(old, new)| old <= new);
        let old = before.get(topic).filter(continues).copied().unwrap_or_default();
        for (at, metric) in TRAFFIC.into_iter().enumerate() {
            let rate = (counts[at] - old[at]) as f64 / elapsed.as_secs_f64();
            totals[at] += rate;
            // A zero is stored only to tell an idle topic from one that is left out.
            if let Some(topic) = topic.as_ref().filter(|_| rate > 0.0 || has_others) {
                sample.set(metric, topic, "", rate);
            }
        }
    }
    for (metric, total) in TRAFFIC.into_iter().zip(totals) {
        sample.set(metric, "", "", total);
    }
}
