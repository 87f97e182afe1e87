//! A consumer reads from the follower in its rack, and from the leader when that follower is killed.

use std::ops::Range;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::BROKERS;
use super::broker::Broker;
use super::cluster::Cluster;
use super::committed::Reader;
use super::http_client;
use super::network::on_a_network;
use super::node::{patience, until};

const TOPIC: &str = "near";
const RECORDS: u64 = 1000;
const SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Restarts each broker in a rack of its own, whose name is the broker's id.
fn place_in_racks(cluster: &mut Cluster<'_>) {
    for id in 1..=BROKERS {
        let at = cluster.broker(id).addresses;
        let settings = format!(
            "listeners=PLAINTEXT://{}\n\
             inter.broker.listener={}\n\
             insecure.listeners=true\n\
             broker.rack={id}\n\
             replica.selector.class={SELECTOR}\n",
            at.kafka, at.inter_broker
        );
        cluster.restart_with(id, &settings, &[]);
        cluster.wait_until_healthy();
    }
}

fn produce(bootstrap: &str, numbers: Range<u64>) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
    let producer: BaseProducer = config.create().expect("valid settings");
    for number in numbers {
        let value = number.to_string();
        let sent = producer.send(BaseRecord::<(), String>::to(TOPIC).partition(0).payload(&value));
        assert!(sent.is_ok(), "the producer's queue is full");
    }
    producer.flush(patience()).expect("the leader takes records");
}

/// Checks that the next records are these.
fn read(reader: &mut Reader, numbers: Range<u64>) {
    let (mut found, expected) = (Vec::new(), numbers.map(|number| number.to_string()).collect::<Vec<_>>());
    until(|| {
        while let Some(record) = reader.poll() {
            found.push(record.value);
        }
        found.len() >= expected.len()
    });
    assert_eq!(found, expected);
}

/// Returns the number of records that the broker has sent to consumers.
fn sent_by(broker: &Broker) -> u64 {
    let metrics = http_client::metrics(broker.addresses.admin);
    let start = format!("millstream_topic_out_records_total{{topic=\"{TOPIC}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).unwrap_or(0)
}

#[test]
fn a_consumer_reads_from_the_follower_in_its_rack_while_that_runs() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        place_in_racks(&mut cluster);
        cluster.create_topic(TOPIC, 1, BROKERS);
        let leader = cluster.image().leader(TOPIC, 0);
        let follower = (1..=BROKERS).find(|id| *id != leader).expect("there are three brokers");
        let bootstrap = cluster.bootstrap();
        produce(&bootstrap, 0..RECORDS);

        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", &bootstrap).set("client.rack", follower.to_string());
        let mut reader = Reader::start(&client, TOPIC, 1);
        read(&mut reader, 0..RECORDS);
        assert!(sent_by(cluster.broker(follower)) >= RECORDS, "the follower has not served the consumer");

        cluster.broker(follower).kill();
        produce(&bootstrap, RECORDS..2 * RECORDS);
        read(&mut reader, RECORDS..2 * RECORDS);
        assert!(sent_by(cluster.broker(leader)) >= RECORDS, "the leader has not served the consumer");
        cluster.broker(follower).restart();
        cluster.wait_until_healthy();
        cluster.stop();
    });
}
