//! Reads fetched records as dead letters, and finds out which of them were replayed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_client::{Cluster, GroupClient, PortConfig, SoleMember, TopicClient, retry};
use millstream_pipelines::dead_letters::{Letter, Replayed, replay_group};
use millstream_runtime::stage::CommittedOffset;

use millstream_topic_records::CLIENT_ID;
use millstream_topic_records::refusal::Refused;
use millstream_topic_records::select::{Found, Selector, Verdict};

/// How long the group's coordinator may be unavailable.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// The letters that are done, by partition.
pub type ReplayedByPartition = BTreeMap<i32, Replayed>;

/// The consumer group whose offsets remember the replays of a topic.
pub struct ReplayGroup(GroupClient);

impl ReplayGroup {
    pub fn new(cluster: Arc<Cluster>, topic: &str) -> Self {
        let config = Arc::new(PortConfig::new(CLIENT_ID, &replay_group(topic), Vec::new()));
        Self(GroupClient { cluster, config })
    }

    pub(super) async fn read(&self, topic: &TopicClient) -> Result<ReplayedByPartition, Refused> {
        let partitions: Vec<_> = (0..topic.partitions()).map(|index| topic.partition(index)).collect();
        let committed = retry(RETRY_TIME_MAX, || self.0.last_committed(&partitions)).await;
        let committed = committed.map_err(|error| self.explain(error.into()))?;
        Ok(committed
            .into_iter()
            .map(|(of, (offset, noted))| (of.partition, Replayed::new(offset, &noted)))
            .gather())
    }

    /// Like `read`, but for a caller who may not see the group no letter is done. The reason comes second.
    pub fn read_if_allowed<'a>(
        &'a self,
        topic: &'a TopicClient,
    ) -> BoxFuture<'a, Result<(ReplayedByPartition, Option<String>), Refused>> {
        Box::pin(async move {
            match self.read(topic).await {
                Err(Refused(StatusCode::FORBIDDEN, why)) => Ok((BTreeMap::new(), Some(why))),
                read => Ok((read?, None)),
            }
        })
    }

    /// Keeps other replays from starting, because they would send the same letters.
    pub(super) async fn lock(&self, topic: &str) -> Result<SoleMember, Refused> {
        let member = SoleMember::join(&self.0).await.map_err(|error| self.explain(error.into()))?;
        member.ok_or_else(|| {
            Refused(StatusCode::CONFLICT, format!("a replay of {topic} is running: wait until it ends"))
        })
    }

    pub(super) async fn commit(
        &self,
        member: &SoleMember,
        topic: &TopicClient,
        replayed: &ReplayedByPartition,
    ) -> Result<(), Refused> {
        let offset = |(partition, replayed): (&i32, &Replayed)| CommittedOffset {
            topic: Arc::clone(topic.name()),
            partition: *partition,
            next_offset: replayed.offset(),
            metadata: replayed.metadata().into(),
        };
        let offsets: Vec<CommittedOffset> = replayed.iter().map(offset).collect();
        let committed = retry(RETRY_TIME_MAX, || member.commit(&offsets)).await;
        committed.map_err(|error| self.explain(error.into()))
    }

    fn explain(&self, Refused(status, why): Refused) -> Refused {
        let why = if status == StatusCode::FORBIDDEN { "you need READ on it" } else { &why };
        Refused(status, format!("can't use group {}, which remembers replays: {why}", self.0.config.group_id))
    }
}

/// Returns the letter of a record, without its key and its value.
pub fn envelope(found: &Found<'_>) -> Letter {
    let (mut headers, mut unreadable) = (Vec::new(), 0);
    for header in found.record.headers.clone() {
        match header.key_str() {
            Ok(name) => headers.push((name.to_owned(), header.value.map(<[u8]>::to_vec))),
            Err(_) => unreadable += 1,
        }
    }
    let timestamp = Some(found.timestamp);
    Letter { timestamp, unreadable, ..Letter::with_headers(found.partition, found.offset, headers) }
}

/// The letters that a request is about.
pub struct WantedLetters {
    pub replayed: ReplayedByPartition,
    pub cause: Option<String>,
    pub includes_done: bool,
}

impl WantedLetters {
    pub fn is_done(&self, letter: &Letter) -> bool {
        self.replayed.get(&letter.partition).is_some_and(|replayed| replayed.has(letter))
    }
}

/// Selects whole letters.
impl Selector for WantedLetters {
    type Item = Letter;

    fn judge(&self, records: &[Found<'_>]) -> Result<Vec<Verdict>, Refused> {
        let is_wanted = |letter: Letter| {
            (self.includes_done || !self.is_done(&letter))
                && self.cause.as_ref().is_none_or(|cause| *cause == letter.cause_id())
        };
        Ok(records.iter().map(|found| Ok(is_wanted(envelope(found)))).collect())
    }

    fn item(&self, found: &Found<'_>) -> (Letter, usize) {
        let (key, value) = (found.record.key.map(<[u8]>::to_vec), found.record.value.map(<[u8]>::to_vec));
        (Letter { key, value, ..envelope(found) }, found.record.body.as_bytes().len())
    }
}
