//! Writes `docs/reference/protocol.md` from the APIs that are served. The test fails if the file differs from them.

use std::fmt::Write as _;
use std::path::Path;

use millstream_wire::ApiKey;

use super::file_and_needs;
use crate::config::reference::check_page;
use crate::security::acl::{Operation, ResourceType};

fn page() -> String {
    let mut page = "# Protocol\n\n\
         This page is written from the APIs in `broker/src/api` by a test: `MILLSTREAM_UPDATE=1 cargo test -p \
         millstream-broker api::reference` writes it again.\n\n\
         A broker serves these APIs of Kafka's protocol, in every version that the table names. The messages are those \
         of Kafka 4.4. From the version in the fourth column on, they are *flexible* (KIP-482: compact lengths, tagged \
         fields). ApiVersions returns the same list to clients, except that Produce begins with version 0, as in Kafka.\n\n\
         A request for an API or a version that is not in the table closes the connection, as in Kafka. An unknown \
         version of ApiVersions gets a response in version 0 (KIP-511).\n\n\
         | key | API | versions | flexible from | |\n| --- | --- | --- | --- | --- |\n"
        .to_owned();
    for &api in ApiKey::ALL {
        let versions = api.versions();
        let flexible = versions.clone().find(|&version| api.is_flexible(version));
        writeln!(
            page,
            "| {} | {} | {} to {} | {} | {} |",
            api as i16,
            api.name(),
            versions.start(),
            versions.end(),
            flexible.map_or_else(|| "none".to_owned(), |version| version.to_string()),
            purpose(api)
        )
        .unwrap();
    }
    permissions(&mut page);
    page.push_str(NOTES);
    page
}

/// Writes the table of permissions.
fn permissions(page: &mut String) {
    page.push_str(
        "\n## Permissions\n\n\
         With an `authorizer.class.name`, a client may do what access control entries allow, and nothing else. A \
         request needs each of these operations on the resources that it is about. Where the last column names a case, \
         the operation is needed in that case only.\n\n\
         ALL stands for every operation. READ, WRITE, DELETE and ALTER include DESCRIBE, and ALTER_CONFIGS includes \
         DESCRIBE_CONFIGS. The only resource of the type CLUSTER is `kafka-cluster`. Every client may call DescribeCluster, \
         but needs DESCRIBE on the cluster to see its own permissions there.\n\n\
         | API | operation | resource | |\n| --- | --- | --- | --- |\n",
    );
    for &api in ApiKey::ALL {
        let name = api.name();
        let (_, needs) = file_and_needs(api);
        if needs.is_empty() {
            writeln!(page, "| {name} | none | | |").unwrap();
        }
        for &(operation, resource_type) in needs {
            let case = match case(api, operation, resource_type) {
                "" => String::new(),
                case => format!(" {case}"),
            };
            writeln!(page, "| {name} | {operation} | {resource_type} |{case} |").unwrap();
        }
    }
}

