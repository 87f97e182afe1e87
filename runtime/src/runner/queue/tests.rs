//! Tests the queue with a shelf in memory, and a clock that the tests move.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_planner::queue::Order;
use parking_lot::Mutex;

use super::*;
use crate::batch::put_body;

#[derive(Clone, Default)]
struct Stored {
    values: BTreeMap<(String, Vec<u8>), Vec<u8>>,
    timers: BTreeSet<(i64, u64)>,
}

/// Clones share their content.
#[derive(Clone, Default)]
struct MemoryShelf(Arc<Mutex<Stored>>);

impl Shelf for MemoryShelf {
    fn get(&self, store: &str, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.lock().values.get(&(store.to_owned(), key.to_vec())).cloned())
    }

    fn put(&mut self, store: &str, key: &[u8], value: Option<&[u8]>) {
        let (values, key) = (&mut self.0.lock().values, (store.to_owned(), key.to_vec()));
        match value {
            Some(value) => values.insert(key, value.to_vec()),
            None => values.remove(&key),
        };
    }

    fn set_timer(&mut self, at_ms: i64, number: u64, is_set: bool) {
        let timers = &mut self.0.lock().timers;
        _ = if is_set { timers.insert((at_ms, number)) } else { timers.remove(&(at_ms, number)) };
    }

    fn due(&mut self, now_ms: i64, at_most: usize) -> Result<Vec<u64>> {
        Ok(self.0.lock().timers.range(..=(now_ms, u64::MAX)).take(at_most).map(|of| of.1).collect())
    }

    fn quiet_until(&mut self) -> i64 {
        self.0.lock().timers.first().map_or(i64::MAX, |of| of.0)
    }

    fn lack_of_room(&self) -> Result<Option<String>> {
        Ok(None)
    }

    fn send(&mut self, _: i64) -> Result<Option<(SentChanges, Vec<OutputBatch>)>> {
        Ok(None)
    }
}

/// A sink on one partition, whose record with the offset `n` has the key `n % keys`.
struct Sink {
    spec: QueueSpec,
    queue: Queue,
    /// None without `queue:`.
    shelf: Option<MemoryShelf>,
    records: i64,
    keys: i64,
    targets: Option<i64>,
    now_ms: i64,
    /// The offset, its metadata, and the parked records.
    committed: (i64, String, Stored),
    /// The effects that commits have written.
    written: Vec<(i64, Effect)>,
    running: Vec<(u32, i64)>,
}

fn partition() -> TopicPartition {
    TopicPartition { topic: "t".into(), partition: 0 }
}

impl Sink {
    fn new(spec: QueueSpec, parks: bool, records: i64, keys: i64) -> Self {
        let (queue, shelf) = (Queue::new(spec.clone(), 8), parks.then(MemoryShelf::default));
        let (committed, written, running) = Default::default();
        let mut sink =
            Self { spec, queue, shelf, records, keys, targets: None, now_ms: 0, committed, written, running };
        sink.restart();
        sink
    }

    fn restart(&mut self) {
        let (offset, metadata, stored) = self.committed.clone();
        self.running.clear();
        self.queue = Queue::new(self.spec.clone(), 8);
        self.shelf = self.shelf.as_ref().map(|_| MemoryShelf(Arc::new(Mutex::new(stored))));
        let shelf = self.shelf.clone().map(|shelf| Box::new(shelf) as _);
        self.queue.open(0, shelf, vec![(partition(), Marks::parse(&metadata, offset))]).unwrap();
        for offset in offset..self.records {
            let mut body = Vec::new();
            put_body(&mut body, Some(&(offset % self.keys).to_be_bytes()), None, [].into_iter());
            let record = Record { topic: "t".into(), offset, timestamp: 0, body: body.into() };
            self.queue.add(&record.batch(0, [].into_iter()));
        }
    }

    /// Does the part of a commit that needs no copy of the shelf.
    fn advance(&mut self, parking: Parking) {
        let finished = self.queue.advance(parking, self.now_ms).unwrap();
        self.written.extend(finished.into_iter().map(|(_, record, effect)| (record.offset, effect)));
    }

    fn commit(&mut self, parking: Parking) {
        self.advance(parking);
        let offset = self.queue.first_open(&partition()).unwrap_or(self.records);
        let mut metadata = String::new();
        if parking == Parking::Last {
            let finished = self.queue.mark_finished();
            self.written.extend(finished.into_iter().map(|(_, record, effect)| (record.offset, effect)));
            metadata = self.queue.mark(&partition(), offset);
        }
        let stored = self.shelf.as_ref().map(|shelf| shelf.0.lock().clone());
        self.committed = (offset, metadata, stored.unwrap_or_default());
    }

