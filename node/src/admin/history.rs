//! The routes of the history: the last hour of traffic, lag and disks, and the present traffic of topics.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use axum::Json;
use millstream_api::history::{History, HistoryParameters, Traffic, TrafficParameters};
use millstream_base::gather::Gather as _;
use millstream_broker::clock::SystemClock;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::history::{
    ClusterHistory, HistoryQuery, INTERVAL_MS, Metric, SLOTS, Selection, Split, slot_at,
};

use super::extract::Query;
use super::gate::Caller;
use super::{AdminParts, Answer, bad_request};
use crate::sampler::TRAFFIC;

/// Most topics of one request for their traffic.
const TOPICS_MAX: usize = 200;
/// A slot is asked for only after this time, in which all brokers take their samples.
const SAMPLING_MS: i64 = 500;

const TOPICS_LEFT_OUT: &str =
    "Some traffic is not known: a broker counts only its first 1,000 topics separately.";
const GROUPS_LEFT_OUT: &str = "Some lag is not known: a broker follows only 1,000 pairs of a group and a topic, \
                               groups with members first. `millstream group describe` shows the present lag.";
const SERIES_LEFT_OUT: &str = "Some lag is not known: the history of a broker has reached its 8,000 series.";

pub(super) async fn history(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<HistoryParameters>,
) -> Answer<History> {
    let HistoryParameters { topic, group, pipeline, stage, partial } = parameters;
    let named = [
        topic.as_deref().map(Resource::Topic),
        group.as_deref().map(Resource::Group),
        pipeline.as_deref().map(Resource::Pipeline),
    ];
    let needed: Vec<_> =
        named.into_iter().flatten().map(|resource| (Operation::Describe, resource)).collect();
    caller.require_named(&needed)?;
    // The empty name is that of the totals.
    if [&topic, &group, &pipeline].iter().any(|name| name.as_deref() == Some("")) {
        return Err(bad_request("a name is empty: leave the parameter out"));
    }
    let reader = Reader { node: &node, caller: &caller, is_partial: partial };
    Ok(Json(match (topic, group, pipeline, stage) {
        (None, None, None, None) => reader.cluster().await,
        (Some(topic), None, None, None) => reader.topic(topic).await,
        (topic, Some(group), None, None) => reader.group(group, topic).await,
        (None, None, Some(pipeline), stage) => reader.pipeline(pipeline, stage).await,
        _ => {
            let why = "select a `topic`, a `group` (and its `topic`), or a `pipeline` (and its `stage`)";
            return Err(bad_request(why));
        }
    }))
}

pub(super) async fn traffic(
    node: AdminParts,
    caller: Caller,
    Query(parameters): Query<TrafficParameters>,
) -> Answer<BTreeMap<String, Traffic>> {
    let topics: Vec<&str> = parameters.topics.split(',').take(TOPICS_MAX + 1).collect();
    if topics.len() > TOPICS_MAX {
        return Err(bad_request(format!("ask for at most {TOPICS_MAX} topics at a time")));
    }
    Ok(Json(traffic_of(&node, &caller, &topics).await))
}

/// Returns the traffic of those topics that exist, that the client may describe, and whose traffic is known.
pub(super) async fn traffic_of(
    node: &AdminParts,
    caller: &Caller,
    topics: &[&str],
) -> BTreeMap<String, Traffic> {
    let snapshot = node.broker.snapshot();
    let mut shown: Vec<String> = topics.iter().map(|topic| (*topic).to_owned()).collect();
    shown.retain(|topic| {
        node.broker.own().is_some()
            && snapshot.partition_count(topic).is_some()
            && caller.sees(Resource::Topic(topic))
    });
    if shown.is_empty() {
        return BTreeMap::new();
    }
    let selections =
        vec![Selection::of(&[Metric::RecordsIn, Metric::BytesIn], shown.clone(), Split::Subject)];
    // A busy broker may be late with the newest slot.
    let parts = node.queries.history_everywhere(HistoryQuery { slots: last_slots(2), selections }).await;
    let of_topic = |topic: String| {
        let newest =
            |metric| parts.sum(metric, &topic, Some("topics"), false).into_iter().flatten().next_back();
        let traffic = Traffic { records_in: newest(Metric::RecordsIn)?, bytes_in: newest(Metric::BytesIn)? };
        Some((topic, traffic))
    };
    shown.into_iter().filter_map(of_topic).gather()
}

fn last_slots(count: u32) -> RangeInclusive<u32> {
    let last = slot_at(SystemClock::shared().wall_ms() - SAMPLING_MS);
    last.saturating_sub(count - 1)..=last
}

