//! A producer of transactions, in both versions of the protocol. Each commits its own number as an offset of a group.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use rand::RngExt as _;
use simulated_machines::count;

use super::producers::init_producer_id;
use super::value;
use crate::history::{EVENTS, PAYMENTS, Transaction};
use crate::kafka::{
    Client, Failure, Partition, ProducerId, Record, Target, base_offset, batch_of, check, produce_request,
};
use crate::settings::about;
use crate::story::World;

/// The transactional id, and the group.
pub(crate) const PAYER: &str = "payer";
pub(crate) const PAYER_OFFSET: Partition = (EVENTS, 0);
const ATTEMPTS_MAX: usize = 10;
const OFFSET_INTERVAL: Duration = Duration::from_millis(100);

struct Producer<'a> {
    client: Client<'a>,
    id: ProducerId,
    /// KIP-890. In the first version, a request that arrives late can join the next transaction. So its producer begins
    /// a new epoch after each request without an answer.
    is_version_2: bool,
    sequences: BTreeMap<Partition, i32>,
}

pub(super) fn run(world: &World) {
    let mut client = Client::new(&world.cluster);
    let (id, is_version_2) = (init_producer_id(&mut client, Some(PAYER)), client.random.random());
    let mut producer = Producer { client, id, is_version_2, sequences: BTreeMap::new() };
    let reads_offsets = producer.client.random.random_bool(0.5);
    while world.has_load() {
        let number = world.history.lock().transactions.len();
        let random = &mut producer.client.random;
        let records = Vec::from_iter((0..random.random_range(1..=4)).map(|at| {
            let (partition, id) =
                (random.random_range(0..world.settings.partitions), format!("t{number}-{at}"));
            ((PAYMENTS, partition), Record { value: Some(value(world, random, &id)), key: id })
        }));
        let (commits, pause) = (random.random_bool(0.75), about(random, world.settings.write_interval));
        // The pause lies within the transaction, or behind it.
        let within = if random.random() { pause } else { Duration::ZERO };
        let transaction = Transaction { records: records.clone(), is_committed: Some(false) };
        world.history.lock().transactions.push(transaction);
        let ended = producer.write(&records, number as i64).and_then(|()| {
            sleep(within);
            world.history.lock().transactions[number].is_committed = (!commits).then_some(false);
            producer.end(commits)
        });
        tracing::debug!(number, commits, ?ended, id = ?producer.id, "a transaction has ended");
        if ended.is_ok() {
            count(if commits { "transaction: committed" } else { "transaction: aborted" });
            world.history.lock().transactions[number].is_committed = Some(commits);
            // The end of the next transaction would hide that an offset has stayed pending.
            while reads_offsets
                && commits
                && producer.client.committed(PAYER, PAYER_OFFSET) != Ok(number as i64)
            {
                sleep(about(&mut producer.client.random, OFFSET_INTERVAL));
            }
        } else {
            count("transaction: its producer began a new epoch");
            producer.id = init_producer_id(&mut producer.client, Some(PAYER));
            producer.sequences.clear();
        }
        sleep(pause - within);
    }
}

impl<'a> Producer<'a> {
    fn retry<T>(
        &mut self,
        mut call: impl FnMut(&mut Client<'a>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        for _ in 1..ATTEMPTS_MAX {
            match call(&mut self.client) {
                Err(Failure::Code(code)) if code.is_retriable() => {}
                Err(Failure::NoAnswer) if self.is_version_2 => {}
                result => return result,
            }
        }
        call(&mut self.client)
    }

    fn write(&mut self, records: &[(Partition, Record)], number: i64) -> Result<(), Failure> {
        if !self.is_version_2 {
            self.add_partitions(records)?;
        }
        let version = if self.is_version_2 { 12 } else { 11 };
        for (partition, record) in records {
            let sequence = self.sequences.entry(*partition).and_modify(|last| *last += 1).or_default();
            let batch = batch_of(std::slice::from_ref(record), self.id, *sequence, true);
            let request = produce_request(*partition, &batch, Some(PAYER));
            self.retry(|client| client.call(Target::Leader(*partition), version, &request, base_offset))?;
        }
        let (name, partition_index) = PAYER_OFFSET;
        let offset = TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset: number,
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: PAYER.into(),
            group_id: PAYER.into(),
            producer_id: self.id.id,
            producer_epoch: self.id.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: name.into(),
                partitions: vec![offset],
                ..Default::default()
            }],
            ..TxnOffsetCommitRequest::default()
        };
        let version = if self.is_version_2 { 5 } else { 4 };
        self.retry(|client| {
            client.call(Target::Group(PAYER), version, &request, |answer| {
                check(answer.topics[0].partitions[0].error_code)
            })
        })
    }

    fn add_partitions(&mut self, records: &[(Partition, Record)]) -> Result<(), Failure> {
        let ProducerId { id: producer_id, epoch: producer_epoch } = self.id;
        let mut partitions = Vec::from_iter(records.iter().map(|((_, index), _)| *index));
        partitions.sort_unstable();
        partitions.dedup();
        let request = AddPartitionsToTxnRequest {
            transactions: Vec::new(),
            v3_and_below_transactional_id: PAYER.into(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: PAYMENTS.into(), partitions }],
        };
        self.retry(|client| {
            client.call(Target::Transactions(PAYER), 3, &request, |answer| {
                let mut results = answer.results_by_topic_v3_and_below[0].results_by_partition.iter();
                results.try_for_each(|result| check(result.partition_error_code))
            })
        })?;
        let request = AddOffsetsToTxnRequest {
            transactional_id: PAYER.into(),
            producer_id,
            producer_epoch,
            group_id: PAYER.into(),
        };
        self.retry(|client| {
            client.call(Target::Transactions(PAYER), 3, &request, |answer| check(answer.error_code))
        })
    }

    fn end(&mut self, committed: bool) -> Result<(), Failure> {
        let ProducerId { id: producer_id, epoch: producer_epoch } = self.id;
        let request =
            EndTxnRequest { transactional_id: PAYER.into(), producer_id, producer_epoch, committed };
        let version = if self.is_version_2 { 5 } else { 4 };
        let next = self.retry(|client| {
            client.call(Target::Transactions(PAYER), version, &request, |answer| {
                check(answer.error_code)
                    .map(|()| ProducerId { id: answer.producer_id, epoch: answer.producer_epoch })
            })
        })?;
        if self.is_version_2 {
            self.id = next;
            self.sequences.clear();
        }
        Ok(())
    }
}
