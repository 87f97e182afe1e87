//! Compares the queue with Kafka's way, which reads all partitions of a session for each fetch.

use proptest::prelude::*;
use uuid::Uuid;

use super::*;

const PARTITIONS: usize = 5;
/// The number of partitions whose records fit into a response.
const ROOM: usize = 2;

fn topic(name: &str) -> Arc<Topic> {
    let key = TopicKey { name: name.to_owned(), id: Uuid::nil() };
    Arc::new(Topic { key, name: None, view: None })
}

fn at(offset: i64) -> Position {
    Position { offset: Offset(offset), epoch: None, last_fetched_epoch: None, bytes_max: 1 }
}

/// The logs of all partitions. The partition itself is its number here.
#[derive(Default)]
struct Logs {
    ends: [i64; PARTITIONS],
    has_failed: [bool; PARTITIONS],
    /// The numbers under which the queue watches a partition.
    watches: [Vec<u32>; PARTITIONS],
}

impl Logs {
    fn read(&self, partition: usize, offset: i64, room: &mut usize) -> Outcome {
        let end = Offset(self.ends[partition]);
        let bounds = Bounds { log_start: Offset::ZERO, high_watermark: end, last_stable: end };
        if self.has_failed[partition] {
            return Outcome::Failed;
        }
        if offset >= end.0 {
            return Outcome::AtEnd(bounds);
        }
        if *room == 0 {
            return Outcome::NoRoom(bounds);
        }
        *room -= 1;
        Outcome::Records(bounds)
    }
}

/// A session as Kafka keeps it.
#[derive(Default)]
struct KafkaSession(Vec<Cached>);

#[derive(Clone)]
struct Cached {
    partition: usize,
    offset: i64,
    known: Option<Bounds>,
}

impl KafkaSession {
    fn want(&mut self, partition: usize, offset: i64) {
        match self.0.iter_mut().find(|cached| cached.partition == partition) {
            Some(cached) => cached.offset = offset,
            None => self.0.push(Cached { partition, offset, known: None }),
        }
    }

    fn fetch(&mut self, logs: &Logs) -> Vec<(usize, Outcome)> {
        let (mut room, mut response) = (ROOM, Vec::new());
        for cached in &mut self.0 {
            let outcome = logs.read(cached.partition, cached.offset, &mut room);
            let is_changed = outcome.bounds() != cached.known;
            if is_changed || matches!(outcome, Outcome::Records(_) | Outcome::Failed) {
                response.push((cached.partition, outcome));
            }
            cached.known = outcome.bounds();
        }
        for (partition, outcome) in &response {
            if matches!(outcome, Outcome::Records(_)) {
                let sent = self.0.iter().position(|cached| cached.partition == *partition).unwrap();
                let sent = self.0.remove(sent);
                self.0.push(sent);
            }
        }
        response
    }
}

/// Reads the queued partitions. Before the response, there may be reads that find too little.
fn fetch(queue: &mut PartitionQueue<usize>, logs: &mut Logs, waits: usize) -> Vec<(usize, Outcome)> {
    for waited in 0..=waits {
        queue.watch(|&partition, number| logs.watches[partition].push(number));
        let mut room = ROOM;
        let read = |(number, wanted): (u32, &Wanted<usize>)| {
            let partition = *wanted.partition.as_ref().unwrap();
            (number, partition, logs.read(partition, wanted.position.offset.0, &mut room))
        };
        let reads: Vec<_> = queue.queued().map(read).collect();
        if waited < waits {
            reads.iter().for_each(|&(number, _, outcome)| queue.keep_waiting(number, outcome));
            continue;
        }
        let news = reads.into_iter().filter(|&(number, _, outcome)| queue.answer(number, outcome));
        return news.map(|(_, partition, outcome)| (partition, outcome)).collect();
    }
    unreachable!("the last read is answered")
}

