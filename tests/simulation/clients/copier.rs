//! The product's own client, outside of the brokers as on a worker. It follows the events as a member of a group, and writes
//! consecutive numbers for their offsets to another topic.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientPort, PortConfig, Security, SocketConnector};
use millstream_record::RecordBatch;
use millstream_runtime::stage::{
    Commit, CommittedOffset, Delivery, FetchedPartition, OutputBatch, PortError, StagePort as _,
};
use simulated_machines::count;
use tokio_util::task::TaskTracker;

use crate::history::{COPIES, EVENTS};
use crate::kafka::{ProducerId, Record, batch_of};
use crate::story::World;

/// A commit has this many batches for a partition, which are in flight together. So each event has as many numbers.
const BATCHES: i64 = 4;
const POLL_TIME: Duration = Duration::from_millis(500);

struct Copier<'a> {
    world: &'a World,
    round: usize,
    /// By partition: the offsets at which it may continue, from the last one that is surely committed to the last one sent.
    positions: BTreeMap<i32, (i64, i64)>,
}

/// Each round has a group of its own, so it begins with a backlog.
pub(super) fn run(world: &World, round: usize, delivery: Delivery) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("threads start");
    let mut copier = Copier { world, round, positions: BTreeMap::new() };
    while world.has_load() {
        if let Err(error) = runtime.block_on(copier.run_session(delivery)) {
            assert!(!matches!(error, PortError::Fatal(_)), "our client has given up: {error}");
            tracing::info!(%error, "the copier begins again");
            count("copier: began again");
            std::thread::sleep(POLL_TIME);
        }
    }
}

impl Copier<'_> {
    async fn run_session(&mut self, delivery: Delivery) -> Result<(), PortError> {
        let (name, tasks) = (format!("copier-{}", self.round), TaskTracker::new());
        let addresses = self.world.cluster.brokers.iter().map(|of| of.kafka_address().to_string());
        let connector = SocketConnector::new(addresses.collect(), Security::default(), tasks.clone());
        let connector = Arc::new(connector.for_worker());
        let mut config = PortConfig::new(&name, &name, vec![EVENTS.into()]);
        config.group_instance_id = Some(name.clone());
        let port = match delivery {
            Delivery::ExactlyOnce => ClientPort::open_transactional(connector, config, &name, &tasks).await?,
            Delivery::AtLeastOnce => ClientPort::open(connector, config, &tasks),
        };
        let copied = self.copy(&port).await;
        port.close().await;
        copied
    }

    async fn copy(&mut self, port: &ClientPort) -> Result<(), PortError> {
        while self.world.has_load() {
            let mut commit = Commit::default();
            for fetched in port.poll(POLL_TIME).await?.fetched {
                self.add(&fetched, &mut commit);
            }
            if commit.offsets.is_empty() {
                continue;
            }
            let offsets = commit.offsets.clone();
            port.commit(commit).await?;
            count("copier: committed");
            for CommittedOffset { partition, next_offset, .. } in offsets {
                self.positions.entry(partition).or_default().0 = next_offset;
                self.world.history.lock().copies.insert((self.round, partition), next_offset * BATCHES);
            }
        }
        Ok(())
    }

    fn add(&mut self, fetched: &FetchedPartition, commit: &mut Commit) {
        let FetchedPartition { topic, partition, position, batches, .. } = fetched;
        let last = RecordBatch::batches(batches).last().expect("there is one").expect("it is whole");
        let (next_offset, (committed, sent)) =
            (last.next_offset(), self.positions.entry(*partition).or_default());
        assert!(
            (*committed..=*sent).contains(position),
            "our client continues at offset {position} of {EVENTS}-{partition}, but has committed {committed}"
        );
        *sent = next_offset.max(*sent);
        let events = next_offset - position;
        let firsts = (0..BATCHES).map(|batch| position * BATCHES + batch * events);
        commit.outputs.extend(firsts.map(|first| self.batch(*partition, first..first + events)));
        let (topic, metadata) = (Arc::clone(topic), "".into());
        commit.offsets.push(CommittedOffset { topic, partition: *partition, next_offset, metadata });
    }

    fn batch(&self, partition: i32, numbers: Range<i64>) -> OutputBatch {
        let record = |number: i64| Record { key: self.round.to_string(), value: Some(number.to_string()) };
        let records = Vec::from_iter(numbers.map(record));
        let bytes = batch_of(&records, ProducerId::NONE, -1, false).into();
        OutputBatch { topic: COPIES.into(), partition, records: records.len() as u32, bytes }
    }
}
