//! The stages through which records flow to a stage, and the interface through which it learns how far they are. The root
//! crate implements it with a Kafka client.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::note::TimeNote;
use crate::growth::{CopiedRows, Cuts};
use crate::partitioner::Partitioner;

/// A stage, and all stages upstream of it, in whichever pipeline they are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flow {
    /// Each comes after those that write its inputs. The stage itself is the last.
    pub stages: Vec<FlowStage>,
}

impl Flow {
    /// True if the event time of the last stage waits for producers whose clocks are unknown.
    pub(crate) fn awaits_producers(&self) -> bool {
        self.stages.last().is_some_and(|stage| stage.awaits_producers)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowStage {
    pub pipeline: String,
    pub name: String,
    pub group: String,
    pub inputs: Vec<FlowInput>,
    pub timing: Timing,
    /// How far its outputs lie behind its event time, by the descriptions of its plugins.
    pub delay_ms: i64,
    /// How long its plugins let records wait.
    pub wait_ms: i64,
    pub is_paused: bool,
    /// True if each batch that it writes is part of a transaction.
    pub is_transactional: bool,
    /// True if it provides for producers whose clocks are unknown. Stages with the legacy rules only stop at their late records.
    pub awaits_producers: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowInput {
    pub topic: Arc<str>,
    /// The indexes of the stages that write it. Without any, its partitions are origins.
    pub writers: Vec<usize>,
    /// True if a source or a sink writes it.
    pub has_source: bool,
}

/// The source of the timestamps of a stage's records, according to the pipeline's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    Keeps,
    Sets,
    /// Its records have to show that.
    Unknown,
}

/// How far a stage is in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    pub committed: Option<i64>,
    pub note: Option<TimeNote>,
    /// The partition's first offset, or a lower one if the stage has read all of it.
    pub start: i64,
    /// The partition's end, including open transactions and records of producers that wait for replicas. It was read
    /// after the offsets of all stages.
    pub end: i64,
}

impl Reading {
    /// True if the stage has committed all records before this offset that the partition still has.
    pub fn has_passed(&self, offset: i64) -> bool {
        self.committed.unwrap_or(0).max(self.start) >= offset.min(self.end)
    }
}

/// By stage, input and partition, in the order of a [`Flow`].
pub type Readings = Vec<Vec<Vec<Reading>>>;

/// See the module's documentation. An error is a reason to try again.
pub trait Flows: Send + Sync + 'static {
    /// Looks for stages upstream that other processes run, if that is due.
    fn find_upstream(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Returns the flow to a stage; none if no applied pipeline has it.
    fn flow(&self, pipeline: &str, stage: &str) -> Option<Flow>;

    fn read<'a>(&'a self, flow: &'a Flow) -> BoxFuture<'a, Result<Readings, String>>;

    /// True if a transactional producer is no stage. False, too, if the cluster does not tell.
    fn is_foreign_producer(&self, _producer_id: i64) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    /// Describes a fault of the cluster that may still delay the records of producers. Event time stands still meanwhile.
    fn fault(&self, _flow: &Flow) -> Option<String> {
        None
    }

    /// Returns a lower bound for the event time of a stage. A build sets it to the running version's event time.
    fn given_time(&self, _stage: &str) -> Option<i64> {
        None
    }

    /// Returns the cuts of a topic or a view that has got more partitions.
    fn cuts(&self, _topic: &str) -> Option<Cuts> {
        None
    }

    /// Returns the same, but for a build's copy of a topic, which has none, those of the topic itself.
    fn usual_cuts(&self, topic: &str) -> Option<Cuts> {
        self.cuts(topic)
    }

    /// True if added partitions have moved keys of a topic.
    fn has_moved_keys(&self, topic: &str) -> bool {
        self.usual_cuts(topic).is_some()
    }

    /// Returns the records of a stage's input whose order it must keep, for the parts of any pipeline.
    fn ordered_rows(&self, _pipeline: &str, _stage: &str) -> Option<CopiedRows> {
        None
    }

    /// Returns a partitioner that has placed all keys in these outputs of a group, whose input had as many partitions.
    fn partitioner_of<'a>(
        &'a self,
        _group: &'a str,
        _input: &'a str,
        _outputs: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Option<Partitioner>, String>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the partitioner of the shuffle that has placed the keys in a changelog, if its stage continues without that.
    fn former_partitioner(&self, _changelog: &str) -> Option<Partitioner> {
        None
    }

    /// Returns why the plan of a stage does not fit its input or its state.
    fn reason_to_stop(&self, _pipeline: &str, _stage: &str) -> Option<String> {
        None
    }

    /// Returns the notes that a group has committed for these topics and partitions, in their order.
    fn notes<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [(Arc<str>, i32)],
    ) -> BoxFuture<'a, Result<Vec<Option<TimeNote>>, String>>;

    /// Returns the offset that a group has committed in each partition of a topic, or 0.
    fn committed<'a>(&'a self, _group: &'a str, _topic: &'a str) -> BoxFuture<'a, Result<Vec<i64>, String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns the topic that has the records of an input. A build has its own for those that it writes.
    fn stored_topic(&self, input: &Arc<str>) -> Arc<str> {
        Arc::clone(input)
    }

    /// Returns the number of the flush that waits for a stage to close its windows.
    fn flush(&self, pipeline: &str, stage: &str) -> Option<u64>;

    /// Notes that a source has written all that existed at its start to these topics.
    fn note_caught_up<'a>(
        &'a self,
        _pipeline: &'a str,
        _source: &'a str,
        _topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Ends when the tables of a stage are loaded. Until then, `report` gets the reason from time to time.
    fn until_loaded<'a>(
        &'a self,
        _pipeline: &'a str,
        _stage: &'a str,
        _report: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Ends when the check stages before a stage have passed all records that exist now. If that takes long, `report` gets
    /// the reason from time to time.
    fn until_checked<'a>(
        &'a self,
        _pipeline: &'a str,
        _stage: &'a str,
        _inputs: &'a [Arc<str>],
        _report: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Ends when a flush is requested after this call.
    fn next_flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}
