//! The partitions of an internal topic that this broker coordinates. Each has a slot with the actor that owns its
//! state.

use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::actor::{Actor, Answers, INBOX_MAX, Message};
use super::held_replies::{Caller, HeldReplies};
use super::{Core, TopicLog};
use crate::clock::SharedClock;
use crate::ids::{LeaderEpoch, PartitionIndex, TopicId, TopicName};
use crate::write_order::Confirm;

/// The loaded partitions. Clones share them.
pub(crate) struct Slots<C: Core>(Arc<Shared<C>>);

struct Shared<C: Core> {
    /// Creates the core of a partition that is being loaded.
    new_core: Box<dyn Fn() -> C + Send + Sync>,
    log: Arc<dyn TopicLog>,
    clock: SharedClock,
    tasks: TaskTracker,
    settings: watch::Sender<C::Settings>,
    /// The lock is never held across an await.
    state: Mutex<State<C>>,
}

/// One slot for each partition of the topic. A slot is empty if another broker leads the partition.
struct State<C: Core> {
    slots: Vec<Option<Slot<C>>>,
    /// The topic that the slots belong to.
    topic: Option<TopicId>,
    stopped: bool,
}

struct Slot<C: Core> {
    leader_epoch: LeaderEpoch,
    inbox: Inbox<C>,
    stop: CancellationToken,
}

/// Sends messages to the actor of a partition.
pub(crate) struct Inbox<C: Core>(mpsc::Sender<Message<C>>);

impl<C: Core> Clone for Slots<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Core> Clone for Inbox<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<C: Core> Slots<C> {
    /// Creates empty slots. `partition_count` is the number of partitions that the topic will have.
    pub(crate) fn new(
        partition_count: i32,
        log: Arc<dyn TopicLog>,
        clock: SharedClock,
        new_core: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        let state = Mutex::new(State { slots: no_slots(partition_count), topic: None, stopped: false });
        let (tasks, settings) = (TaskTracker::new(), watch::Sender::default());
        Self(Arc::new(Shared { new_core: Box::new(new_core), log, clock, tasks, settings, state }))
    }

    /// Sets the topic, if it exists, and its number of partitions. Unloads all partitions of another topic: its
    /// records are deleted.
    pub(crate) fn follow_topic(&self, topic: Option<(TopicId, i32)>) {
        let mut state = self.state();
        let id = topic.map(|(id, _)| id);
        if state.topic == id {
            return;
        }
        for slot in state.slots.iter_mut().filter_map(Option::take) {
            slot.stop.cancel();
        }
        if let Some((_, partition_count)) = topic {
            state.slots = no_slots(partition_count);
        }
        state.topic = id;
    }

    pub(crate) fn partition_count(&self) -> i32 {
        self.state().partition_count()
    }

    /// Loads a partition that this broker leads. Its requests are served as soon as it is loaded.
    pub(crate) fn load(&self, partition: PartitionIndex, leader_epoch: LeaderEpoch) {
        self.load_with(partition, leader_epoch, |_| None);
    }

    /// Like [`load`](Self::load), and runs a worker for the partition. The worker must end when the partition is
    /// unloaded: its requests are refused from then on.
    pub(crate) fn load_with(
        &self,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        worker: impl FnOnce(Inbox<C>) -> Option<BoxFuture<'static, ()>>,
    ) {
        let mut state = self.state();
        if state.stopped {
            return;
        }
        // The topic may have been replaced by one with fewer partitions.
        let Some(slot) = state.get_mut(partition) else { return };
        if slot.as_ref().is_some_and(|slot| slot.leader_epoch >= leader_epoch) {
            return;
        }
        if let Some(old) = slot.take() {
            old.stop.cancel();
        }
        let (inbox, receiver) = mpsc::channel(INBOX_MAX);
        let stop = CancellationToken::new();
        let mut settings = self.0.settings.subscribe();
        settings.mark_changed();
        let actor = Actor {
            partition,
            leader_epoch,
            core: (self.0.new_core)(),
            log: Arc::clone(&self.0.log),
            clock: Arc::clone(&self.0.clock),
            inbox: receiver,
            settings,
            stop: stop.clone(),
            answers: Answers::default(),
            held: HeldReplies::default(),
        };
        let inbox = Inbox(inbox);
        if let Some(worker) = worker(inbox.clone()) {
            self.0.tasks.spawn(worker);
        }
        *slot = Some(Slot { leader_epoch, inbox, stop });
        self.0.tasks.spawn(actor.run());
    }

