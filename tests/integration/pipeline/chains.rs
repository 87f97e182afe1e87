//! Stages that share their commits, with records that arrive one by one.

use super::*;

const CHAIN: &str = "\
pipeline: p
topics: {a: {partitions: 2}, b: {partitions: 2}, c: {partitions: 2}, d: {partitions: 2}}
stages:
  first: {from: a, to: b}
  second: {from: b, to: c, plugin: builtin:filter, config: {field: n, gte: 5}}
  third: {from: c, to: d, parallelism: 2}
";

fn value(number: u32) -> String {
    json!({"n": number, "odd": number % 2}).to_string()
}

/// Every tenth record bypasses the first stage.
fn send_slowly(node: &Node, numbers: std::ops::Range<u32>) {
    let producer = producer(&node.bootstrap());
    for number in numbers {
        produce(&producer, if number % 10 == 0 { "b" } else { "a" }, &value(number));
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

fn assert_outputs(node: &Node, numbers: impl Iterator<Item = u32>) {
    let mut expected: Vec<_> = numbers.map(value).collect();
    assert!(until_at_least(|| stored(node, "d"), expected.len()), "{:#}", status(node));
    assert!(until(|| ["first", "second", "third"]
        .iter()
        .all(|name| stage_of(&status(node), name)["lag"] == 0)));
    let mut outputs = read(node, "d");
    outputs.sort();
    expected.sort();
    assert_eq!(outputs, expected);
}

#[test]
fn a_chain_writes_each_record_once_through_pauses_deploys_and_a_kill() {
    let node = Node::start();
    succeed(&apply(&node, &pipeline_file(CHAIN).1));
    std::thread::scope(|scope| {
        scope.spawn(|| send_slowly(&node, 0..500));
        assert!(until_at_least(|| stored(&node, "d"), 50));
        for command in ["pause", "resume"] {
            succeed(&admin(&node, &["pipeline", command, "p/second", "--json"]));
        }
        succeed(&apply(&node, &pipeline_file(&CHAIN.replace("gte: 5", "gt: 4")).1));
    });
    let node = node.kill().start();
    send_slowly(&node, 500..700);
    assert_outputs(&node, 5..700);
}

#[test]
fn a_chain_does_not_bypass_an_ingest() {
    let node = Node::start();
    let file = format!(
        "{CHAIN}ingests: {{odd: {{topic: c, plugin: builtin:filter, config: {{field: odd, gte: 1}}}}}}\n"
    );
    succeed(&apply(&node, &pipeline_file(&file).1));
    send_slowly(&node, 0..300);
    assert_outputs(&node, (5..300).step_by(2));
}