#[derive(Debug, Clone)]
enum Step {
    Want(usize, i64),
    Forget(usize),
    Append(usize),
    /// The partition fails, or works again.
    Fail(usize),
    Fetch {
        waits: usize,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    let partition = || 0..PARTITIONS;
    prop_oneof![
        4 => (partition(), 0..6_i64).prop_map(|(partition, offset)| Step::Want(partition, offset)),
        1 => partition().prop_map(Step::Forget),
        3 => partition().prop_map(Step::Append),
        1 => partition().prop_map(Step::Fail),
        5 => (0..3_usize).prop_map(|waits| Step::Fetch { waits }),
    ]
}

proptest! {
    #[test]
    fn responses_are_those_of_a_session_that_reads_everything(
        steps in proptest::collection::vec(any_step(), 0..80),
    ) {
        let topics = [topic("even"), topic("odd")];
        let (mut logs, mut kafka) = (Logs::default(), KafkaSession::default());
        let mut queue = PartitionQueue::default();
        for step in steps {
            match step {
                Step::Want(partition, offset) => {
                    kafka.want(partition, offset);
                    let (topic, index) = (&topics[partition % 2], partition as i32);
                    if !queue.move_to(&topic.key, index, at(offset)) {
                        queue.insert(topic, index, at(offset), Ok(partition));
                    }
                }
                Step::Forget(partition) => {
                    kafka.0.retain(|cached| cached.partition != partition);
                    if let Some((number, _)) = queue.forget(&topics[partition % 2].key, partition as i32) {
                        logs.watches[partition].retain(|watch| *watch != number);
                    }
                }
                Step::Append(partition) | Step::Fail(partition) => {
                    match step {
                        Step::Append(_) => logs.ends[partition] += 1,
                        _ => logs.has_failed[partition] ^= true,
                    }
                    logs.watches[partition].drain(..).for_each(|number| queue.changed(number));
                }
                Step::Fetch { waits } => {
                    assert_eq!(fetch(&mut queue, &mut logs, waits), kafka.fetch(&logs));
                }
            }
            assert_eq!(queue.len(), kafka.0.len());
        }
    }
}

#[test]
fn idle_partitions_are_not_read() {
    const MANY: i32 = 10_000;
    let (topic, mut queue, mut watched) = (topic("idle"), PartitionQueue::default(), 0);
    for index in 0..MANY {
        queue.insert(&topic, index, at(7), Ok(()));
    }
    let bounds = Bounds { log_start: Offset::ZERO, high_watermark: Offset(7), last_stable: Offset(7) };
    queue.watch(|(), _| watched += 1);
    let numbers: Vec<u32> = queue.queued().map(|(number, _)| number).collect();
    assert_eq!((watched, numbers.len()), (MANY, MANY as usize));
    assert!(numbers.iter().all(|number| queue.answer(*number, Outcome::AtEnd(bounds))));
    assert_eq!(queue.queued().count(), 0);
    queue.changed(4711);
    let queued: Vec<i32> = queue.queued().map(|(_, wanted)| wanted.index).collect();
    assert_eq!(queued, [4711]);
    queue.watch(|(), _| watched += 1);
    assert_eq!(watched, MANY + 1);
    assert!(!queue.answer(4711, Outcome::AtEnd(bounds)), "nothing has changed for the client");
    // Some are read all the same, in turn.
    queue.enqueue_next(10);
    assert_eq!(queue.queued().count(), 10);
    queue.enqueue_next(10);
    assert_eq!(queue.queued().count(), 20);
    queue.enqueue_all();
    assert_eq!(queue.queued().count(), MANY as usize);
}

/// A topic that the client may not read any more, or that exists only now.
#[test]
fn partitions_with_errors_are_searched_again() {
    let (denied, topic) = (ErrorCode::TOPIC_AUTHORIZATION_FAILED, topic("secret"));
    let mut queue = PartitionQueue::default();
    for index in 0..2 {
        queue.insert(&topic, index, at(0), Ok("replica"));
        let at_start =
            Bounds { log_start: Offset::ZERO, high_watermark: Offset::ZERO, last_stable: Offset::ZERO };
        assert!(queue.answer(index as u32, Outcome::AtEnd(at_start)));
    }
    queue.check_topics(|_| Ok(()));
    assert_eq!(queue.queued().count(), 0);
    queue.check_topics(|_| Err(denied));
    assert!(queue.queued().all(|(_, wanted)| wanted.partition == Err(denied)));
    assert!(queue.failed().is_empty(), "the client must learn about the error first");
    assert!(queue.answer(0, Outcome::Failed) && queue.answer(1, Outcome::Failed));
    assert_eq!(queue.failed(), [0, 1]);
    queue.replace(1, &topic, Ok("replica"));
    let replicas: Vec<_> = queue.queued().map(|(_, wanted)| wanted.partition).collect();
    assert_eq!(replicas, [Err(denied), Ok("replica")]);
}
