//! Tests of a port in an external cluster, with a fake broker that behaves like Apache Kafka 3.

use std::sync::Arc;

use millstream_port::{PortError, StagePort};
use millstream_wire::{ApiKey, ErrorCode};
use tokio_util::task::TaskTracker;

use super::fake_broker::{FakeBroker, Fault};
use super::port::{assigned, batch, fetched, output, positions, write};
use super::transactions::unit;
use crate::config::PortConfig;
use crate::stage_port::ClientPort;

fn broker() -> FakeBroker {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.become_kafka_3();
    broker
}

/// Returns the port of a stage, once it has its partition.
async fn joined(broker: &FakeBroker) -> Result<ClientPort, PortError> {
    let config = PortConfig::new("test", "group", vec!["in".into()]);
    let port =
        ClientPort::open_transactional(Arc::new(broker.clone()), config, "id", &TaskTracker::new()).await?;
    assert_eq!(assigned(&port).await, [0]);
    Ok(port)
}

#[tokio::test(start_paused = true)]
async fn transactions_share_an_epoch_and_neither_lose_nor_duplicate_records() {
    let keys = [
        ApiKey::AddPartitionsToTxn,
        ApiKey::AddOffsetsToTxn,
        ApiKey::Produce,
        ApiKey::TxnOffsetCommit,
        ApiKey::EndTxn,
    ];
    for key in keys {
        for fault in [Fault::AnswerLost, Fault::Code(ErrorCode::CONCURRENT_TRANSACTIONS)] {
            let broker = broker();
            broker.fail(key, fault);
            let port = joined(&broker).await.unwrap();
            port.commit(unit()).await.unwrap();
            port.commit(write(vec![output(0, 1)])).await.unwrap();
            assert_eq!(broker.committed_records("out", 0), [3, 1], "{key} {fault:?}");
            assert_eq!(broker.committed("in", 0), Some(3), "{key} {fault:?}");
            // After a repeated EndTxn, the epoch is raised.
            let last = if key == ApiKey::EndTxn { "out-0 1.1/0" } else { "out-0 1.0/3" };
            assert_eq!(broker.requests(ApiKey::Produce).last().unwrap(), last, "{key} {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_raises_the_epoch_and_keeps_a_permanent_error() {
    let broker = broker();
    let port = joined(&broker).await.unwrap();
    broker.fail(ApiKey::TxnOffsetCommit, Fault::Code(ErrorCode::OFFSET_METADATA_TOO_LARGE));
    let Err(PortError::Fatal(reason)) = port.commit(unit()).await else { panic!("the stage must stop") };
    assert!(reason.contains("raise offset.metadata.max.bytes"), "{reason}");
    assert!(!broker.has_open_transaction("out", 0));
    port.commit(unit()).await.unwrap();
    assert_eq!(broker.committed_records("out", 0), [3]);
    assert_eq!(broker.requests(ApiKey::EndTxn), ["1.2 commit"]);
}

#[tokio::test(start_paused = true)]
async fn a_port_never_works_without_transactions() {
    let broker = broker();
    broker.downgrade(1);
    assert!(matches!(joined(&broker).await.err(), Some(PortError::Unavailable(_))));
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_does_not_send_the_reader_back_to_the_beginning() {
    let broker = broker();
    broker.append("in", 0, &batch(2));
    let port = joined(&broker).await.unwrap();
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
    broker.lead("in", 0, 1);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 2)]);
}