    /// Returns the offers as tickets and offsets.
    fn offers(&mut self) -> Vec<(u32, i64)> {
        self.queue.wake(self.now_ms).unwrap();
        self.queue.give_up(false, self.now_ms).unwrap();
        let offers = self.queue.offer(100, self.now_ms);
        let offsets =
            offers.iter().flat_map(|of| of.batch.records.iter().map(|record| of.batch.offset(record)));
        (offers.first().map_or(0, |first| first.first_ticket)..).zip(offsets).collect()
    }

    fn begin(&mut self, (ticket, offset): (u32, i64)) -> bool {
        let target = self.targets.map(|targets| (offset % targets).to_string());
        self.queue.begin(ticket, target.as_deref(), self.now_ms).unwrap()
    }

    fn end(&mut self, ticket: u32, status: u16) {
        let failure = Failure { reason: status.to_string(), after: None, is_refused: status == 503 };
        match status {
            200 => self.queue.finish(ticket, Effect::Done(vec![1]), self.now_ms).unwrap(),
            _ => self.queue.fail(ticket, failure, self.now_ms).unwrap(),
        }
    }

    /// Works on one record at a time, for some seconds. Returns the offsets of all attempts.
    fn work(&mut self, seconds: i64, status_of: impl Fn(i64) -> u16) -> Vec<i64> {
        let mut attempts = Vec::new();
        for _ in 0..seconds * 10 {
            for offer in self.offers() {
                if self.begin(offer) {
                    attempts.push(offer.1);
                    self.end(offer.0, status_of(offer.1));
                }
            }
            self.now_ms += 100;
            self.advance(if self.queue.is_full() { Parking::Early } else { Parking::Usual });
        }
        self.commit(Parking::Usual);
        attempts
    }

    fn rejected(&self) -> Vec<i64> {
        self.written.iter().filter(|of| matches!(of.1, Effect::Rejected(_))).map(|of| of.0).collect()
    }
}

fn three_attempts() -> QueueSpec {
    QueueSpec { attempts: Some(3), retry: vec![Duration::from_secs(2)], ..QueueSpec::default() }
}

#[test]
fn a_failing_record_holds_up_only_its_key_until_it_is_given_up() {
    let mut sink = Sink::new(three_attempts(), true, 100, 10);
    let status_of = |offset| if offset == 13 { 500 } else { 200 };
    let early = BTreeSet::from_iter(sink.work(3, status_of));
    assert_eq!(early, (0..100).filter(|offset| offset % 10 != 3 || *offset <= 13).collect());
    assert_eq!((sink.committed.0, sink.queue.parked_records()), (100, 9));
    assert_eq!(sink.work(10, status_of), [13, 23, 33, 43, 53, 63, 73, 83, 93]);
    assert_eq!((sink.rejected(), sink.written.len()), (vec![13], 100));
}

#[test]
fn records_that_succeed_in_time_write_nothing() {
    let mut sink = Sink::new(three_attempts(), true, 100, 1);
    assert_eq!(sink.work(2, |_| 200), Vec::from_iter(0..100));
    assert!(sink.committed.2.values.is_empty());
}

#[test]
fn without_a_queue_one_record_at_a_time_keeps_the_order_of_the_partition() {
    let mut sink = Sink::new(QueueSpec::implied(), false, 40, 3);
    let mut attempts = sink.work(3, |offset| if offset == 4 { 500 } else { 200 });
    assert!(sink.queue.trouble(0).unwrap().contains("at offset 4"));
    attempts.extend(sink.work(10, |_| 200));
    attempts.dedup();
    assert_eq!(attempts, Vec::from_iter(0..40));
}

#[test]
fn an_hour_of_outage_uses_no_attempt_and_copies_few_records() {
    for (status, records, keys) in
        [(500, 3000, 3000), (500, 3000, 6), (500, 4, 4), (503, 3000, 2), (503, 1, 1)]
    {
        let mut sink = Sink::new(QueueSpec { attempts: Some(1), ..three_attempts() }, true, records, keys);
        sink.work(3600, |_| status);
        // An operator pauses the sink, and resumes it.
        sink.commit(Parking::Last);
        sink.restart();
        sink.work(60, |_| status);
        assert!(sink.queue.parked_records() < 2000, "{status}: {}", sink.queue.parked_records());
        // A round of `work` takes only one parked record of each key.
        sink.work(200, |_| 200);
        assert_eq!((sink.rejected(), sink.written.len() as i64), (vec![], records), "{status}");
    }
}

