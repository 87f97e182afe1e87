//! Commands on topics in which some offsets have no record for consumers: markers and aborted records.

use super::*;

fn cli(node: &Node, args: &[&str]) -> Ended {
    let ended = millstream(&[args, &["--bootstrap", &node.bootstrap()]].concat());
    assert!(ended.status.success(), "{}", ended.stderr);
    ended
}

/// Starts a node whose topic `in` has three committed records in partition 0, and aborted ones in both partitions.
fn node_with_transactions() -> Node {
    let node = Node::start();
    cli(&node, &["topic", "create", "in", "--partitions", "2"]);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("transactional.id", "writer");
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    producer.init_transactions(patience()).expect("the coordinator answers");
    for (partitions, commits) in [(&[0, 0][..], true), (&[0, 1], false), (&[0], true), (&[0, 0], false)] {
        producer.begin_transaction().expect("the producer is initialized");
        for &partition in partitions {
            let record = BaseRecord::<(), str>::to("in").partition(partition).payload("{}");
            producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        }
        producer.flush(patience()).expect("everything is acknowledged");
        let ended = if commits {
            producer.commit_transaction(patience())
        } else {
            producer.abort_transaction(patience())
        };
        ended.expect("the transaction ends");
    }
    // The markers are written after the answer.
    assert!(until(|| describe(&node, "topic", "in")["partitions"][0]["log_end_offset"] == 10));
    node
}

fn describe(node: &Node, kind: &str, name: &str) -> Value {
    succeed(&cli(node, &[kind, "describe", name, "--json"]))
}

#[test]
fn a_topic_is_described_with_its_committed_records() {
    let node = node_with_transactions();
    assert_eq!(describe(&node, "topic", "in")["records"], 3);
    let shown = cli(&node, &["topic", "describe", "in"]).stdout;
    assert!(shown.starts_with("topic in: 2 partition(s), 3 record(s)\n"), "{shown}");
}

#[test]
fn a_group_that_has_read_everything_has_no_lag() {
    let node = node_with_transactions();
    let consume = |max: &str| {
        let args =
            ["consume", "-t", "in", "--group", "g", "--from", "beginning", "--max", max, "--format", "%o\\n"];
        cli(&node, &args).stdout
    };
    // The command looks behind its last record, and must not skip the next one.
    assert_eq!(consume("2"), "0\n1\n");
    assert_eq!(consume("1"), "5\n");
    let group = describe(&node, "group", "g");
    let committed = |partition: usize| &group["partitions"][partition]["committed_offset"];
    assert_eq!((&group["lag"], committed(0), committed(1)), (&json!(0), &json!(10), &json!(2)), "{group:#}");
}