/// Returns when a request needs this permission. Empty if it always does.
fn case(api: ApiKey, operation: Operation, resource_type: ResourceType) -> &'static str {
    use Operation::{
        Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Write,
    };
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    match (api, operation, resource_type) {
        (ApiKey::Produce | ApiKey::InitProducerId, Write, TransactionalId) => "by a transactional producer",
        (ApiKey::InitProducerId, IdempotentWrite, Cluster) => "by an idempotent producer",
        (ApiKey::InitProducerId, Write, Topic) => {
            "by an idempotent producer without IDEMPOTENT_WRITE, on any topic"
        }
        (ApiKey::Metadata, Describe, Cluster) => "to see the client's own permissions on the cluster",
        (ApiKey::Metadata, Create, Cluster) => "to create missing topics of any name",
        (ApiKey::Metadata, Create, Topic) => "to create a missing topic without CREATE on the cluster",
        (ApiKey::CreateTopics, Create, Cluster) => "to create topics of any name",
        (ApiKey::CreateTopics, Create, Topic) => "to create a topic without CREATE on the cluster",
        (ApiKey::CreateTopics, DescribeConfigs, Topic) => "to see the configuration of the new topic",
        (ApiKey::DeleteTopics, Delete, Cluster) => "to delete any topic",
        (ApiKey::DeleteTopics, Delete, Topic) => "to delete a topic without DELETE on the cluster",
        (ApiKey::DeleteTopics, Describe, Topic) => "to delete a topic by its name",
        (ApiKey::FindCoordinator, Describe, Group) => "for a group",
        (ApiKey::FindCoordinator, Describe, TransactionalId) => "for a transactional id",
        (ApiKey::AddPartitionsToTxn, Write, _) => "by clients, up to version 3",
        (ApiKey::AddPartitionsToTxn, ClusterAction, Cluster) => "by brokers, since version 4",
        (ApiKey::WriteTxnMarkers, Alter, Cluster) => "by an administrator",
        (ApiKey::WriteTxnMarkers, ClusterAction, Cluster) => "without ALTER on the cluster",
        (ApiKey::DescribeTransactions, Describe, Topic) => "to see the partitions of the topic",
        (ApiKey::ConsumerGroupHeartbeat, Describe, Topic) => {
            "for each subscribed name; a pattern leaves other topics out"
        }
        (ApiKey::ConsumerGroupDescribe, Describe, Topic) => "for each topic that is assigned in the group",
        (ApiKey::ListGroups, Describe, Cluster) => "to list all groups",
        (ApiKey::ListGroups, Describe, Group) => "to list a group without DESCRIBE on the cluster",
        (ApiKey::OffsetForLeaderEpoch, ClusterAction, Cluster) => "for any topic",
        (ApiKey::OffsetForLeaderEpoch, Describe, Topic) => {
            "for a topic without CLUSTER_ACTION on the cluster"
        }
        (_, DescribeConfigs | AlterConfigs, Topic) => "for a topic",
        (_, DescribeConfigs | AlterConfigs, Group) => "for a group",
        (ApiKey::DescribeConfigs | ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs, _, Cluster) => {
            "for a broker"
        }
        _ => "",
    }
}

