//! An idempotent producer with several batches in flight. It repeats each until it is acknowledged.

use std::collections::VecDeque;
use std::thread::sleep;
use std::time::Duration;

use millstream_record::RecordBatch;
use millstream_runtime::partitioner::Partitioner;
use millstream_wire::ErrorCode;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use rand::RngExt as _;

use super::value;
use crate::history::{Acknowledged, EVENTS, LastBatch, ROWS};
use crate::kafka::{
    Client, Failure, Partition, ProducerId, Record, Target, base_offset, batch_of, check, produce_request,
};
use crate::settings::about;
use crate::story::World;

/// The chance that a batch arrives again after a pause, like a request that the network has held up.
const REPEAT_CHANCE: f64 = 0.1;
/// In a long pause, it arrives again and again, so that each leader of that time gets it.
const REPEAT_INTERVAL: Duration = Duration::from_millis(600);
const TRANSACTION_TIMEOUT_MS: i32 = 10_000;

pub(super) fn init_producer_id(
    client: &mut Client<'_>,
    transactional_id: Option<&'static str>,
) -> ProducerId {
    let request = InitProducerIdRequest {
        transactional_id: transactional_id.map(Into::into),
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        ..InitProducerIdRequest::default()
    };
    loop {
        let answer =
            client.call(transactional_id.map_or(Target::Any, Target::Transactions), 4, &request, |answer| {
                check(answer.error_code)
                    .map(|()| ProducerId { id: answer.producer_id, epoch: answer.producer_epoch })
            });
        if let Ok(producer) = answer {
            return producer;
        }
    }
}

pub(super) fn run(world: &World, topic: &'static str, producer: usize) {
    let mut client = Client::new(&world.cluster);
    let id = init_producer_id(&mut client, None);
    let mut sequences = vec![0; world.settings.partitions as usize];
    let mut numbers = 0..;
    while world.has_load() {
        let random = &mut client.random;
        let mut key = || format!("k{}", random.random_range(0..world.settings.keys));
        let keys = [key(), key(), key()];
        // The rows of a table are placed by their keys, as Java's producer does it.
        let place = |key: &String| Partitioner::Murmur2.partition(key.as_bytes(), world.settings.partitions);
        let index = place(&keys[0]);
        let mut batches = VecDeque::new();
        for _ in 0..random.random_range(1..=3) {
            let keys = keys.iter().take(random.random_range(1..=3)).filter(|key| place(key) == index);
            let records = Vec::from_iter(keys.zip(&mut numbers).map(|(key, number)| {
                let is_delete = topic == ROWS && random.random_bool(0.3);
                Record {
                    key: key.clone(),
                    value: (!is_delete).then(|| value(world, random, &format!("{producer}-{number}"))),
                }
            }));
            let sequence = &mut sequences[index as usize];
            batches.push_back((batch_of(&records, id, *sequence, false), records));
            *sequence += batches.back().map_or(0, |(_, records)| records.len() as i32);
        }
        let (last, _) = batches.back().cloned().expect("there is one");
        deliver(world, &mut client, ((topic, index), producer), batches);
        let mut pause = about(&mut client.random, world.settings.write_interval);
        while !pause.is_zero() {
            let step = pause.min(REPEAT_INTERVAL);
            sleep(step);
            pause -= step;
            if step == REPEAT_INTERVAL || client.random.random_bool(REPEAT_CHANCE) {
                // The checks find it if it is stored again.
                let request = produce_request((topic, index), &last, None);
                let _ = client.call(Target::Leader((topic, index)), 11, &request, base_offset);
            }
        }
    }
}

fn deliver(
    world: &World,
    client: &mut Client<'_>,
    (partition, producer): (Partition, usize),
    mut batches: VecDeque<(Vec<u8>, Vec<Record>)>,
) {
    while !batches.is_empty() {
        // A broker takes any sequence as a producer's first one, so the first batch must go alone.
        let is_first = !world
            .history
            .lock()
            .acknowledged
            .iter()
            .any(|of| (of.partition, of.producer) == (partition, producer));
        let sent = batches.iter().take(if is_first { 1 } else { batches.len() });
        let requests = Vec::from_iter(sent.map(|(batch, _)| produce_request(partition, batch, None)));
        for answer in client.call_all(Target::Leader(partition), 11, &requests, base_offset) {
            let base_offset = match answer {
                Ok(offset) => Some(offset),
                Err(Failure::Code(ErrorCode::DUPLICATE_SEQUENCE_NUMBER)) => None,
                Err(Failure::Code(code)) if !code.is_retriable() => {
                    panic!(
                        "producer {producer} got {code:?} from {partition:?}, although all its earlier batches are acknowledged"
                    )
                }
                Err(_) => break,
            };
            let (batch, records) = batches.pop_front().expect("each answer has a batch");
            if let (Some(base_offset), (EVENTS, index)) = (base_offset, partition) {
                let batch = RecordBatch::batches(&batch).flatten().next().expect("it is whole");
                let last = LastBatch { base_offset, sequence: batch.base_sequence() };
                world.history.lock().last_events.insert((index, batch.producer_id()), last);
            }
            tracing::debug!(
                ?partition,
                producer,
                base_offset,
                records = records.len(),
                "a batch is acknowledged"
            );
            world.history.lock().acknowledged.push(Acknowledged {
                partition,
                producer,
                base_offset,
                records,
            });
        }
    }
}