/// Reads the history for one client.
struct Reader<'a> {
    node: &'a AdminParts,
    caller: &'a Caller,
    is_partial: bool,
}

impl Reader<'_> {
    /// Returns the parts of all brokers, and an answer without curves.
    async fn query(&self, selections: Vec<Selection>) -> (ClusterHistory, History) {
        let query = HistoryQuery { slots: last_slots(SLOTS), selections };
        let parts = self.node.queries.history_everywhere(query).await;
        let history = History {
            start_ms: parts.start_ms(),
            interval_ms: INTERVAL_MS,
            missing_brokers: parts.missing_brokers(),
            ..History::default()
        };
        (parts, history)
    }

    /// Fills in the traffic. A worker does not know it.
    fn add_traffic(&self, history: &mut History, parts: &ClusterHistory, limited: Option<&str>) {
        if self.node.broker.own().is_some() {
            [history.records_in, history.bytes_in, history.records_out, history.bytes_out] =
                TRAFFIC.map(|metric| parts.sum(metric, "", limited, self.is_partial));
        }
    }

    async fn cluster(&self) -> History {
        if !self.caller.sees(Resource::Cluster) {
            return self.visible_part().await;
        }
        let metrics = [Metric::StageLag, Metric::OtherGroupsLag, Metric::DiskSize, Metric::DiskUsed];
        let totals = Selection::totals(&[TRAFFIC, metrics].concat(), Split::Part);
        let (parts, mut history) = self.query(vec![totals]).await;
        self.add_traffic(&mut history, &parts, None);
        history.lag = parts.sum(Metric::StageLag, "", None, self.is_partial);
        if self.node.broker.own().is_some() {
            history.group_lag = parts.sum(Metric::OtherGroupsLag, "", None, self.is_partial);
        }
        history.disks = parts.disks();
        history.left_out = parts.has_left_out("groups", |_| true).then(|| GROUPS_LEFT_OUT.to_owned());
        history
    }

    /// Returns the sums of the topics and the pipelines that the client may describe.
    async fn visible_part(&self) -> History {
        let mut topics: Vec<String> =
            self.node.broker.snapshot().topics().iter().map(|topic| topic.name.to_owned()).collect();
        topics.retain(|topic| self.caller.sees(Resource::Topic(topic)));
        let mut pipelines = self.node.pipelines.names();
        pipelines.retain(|pipeline| self.caller.sees(Resource::Pipeline(pipeline)));
        let lag = Selection::of(&[Metric::StageLag], pipelines, Split::Nothing);
        let (parts, mut history) =
            self.query(vec![Selection::of(&TRAFFIC, topics, Split::Nothing), lag]).await;
        self.add_traffic(&mut history, &parts, None);
        history.lag = parts.sum(Metric::StageLag, "", None, self.is_partial);
        history.left_out = parts.has_left_out("topics", |_| true).then(|| TOPICS_LEFT_OUT.to_owned());
        history
    }

    async fn topic(&self, topic: String) -> History {
        let (parts, mut history) = self.query(vec![Selection::of(&TRAFFIC, [topic], Split::Nothing)]).await;
        self.add_traffic(&mut history, &parts, Some("topics"));
        let is_left_out = parts.has_left_out("topics", |at| history.records_in.get(at) == Some(&None));
        history.left_out = is_left_out.then(|| TOPICS_LEFT_OUT.to_owned());
        history
    }

    async fn group(&self, group: String, topic: Option<String>) -> History {
        let selection = Selection { part: topic, ..Selection::of(&[Metric::GroupLag], [group], Split::Part) };
        let (parts, mut history) = self.query(vec![selection]).await;
        history.lag = parts.group_lag(|topic| self.caller.sees(Resource::Topic(topic)));
        let is_left_out = parts.has_left_out("groups", |at| history.lag[at].is_none());
        history.left_out = is_left_out.then(|| GROUPS_LEFT_OUT.to_owned());
        history
    }

    async fn pipeline(&self, pipeline: String, stage: Option<String>) -> History {
        let selection =
            Selection { part: stage, ..Selection::of(&[Metric::StageLag], [pipeline], Split::Nothing) };
        let (parts, mut history) = self.query(vec![selection]).await;
        history.lag = parts.sum(Metric::StageLag, "", Some("series"), self.is_partial);
        history.left_out = parts.has_left_out("series", |_| true).then(|| SERIES_LEFT_OUT.to_owned());
        history
    }
}