const NOTES: &str = "\n## Notes\n\n\
    - **Produce** is answered after the records are synced, with acks=1 as with acks=all. The timeout of the request \
      applies to the other replicas only, as in Kafka. With acks=0 there is no response, and an error closes the \
      connection.\n\
    - **Produce** of an idempotent producer gets NOT_ENOUGH_REPLICAS for up to four batches behind one that it was \
      told to retry. Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER, after which librdkafka can duplicate records.\n\
    - **Fetch** sessions (KIP-227) belong to a connection, and end with it. A client that connects again begins a new \
      one.\n\
    - Followers in the ISR serve **Fetch** requests of consumers that name their rack, from version 11 on (KIP-392). \
      With `replica.selector.class`, the leader names the follower in the consumer's rack. Only leaders serve \
      ListOffsets and OffsetForLeaderEpoch.\n\
    - **Produce** to a topic with an ingest plugin gets INVALID_RECORD if the plugin refuses the batch, with the \
      records that the plugin names (KIP-467). It gets NOT_ENOUGH_REPLICAS if the plugin is not ready, overloaded or \
      too slow. Then nothing is stored, and clients retry. In a batch that is stored, each record that was sent has \
      its offset, even if the plugin has dropped the record.\n\
    - **Views** are listed like topics, with the partitions, leaders and epochs of their source. They have their own \
      names and ids. Fetch, ListOffsets and OffsetForLeaderEpoch of a view read its source. If the view's plugin is \
      not ready, a fetch waits for it as it does for records, and then gets OFFSET_NOT_AVAILABLE. If the plugin has \
      failed, the fetch gets INVALID_RECORD at once. Produce, DeleteTopics, DeleteRecords, CreatePartitions and \
      changes of configurations are refused with INVALID_TOPIC_EXCEPTION. A topic that has views can't be deleted \
      (POLICY_VIOLATION).\n\
    - A **Fetch** whose first partition has the `log_start_offset` -27 gets INVALID_RECORD where a \
      [view](../concepts/ingests-and-views.md#views) without `on_error` would skip a rejected record. Pipelines send that.\n\
    - **Fetch** leaves out a batch that has no record at the requested offset or behind it, because a plugin or \
      compaction has dropped its last records. If no other batch has a record, the response has a transaction marker \
      at their last offset, which every client skips. librdkafka would take batches without records for a response \
      that was cut off.\n\
    - **OffsetForLeaderEpoch** is served in version 2 for librdkafka, which uses no other version.\n\
    - **FindCoordinator** finds the coordinators of groups and of transactions. There are no share groups.\n\
    - **Produce** in a transaction: before the first records of a transaction in a partition, the leader asks the \
      transaction's coordinator. From version 12 on, that adds the partition to the transaction (KIP-890). The \
      requests behind it on the connection wait in the meantime.\n\
    - A transactional producer may begin its next transaction at once. If the last one is not complete, the request \
      waits for that, up to 5 s. Kafka returns CONCURRENT_TRANSACTIONS at once, and clients try again.\n\
    - **UpdateFeatures** changes two features. At `transaction.version` 2, the default, clients that know version 2 of \
      transactions use it (KIP-890). `group.version` is 1 from [cluster level](../guides/upgrading.md#the-cluster-level) 3 on, and \
      0 before.\n\
    - **ConsumerGroupHeartbeat** and **ConsumerGroupDescribe** are listed in ApiVersions only at `group.version` 1, and \
      if `group.coordinator.rebalance.protocols` has `consumer`. Otherwise they get UNSUPPORTED_VERSION with the remedy. \
      [Consumer groups](../concepts/consumer-groups.md) describes the protocol.\n\
    - **ConsumerGroupHeartbeat** takes a pattern in RE2's syntax, which must match a whole name. Of Unicode's classes, it \
      knows `L`, `Ll`, `Lu`, `Latin`, `N` and `Nd`. Each member gets the matching topics that its own user may describe; \
      Kafka uses the permissions of one member for all. A request gets COORDINATOR_LOAD_IN_PROGRESS while its pattern is \
      being matched, and INVALID_REGULAR_EXPRESSION if the pattern exceeds [a limit](../internals/limits.md).\n\
    - **ConsumerGroupDescribe** leaves out the subscribed names that the client may not describe. Kafka shows them.\n\
    - **ListTransactions** reads a pattern as Rust's regex crate does, which has RE2's syntax. Classes such as \
      `\\w` and `\\d` match ASCII characters only.\n\
    - **DescribeQuorum** shows the metadata's Raft log under Kafka's name for it, `__cluster_metadata`. Brokers are \
      its voters, and their endpoints are those for clients.\n\
    - **AlterReplicaLogDirs** chooses the log dir of a replica that does not exist yet. An existing replica stays in \
      its log dir, and a request to move it to another one gets POLICY_VIOLATION.\n\
    - **IncrementalAlterConfigs** and **AlterConfigs** change the configuration of topics and groups. Of brokers, they \
      change the throttles of replication, `cluster.controllers`, and the defaults of topics, which are only set for \
      all brokers together. Other keys are fixed while a broker runs. There are no loggers to change.\n\
    - **AddRaftVoter** takes no endpoints, because a broker is a member of the cluster, with a known address, before \
      it can vote.\n\
    - **AlterClientQuotas** sets quotas of users and client ids. Addresses have none: `max.connections.per.ip` limits \
      their connections. A Fetch that exceeds `consumer_byte_rate` still gets its records, and the next one waits; Kafka \
      reads them again.\n\
    - **UnregisterBroker** refuses to remove a running broker, with DUPLICATE_BROKER_REGISTRATION. Kafka removes it.\n\
    - Record batches have magic 2. The broker checks the header and the CRC-32C of a compressed batch. It decompresses \
      the batch only if the topic is compacted (each record needs a key) or has a `message.timestamp.before.max.ms`.\n\
    - In a topic that a pipeline writes or has written, **retention** also keeps each record for `retention.ms` after it \
      was written, whatever its timestamp. After a restart, the records of the newest segment count as written then.\n\
    - The **timestamps** of the records themselves count, as in Kafka: retention decompresses a batch before it \
      deletes it for its age. ListOffsets by time, and `message.timestamp.after.max.ms`, can't decompress every batch. \
      For a compressed batch, they use the largest timestamp in its header. kafkajs 2.2.4 writes a wrong one if the \
      application sets the times of some records of a batch and not of others. So the broker recognises the batches of \
      kafkajs, decompresses them, and corrects the header.\n";

/// Returns the description of an API: the first paragraph of its file, without the API's name.
fn purpose(api: ApiKey) -> String {
    let (file, _) = file_and_needs(api);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api").join(file);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
    let paragraph: Vec<&str> = lines.take_while(|line| !line.is_empty()).collect();
    let paragraph = paragraph.join(" ");
    let purpose = paragraph.strip_prefix(api.name()).and_then(|rest| rest.strip_prefix(": "));
    purpose.unwrap_or_else(|| panic!("{} does not begin with the API's name", path.display())).to_owned()
}

#[test]
fn the_page_matches_the_apis() {
    check_page("reference/protocol.md", &page());
}
