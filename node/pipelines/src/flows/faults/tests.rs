//! The time for which each kind of fault holds event time back.

use super::*;
use crate::backend::TopicHealth;

const BROKER: BrokerId = BrokerId(2);

/// A node whose stage reads the topic `in`.
#[derive(Default)]
struct Node {
    faults: Faults,
    health: Health,
    now: Duration,
}

impl Node {
    fn holding(&mut self) -> Option<String> {
        self.faults.holding(|topic| topic == "in", self.now)
    }

    /// Lets seconds pass, and returns in how many of them event time was held back.
    fn held_of(&mut self, seconds: u32) -> u32 {
        let mut held = 0;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.faults.observe(self.health.clone(), self.now);
            held += u32::from(self.holding().is_some());
        }
        held
    }

    fn set_topic(&mut self, name: &str, leader_epochs: i64, is_writable: bool) {
        self.health.topics.insert(name.to_owned(), TopicHealth { leader_epochs, is_writable });
    }
}

#[test]
fn a_broker_that_hangs_holds_time_until_producers_have_given_it_up() {
    let mut node = Node::default();
    node.health.fenced.insert(BROKER, None);
    assert_eq!(node.held_of(600), 120);
    node.health.fenced.clear();
    assert_eq!(node.held_of(10), 0);
    node.health.fenced.insert(BROKER, None);
    assert_eq!(node.held_of(51), 51);
    let reason = "a fault: broker 2 stopped answering, and producers get 70 s more to deliver";
    assert_eq!(node.holding().unwrap(), reason);
    node.health.fenced.clear();
    assert_eq!(node.held_of(600), 30);
}

#[test]
fn no_producer_waits_for_a_broker_that_refuses_connections() {
    let mut node = Node::default();
    node.health.fenced.insert(BROKER, Some("two:9093".to_owned()));
    assert_eq!(node.held_of(1), 1);
    assert_eq!(node.faults.silent_brokers(), [(BROKER, "two:9093".to_owned())]);
    node.faults.note_refusal(BROKER);
    assert_eq!(node.held_of(600), 2);
    assert!(node.faults.silent_brokers().is_empty());
}

#[test]
fn the_fault_of_a_topic_holds_only_the_stages_behind_it() {
    let mut node = Node::default();
    node.set_topic("in", 7, true);
    node.set_topic("other", 0, false);
    assert_eq!(node.held_of(10), 0);
    node.set_topic("in", 8, true);
    assert_eq!(node.held_of(600), 5);
    node.set_topic("in", 8, false);
    assert_eq!(node.held_of(600), 600);
    node.set_topic("in", 8, true);
    assert_eq!(node.held_of(600), 30);
}

#[test]
fn a_node_notices_its_own_faults() {
    let mut node = Node::default();
    node.faults.note_restart(Duration::from_secs(1));
    assert_eq!(node.held_of(600), 15);
    node.now += Duration::from_secs(50);
    assert!(node.holding().is_some(), "a stage can ask before the next observation");
    assert_eq!(node.held_of(600), 30);
    node.health.is_cut_off = true;
    assert_eq!(node.held_of(600), 600);
}
