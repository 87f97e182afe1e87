//! Idempotent producers that send at a constant rate, even if nothing is acknowledged.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer};

use super::super::history::{Acknowledged, Place};
use super::super::journal::{Journal, Phase};
use super::super::node::patience;
use super::payload::{payload, record_of};
use super::{Connection, PARTITIONS, TOPIC, client};

const PRODUCERS: u32 = 3;
/// Interval in which each producer sends one record to each partition.
const BEAT: Duration = Duration::from_millis(40);

/// Adds delivery reports to the journal.
struct Reports(Arc<Journal>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, delivered: &DeliveryResult<'_>, (): ()) {
        let message = delivered.as_ref().unwrap_or_else(|(_, message)| message);
        let record = record_of(message.payload().expect("it was sent with one"));
        match delivered {
            Ok(message) => {
                let partition = message.partition();
                // A negative offset means that the broker recognised a duplicate, but does not know its offset any
                // more.
                let place = (message.offset() >= 0).then(|| Place { partition, offset: message.offset() });
                self.0.acknowledge(partition, Acknowledged { record, place });
            }
            Err((error, _)) => {
                self.0.change(|state| state.history.errors.push(format!("{record}: {error}")));
            }
        }
    }
}

fn start(connection: &Connection, journal: &Arc<Journal>) -> ThreadedProducer<Reports> {
    let mut config = client(connection);
    config.set("acks", "all").set("enable.idempotence", "true");
    config.create_with_context(Reports(Arc::clone(journal))).expect("valid settings")
}

/// Returns the producers by their ids.
fn start_all(connection: &Connection, journal: &Arc<Journal>) -> Vec<(u32, ThreadedProducer<Reports>)> {
    (1..=PRODUCERS).map(|id| (id, start(connection, journal))).collect()
}

/// Waits for the delivery reports of all records that were sent.
fn flush(producers: &[(u32, ThreadedProducer<Reports>)], journal: &Journal) {
    for (producer, client) in producers {
        if journal.state().phase != Phase::Abandoned {
            client.flush(patience()).unwrap_or_else(|error| panic!("producer {producer}: {error}"));
        }
    }
}

/// Sends records until the journal's phase changes, and then waits for all delivery reports.
pub(super) fn run(journal: &Arc<Journal>) {
    let mut connection = journal.connection();
    let mut producers = start_all(&connection, journal);
    let mut number = 0;
    while !journal.wait_until(BEAT, |state| state.phase != Phase::Loading) {
        let wanted = journal.connection();
        if wanted != connection {
            flush(&producers, journal);
            connection = wanted;
            producers = start_all(&connection, journal);
        }
        for partition in 0..PARTITIONS {
            for (producer, client) in &mut producers {
                journal.change(|state| *state.sent.entry(*producer).or_default() = number + 1);
                let (key, value) = (producer.to_string(), payload(*producer, number));
                let record = BaseRecord::to(TOPIC).partition(partition).key(&key).payload(&value);
                if let Err((error, _)) = client.send(record) {
                    // This producer can't continue, for example because the broker has lost records that it had
                    // acknowledged. The test has failed, but it continues with a new producer to show the extent of the
                    // loss.
                    journal
                        .change(|state| state.history.errors.push(format!("producer {producer}: {error}")));
                    *client = start(&connection, journal);
                }
            }
            number += 1;
        }
    }
    flush(&producers, journal);
}
