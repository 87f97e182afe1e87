//! An input that has more partitions than the state of its stage. Producers put most keys into other partitions then, where
//! the state does not know them.

use crate::stage::REPARTITION_PREFIX;

/// An input with more partitions than the state. `Display` shows the problem, without the remedy.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display(
    "the state of stage {stage:?} has {state_partitions} partition(s), but its input {topic} has {partitions} now, \
     so keys have moved to other partitions"
)]
pub struct GrownInput {
    pub pipeline: String,
    pub stage: String,
    pub topic: String,
    pub partitions: i32,
    pub state_partitions: i32,
    /// True for a piece of a query.
    pub is_piece: bool,
    /// True for a sink, whose state is its queue.
    pub is_sink: bool,
    /// True if the stage takes only inserts from this input.
    pub checks_inserts: bool,
}

impl GrownInput {
    pub const REMEDY_FOR_INSERTS: &str = "the update of a moved row would look like a new row: if each record is an event, \
                                          write \"read: events\" in the stage that counts them";

    /// True if the stage has `by`. The topic of `by` has all records of a key in one partition.
    pub fn is_repartitioned(&self) -> bool {
        self.topic.starts_with(REPARTITION_PREFIX)
    }

    /// Returns the steps after which the stage has the right state. A reset alone is not enough: the old records of a key
    /// stay in its old partition.
    pub fn remedy(&self) -> String {
        let Self { pipeline, stage, .. } = self;
        if self.checks_inserts {
            return Self::REMEDY_FOR_INSERTS.to_owned();
        }
        if self.is_sink {
            return Self::remedy_for_sink(pipeline, stage);
        }
        if self.is_piece {
            return format!(
                "pause the pipeline and run `millstream pipeline reset {pipeline} --to beginning`"
            );
        }
        Self::remedy_for(pipeline, stage, self.is_repartitioned())
    }

    pub fn remedy_for_sink(pipeline: &str, sink: &str) -> String {
        format!(
            "a key's new records could overtake its waiting ones: if none waits, apply the file without \"queue\", and then \
             with it; otherwise pause the sink, and read them again with `millstream pipeline reset {pipeline}/{sink} --to @TIME`"
        )
    }

    /// Returns the remedy for a stage whose input has not grown yet.
    pub fn remedy_for(pipeline: &str, stage: &str, has_by: bool) -> String {
        // The state comes before the stage's own shuffle, as for a table, whose changes have lost their order.
        if stage.ends_with(".by") {
            return "write the rows to a new topic, and read that in a stage with a new name".to_owned();
        }
        if !has_by {
            return "to compute its state and its outputs again, add \"by: $key\" to the stage, and apply the file with --rebuild"
                .to_owned();
        }
        format!(
            "to compute its state and its outputs again, run `millstream pipeline pause {pipeline}`, `millstream pipeline reset \
             {pipeline}/{stage}.by --to beginning` and `millstream pipeline resume {pipeline}`"
        )
    }
}
