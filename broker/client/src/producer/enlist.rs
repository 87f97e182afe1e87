//! Adds partitions and a group's offsets to a transaction, in a cluster whose brokers don't do that by themselves.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_port::TopicPartition;
use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millstream_wire::add_partitions_to_txn_response::AddPartitionsToTxnResponse;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;

use super::Transaction;
use super::pending_batch::PendingBatch;
use super::writer::UNKNOWN_TIME_MAX;
use crate::backoff::Backoff;
use crate::by_topic::by_topic;
use crate::cluster::{Cluster, Coordinated};
use crate::connection::REQUEST_TIMEOUT;
use crate::error::{ClientError, check, refused};

impl Transaction {
    /// Adds the partitions of the batches, and the group. Adding them twice does no harm. The coordinator answers
    /// CONCURRENT_TRANSACTIONS until it has written the markers of the previous transaction.
    pub(super) async fn add(
        &self,
        cluster: &Cluster,
        batches: &[PendingBatch],
        group_id: Option<&str>,
        backoff: &mut Backoff,
    ) -> Result<(), ClientError> {
        let coordinated = Coordinated::Transactions(self.transactional_id.clone());
        let begun = Instant::now();
        loop {
            let added = async {
                self.add_partitions(cluster, &coordinated, batches).await?;
                match group_id {
                    Some(group_id) => self.add_group(cluster, &coordinated, group_id).await,
                    None => Ok(()),
                }
            };
            match added.await {
                Err(error) if error.is_unknown_partition() && begun.elapsed() >= UNKNOWN_TIME_MAX => {
                    return Err(error);
                }
                Err(error) if error.is_retriable() && backoff.wait_after(&error).await => {}
                result => return result,
            }
        }
    }

    async fn add_partitions(
        &self,
        cluster: &Cluster,
        coordinated: &Coordinated,
        batches: &[PendingBatch],
    ) -> Result<(), ClientError> {
        let partitions: BTreeSet<&TopicPartition> = batches.iter().map(|batch| &batch.partition).gather();
        if partitions.is_empty() {
            return Ok(());
        }
        let topics = by_topic(partitions.into_iter().map(|of| (Arc::clone(&of.topic), of.partition)));
        let topics = topics.into_iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
            name: Cow::Owned(name.as_ref().to_owned()),
            partitions,
        });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: Cow::Borrowed(&self.transactional_id),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.producer_epoch,
            v3_and_below_topics: topics.collect(),
            ..Default::default()
        };
        cluster
            .call_coordinator(coordinated, REQUEST_TIMEOUT, &request, |response, _| first_refusal(&response))
            .await
    }

    async fn add_group(
        &self,
        cluster: &Cluster,
        coordinated: &Coordinated,
        group_id: &str,
    ) -> Result<(), ClientError> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: Cow::Borrowed(&self.transactional_id),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            group_id: Cow::Borrowed(group_id),
        };
        let answer = cluster.call_coordinator(coordinated, REQUEST_TIMEOUT, &request, |response, _| {
            check(ApiKey::AddOffsetsToTxn, response.error_code)
        });
        answer.await
    }
}

/// Returns the error of the partition that was refused. The others then have OPERATION_NOT_ATTEMPTED.
fn first_refusal(response: &AddPartitionsToTxnResponse<'_>) -> Result<(), ClientError> {
    let results = response.results_by_topic_v3_and_below.iter().flat_map(|topic| {
        let partitions = topic.results_by_partition.iter();
        partitions.map(move |found| (topic, found.partition_index, found.partition_error_code))
    });
    let errors = results.filter(|(.., code)| code.is_error());
    match errors.min_by_key(|(.., code)| *code == ErrorCode::OPERATION_NOT_ATTEMPTED) {
        Some((topic, partition, code)) => {
            let partition = TopicPartition { topic: topic.name.as_ref().into(), partition };
            Err(refused(ApiKey::AddPartitionsToTxn, partition, code))
        }
        None => Ok(()),
    }
}
