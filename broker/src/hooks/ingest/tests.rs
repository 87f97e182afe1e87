//! A transaction's batch on its way through an ingest hook.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prometheus_client::registry::Registry;

use super::*;
use crate::ids::Offset;
use crate::partition::testing::{Cluster, Node, TOPIC};

struct DropAll;

impl Ingest for DropAll {
    fn transform(&self, request: IngestRequest) -> BoxFuture<'static, IngestOutcome> {
        std::future::ready(IngestOutcome::Rewritten(request.rewrite)).boxed()
    }
}

#[tokio::test]
async fn a_rewritten_batch_still_belongs_to_its_transaction() {
    let mut node = Node::start(1);
    node.learn(&Cluster::new(&[&[1]], &[]));
    let (topic, partition) = (node.topics.by_id(TOPIC).unwrap(), node.partition(0));
    let metrics = Arc::new(BrokerMetrics::new(&mut Registry::default()));
    let stopping = CancellationToken::new();
    let lanes = Arc::new(Lanes::new(TaskTracker::new(), &Decompression::default(), &metrics, &stopping));
    let (client_id, principal) = (Arc::from("client"), Principal::anonymous());
    let sender =
        Sender { client_id: &client_id, principal: &principal, acks: Acks::All, may_be_kafkajs: false };
    let (binding, batch) = (IngestBinding::Active(Arc::new(DropAll)), node.transactional(0, 0, 2));
    let begin = || match lanes.begin_append(&topic, &partition, &binding, batch.clone(), &sender) {
        Appending::InLane(task) => task,
        Appending::Done(_) => panic!("the batch has to pass the hook"),
    };
    // This also happens if the transaction ends while the batch is at the hook.
    let refused = begin().await.unwrap();
    assert!(matches!(refused, Err(IngestError::Append(AppendError::Unverified))));
    partition.verified(partition.begin_verification(&batch).unwrap());
    assert_eq!(begin().await.unwrap().unwrap().base_offset, Offset(0));
    node.write();
    let bounds = partition.bounds();
    assert_eq!((bounds.high_watermark, bounds.last_stable), (Offset(2), Offset(0)));
}