    /// Unloads a partition that this broker no longer leads.
    pub(crate) fn unload(&self, partition: PartitionIndex) {
        if let Some(slot) = self.state().get_mut(partition).and_then(Option::take) {
            slot.stop.cancel();
        }
    }

    /// Sends new settings to the cores of all partitions, including those that are loaded later.
    pub(crate) fn change_settings(&self, change: impl FnOnce(&mut C::Settings)) {
        self.0.settings.send_modify(change);
    }

    /// Tells all loaded partitions that topics were deleted.
    pub(crate) async fn topics_deleted(&self, topics: Vec<(TopicName, TopicId)>) {
        let topics: Arc<[_]> = topics.into();
        for inbox in self.inboxes() {
            // If the partition is unloaded first, its next leader removes the records.
            let _unloaded = inbox.0.send(Message::TopicsDeleted(Arc::clone(&topics))).await;
        }
    }

    /// Answers all waiting requests, and stops all actors and workers.
    pub(crate) async fn shutdown(&self) {
        let stopped = {
            let mut state = self.state();
            state.stopped = true;
            state.slots.iter_mut().filter_map(Option::take).collect::<Vec<_>>()
        };
        for slot in stopped {
            slot.stop.cancel();
        }
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Returns the inbox of the partition that `choose` selects, given the number of partitions. `None` if another
    /// broker leads it.
    pub(crate) fn inbox(&self, choose: impl FnOnce(i32) -> PartitionIndex) -> Option<Inbox<C>> {
        let mut state = self.state();
        let partition = choose(state.partition_count());
        state.get_mut(partition)?.as_ref().map(|slot| slot.inbox.clone())
    }

    /// Returns the leader epoch in which a partition is loaded.
    pub(crate) fn leader_epoch(&self, partition: PartitionIndex) -> Option<LeaderEpoch> {
        self.state().get_mut(partition)?.as_ref().map(|slot| slot.leader_epoch)
    }

    /// Returns the inboxes of all partitions that this broker leads.
    pub(crate) fn inboxes(&self) -> Vec<Inbox<C>> {
        self.state().slots.iter().flatten().map(|slot| slot.inbox.clone()).collect()
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        self.0.state.lock().expect("no code panics while it holds this lock")
    }
}

impl<C: Core> State<C> {
    fn partition_count(&self) -> i32 {
        self.slots.len() as i32
    }

    fn get_mut(&mut self, partition: PartitionIndex) -> Option<&mut Option<Slot<C>>> {
        self.slots.get_mut(usize::try_from(partition.0).ok()?)
    }
}

impl<C: Core> Inbox<C> {
    /// Sends a request and waits for the reply. `None` if the actor stops first, because this broker no longer leads
    /// the partition.
    pub(crate) async fn ask(self, request: C::Request) -> Option<C::Reply> {
        self.ask_until(Confirm::Committed, request).await
    }

    /// Like [`ask`](Self::ask), for a caller that may not need the state behind the reply to be on disk.
    pub(crate) async fn ask_until(self, confirm: Confirm, request: C::Request) -> Option<C::Reply> {
        let (answer, reply) = oneshot::channel();
        self.call(Message::Request(request, Caller { answer, confirm }), reply).await
    }

    /// Reads the core's state between two events. The state may not be on disk yet. `None` if the actor stops first.
    pub(crate) async fn read<T: Send + 'static>(
        self,
        read: impl FnOnce(&C) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, result) = oneshot::channel();
        let read = Box::new(move |core: &C| {
            let _gone = answer.send(read(core));
        });
        self.call(Message::Read(read), result).await
    }

    async fn call<T>(self, message: Message<C>, mut reply: oneshot::Receiver<T>) -> Option<T> {
        self.0.send(message).await.ok()?;
        // A message can enter the inbox after a stopping actor has emptied it. It stays there as long as any sender lives.
        if self.0.is_closed() {
            return reply.try_recv().ok();
        }
        drop(self);
        reply.await.ok()
    }
}

fn no_slots<C: Core>(partition_count: i32) -> Vec<Option<Slot<C>>> {
    assert!(partition_count > 0, "a topic has at least one partition");
    (0..partition_count).map(|_| None).collect()
}