#[test]
fn a_run_of_bad_records_is_given_up_after_the_next_success() {
    let mut sink = Sink::new(three_attempts(), true, 301, 301);
    sink.work(120, |offset| if offset < 300 { 500 } else { 200 });
    assert_eq!((sink.rejected().len(), sink.written.len()), (300, 301));
}

#[test]
fn all_records_of_bad_keys_are_given_up_while_no_others_come() {
    for (keys, bad) in [(1, 1), (10, 4)] {
        let mut sink = Sink::new(three_attempts(), true, 10 * keys, keys);
        sink.work(120, |offset| if offset % keys % 2 == 0 && offset % keys < 2 * bad { 500 } else { 200 });
        assert_eq!((sink.rejected().len() as i64, sink.written.len() as i64), (10 * bad, 10 * keys));
    }
}

#[test]
fn many_bad_records_do_not_starve_new_ones() {
    let spec = QueueSpec { retry: vec![Duration::from_millis(1)], ..QueueSpec::default() };
    let mut sink = Sink::new(spec, true, 400, 400);
    // A slow handler begins only the first of each offer.
    for _ in 0..2000 {
        let first = sink.offers().into_iter().find(|offer| sink.begin(*offer));
        let (ticket, offset) = first.expect("a retry is always due");
        sink.end(ticket, if offset % 2 == 0 { 200 } else { 500 });
        sink.now_ms += 100;
        sink.commit(Parking::Usual);
    }
    assert_eq!(sink.written.len(), 200);
}

#[test]
fn a_full_queue_is_not_read() {
    let spec = QueueSpec { bytes_max: 10_000, ..QueueSpec::default() };
    let mut sink = Sink::new(spec, true, 5000, 2);
    sink.work(60, |offset| if offset == 0 { 500 } else { 200 });
    assert!(sink.queue.parked_records() < 200 && sink.queue.trouble(0).unwrap().contains("bytes_max"));
    sink.work(400, |_| 200);
    assert_eq!(sink.written.len(), 5000);
}

/// Attempts end in any order, and fail at random. The sink is killed, or stops in order and may get another `order`.
#[test]
fn random_lives_keep_the_order_and_lose_nothing() {
    for seed in 0..120_u64 {
        let mut state = seed;
        let mut below = |end: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % end
        };
        let (parks, has_kills) = (seed % 2 == 0, seed % 3 == 0);
        let spec = QueueSpec { retry: vec![Duration::from_millis(700)], ..QueueSpec::default() };
        let mut sink = Sink::new(spec, parks, 120, 1 + below(12) as i64);
        sink.targets = (below(2) == 0).then_some(7);
        let mut successes = Vec::new();
        while sink.committed.0 < sink.records || !sink.committed.2.timers.is_empty() {
            assert!(sink.now_ms < 10_000_000, "seed {seed} is stuck");
            sink.now_ms += below(100) as i64;
            for offer in sink.offers() {
                if sink.begin(offer) {
                    sink.running.push(offer);
                }
            }
            let event = below(60);
            let ending = if event == 0 { sink.running.len() } else { below(3).min(sink.running.len()) };
            for _ in 0..ending {
                let (ticket, offset) = sink.running.swap_remove(below(sink.running.len()));
                let status = [200, 200, 200, 500, 503][below(5)];
                successes.extend((status == 200).then_some(offset));
                sink.end(ticket, status);
            }
            match event {
                0 => {
                    sink.commit(Parking::Last);
                    sink.spec.order =
                        if parks { [Order::Key, Order::Partition][below(2)] } else { Order::Key };
                    sink.restart();
                }
                1 if has_kills => sink.restart(),
                2..6 => sink.commit(Parking::Early),
                6..20 => sink.commit(Parking::Usual),
                _ => {}
            }
        }
        assert!(has_kills || successes.len() == 120, "seed {seed} repeats a success");
        assert!(sink.committed.2.values.len() <= 1, "seed {seed} leaves more than the totals");
        let written = sink.written.iter().filter(|of| of.1 == Effect::Done(vec![1])).count();
        assert!(
            written == 120 || (has_kills && !parks && written > 120),
            "seed {seed} writes {written} outputs"
        );
        for lanes in [Some(sink.keys), sink.targets].into_iter().flatten() {
            for lane in 0..lanes {
                let (mut own, mut seen) = (successes.clone(), BTreeSet::new());
                own.retain(|offset| offset % lanes == lane);
                assert_eq!(own.last(), own.iter().max(), "seed {seed} ends on an old record");
                own.retain(|offset| seen.insert(*offset));
                assert_eq!(own, Vec::from_iter((lane..120).step_by(lanes as usize)), "seed {seed}");
            }
        }
    }
}
