//! The transactions of a load. Each is committed before the first record that is sent a given time after it began.

use std::thread;
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer;

use super::{LoadProducer, NAP};
use crate::cli::bench::percentiles::Latencies;
use crate::kafka::connection::REQUEST_TIMEOUT;
use crate::kafka::delivery::fatal_reason;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;

const NANOS_PER_MS: u64 = 1_000_000;

pub(super) struct Transactions<'a> {
    producer: &'a LoadProducer,
    watch: Stopwatch,
    /// How long a transaction takes records before it is committed.
    open_nanos: u64,
    /// None while no transaction is open.
    begun_nanos: Option<u64>,
    commits: Latencies,
}

impl<'a> Transactions<'a> {
    /// Prepares the producer. That takes a while if the cluster has had no transactions yet.
    pub(super) fn new(producer: &'a LoadProducer, watch: Stopwatch, open_ms: u64) -> Result<Self, Failure> {
        producer
            .init_transactions(REQUEST_TIMEOUT)
            .map_err(|error| Failure::kafka("prepare transactions", &error))?;
        let commits = Latencies::default();
        Ok(Self { producer, watch, open_nanos: open_ms * NANOS_PER_MS, begun_nanos: None, commits })
    }

    /// Opens a transaction for the next record, unless one is open that still takes records.
    pub(super) fn open(&mut self) -> Result<(), Failure> {
        if self.begun_nanos.is_some_and(|begun_nanos| self.watch.nanos() < begun_nanos + self.open_nanos) {
            return Ok(());
        }
        self.commit()?;
        self.producer.begin_transaction().map_err(|error| self.failure("begin a transaction", &error))?;
        self.begun_nanos = Some(self.watch.nanos());
        Ok(())
    }

    /// Commits the last transaction.
    pub(super) fn finish(mut self) -> Result<Latencies, Failure> {
        self.commit()?;
        Ok(self.commits)
    }

    fn commit(&mut self) -> Result<(), Failure> {
        if self.begun_nanos.take().is_none() {
            return Ok(());
        }
        let started_nanos = self.watch.nanos();
        self.deliver_all();
        self.producer
            .commit_transaction(REQUEST_TIMEOUT)
            .map_err(|error| self.failure("commit a transaction", &error))?;
        self.commits.last_nanos = self.watch.nanos();
        self.commits.record_nanos(self.commits.last_nanos - started_nanos);
        Ok(())
    }

    /// Waits until each record is delivered or given up. `commit_transaction` would do that, too, but it waits in steps
    /// of 100 ms.
    fn deliver_all(&self) {
        loop {
            let waiting = self.producer.in_flight_count();
            if waiting == 0 {
                return;
            }
            self.producer.poll(Duration::ZERO);
            if self.producer.in_flight_count() == waiting {
                thread::sleep(NAP);
            }
        }
    }

    /// Returns the failure of `action`. If a record was not delivered, that is the reason.
    fn failure(&self, action: &str, error: &KafkaError) -> Failure {
        let undelivered = || self.producer.context().0.counts.lock().first_error.clone();
        match fatal_reason(self.producer).or_else(undelivered) {
            Some(reason) => Failure::client(action, reason),
            None => Failure::kafka(action, error),
        }
    }
}
