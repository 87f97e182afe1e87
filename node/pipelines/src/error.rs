//! The reasons why a pipeline is not changed.

use millstream_api::pipelines::ResetStage;
use millstream_runtime::pipeline::{Problem, Severity, StageDefinition};
use millstream_runtime::stage::PortError;

use crate::backend::{DocumentError, TopicError};
use crate::check_queue::CheckError;
use crate::versions::VersionError;

#[derive(Debug, thiserror::Error)]
pub enum PipelineError {
    #[error("pipeline has {} problem(s)", .0.len())]
    Problems(Vec<Problem>),
    #[error("can't create topic {name}: {source}")]
    Topic { name: String, source: TopicError },
    #[error("can't update topic {name}: {source}")]
    TopicUpdate { name: String, source: TopicError },
    #[error("can't continue with the state of stage {stage:?}: {error}; apply the pipeline again")]
    State { stage: String, error: PortError },
    #[error("can't write the pipeline to the metadata: {0}")]
    Write(#[source] DocumentError),
    /// Others have changed this pipeline or another one since it was read.
    #[error("can't change pipeline {0:?}: each attempt conflicted with a concurrent change; try again")]
    Overtaken(String),
    #[error(
        "pipeline {0:?} was changed by somebody else while its file was applied: check its current state, \
         and apply the file again"
    )]
    Changed(String),
    #[error("pipeline {pipeline:?} {change}: check its current state before you apply this file")]
    OtherVersion { pipeline: String, change: &'static str },
    #[error("can't try the stage: {0}")]
    Trial(String),
    #[error("can't explain the output: {0}")]
    Explain(String),
    #[error("can't compare the versions: {0}")]
    Diff(String),
    /// The client lacks a permission.
    #[error("{0}")]
    Forbidden(String),
    #[error("no pipeline is called {0:?}")]
    Unknown(String),
    #[error("the stored definition of pipeline {0:?} can't be read: apply its file again")]
    Document(String),
    #[error("pipeline {pipeline:?} has no plugin {plugin:?}; it has {}", list(.known))]
    UnknownPlugin { pipeline: String, plugin: String, known: Vec<String> },
    /// The client waited to see whether the version crashes. The version still counts as deployed.
    #[error("version {version} of {pipeline}/{plugin} crashes: {reason}")]
    Crashed { pipeline: String, plugin: String, version: u32, reason: String },
    /// The configuration of the version would have no effect.
    #[error(
        "{} of pipeline {pipeline:?} configures plugin {plugin:?} itself, which overrides a version's \
         configuration: change it in the file, or put it under \"plugins\" there",
        list(.parts)
    )]
    OwnConfig { pipeline: String, plugin: String, parts: Vec<String> },
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error(transparent)]
    Pause(#[from] PauseError),
    #[error(transparent)]
    Reset(#[from] ResetError),
    #[error(transparent)]
    Flush(#[from] FlushError),
    #[error(
        "can't clean up: {reason}. Pipeline {pipeline} is paused and not deleted: try again, or delete it without a clean-up"
    )]
    CleanUp { pipeline: String, reason: String },
    #[error(
        "can't clean up: {pipeline}/{part} was not resumed since the restore, so the original cluster may still use its \
         state in other systems. Delete the pipeline without a clean-up, or resume it first if that cluster is gone"
    )]
    CleanUpAfterRestore { pipeline: String, part: String },
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error(
        "pipeline {pipeline:?} has no checkpoint {id}: `millstream pipeline checkpoint list {pipeline}` lists them"
    )]
    UnknownCheckpoint { pipeline: String, id: u64 },
    #[error("pipeline {pipeline:?} can't be built beside its running version, because {reason}")]
    NotBuildable { pipeline: String, reason: String },
    #[error(
        "pipeline {0:?} has nothing to rebuild: none of the stages in question has a state or writes a table"
    )]
    NothingToBuild(String),
    #[error("pipeline {0:?} has no build")]
    NoBuild(String),
    #[error("pipeline {0:?} has a build: wait for it, or run `millstream pipeline abort {0}`")]
    Building(String),
    #[error(
        "pipeline {0:?} is switching to a new build: try again when `millstream pipeline diff {0}` shows its end"
    )]
    Switching(String),
}

/// The reason why a step of a checkpoint or a build has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Failed(String),
}

impl PipelineError {
    /// True if the same change may succeed later.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Write(error) => error.may_pass(),
            Self::Topic { source: TopicError::Unavailable(_), .. }
            | Self::TopicUpdate { source: TopicError::Unavailable(_), .. }
            | Self::State { .. }
            | Self::Switching(_)
            | Self::Transfer(TransferError::Unavailable(_))
            | Self::Check(CheckError::Busy | CheckError::Thread(_))
            | Self::Reset(ResetError::Unavailable { .. } | ResetError::NotPausedEverywhere { .. }) => true,
            _ => false,
        }
    }

    /// Returns the error in one line, including all problems but warnings.
    pub fn to_text(&self) -> String {
        match self {
            Self::Problems(problems) => {
                let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
                let texts: Vec<String> = errors.map(ToString::to_string).collect();
                texts.join("; ")
            }
            error => error.to_string(),
        }
    }
}

pub(crate) fn list(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// The reason why a part of a pipeline can't be paused, resumed or reset.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PauseError {
    #[error("pipeline {pipeline:?} has no stage, source or sink {stage:?}; it has {}", list(.known))]
    UnknownStage { pipeline: String, stage: String, known: Vec<String> },
    #[error(
        "ingest {0:?} can't be paused or reset: it is in the path of produce; to do without it, take it out of the pipeline's file"
    )]
    Ingest(String),
    #[error(
        "view {0:?} can't be paused or reset: it is in the path of fetch; to do without it, take it out of the pipeline's file"
    )]
    View(String),
    #[error(
        "pipeline {0:?} has only ingests and views, which can't be paused or reset: they are in the path of produce and fetch"
    )]
    NoStages(String),
    #[error(
        "can't read which stages of pipeline {0:?} are paused: pause or resume the whole pipeline first: \
         `millstream pipeline pause {0}`"
    )]
    Unreadable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResetError {
    /// A stage, a source, a sink or a pipeline, and its name for the command line.
    #[error("{kind} {name} is not paused: pause it first: `millstream pipeline pause {name}`")]
    NotPaused { kind: &'static str, name: String },
    #[error(
        "can't reset the whole pipeline to an offset, or by topic or partition: name one stage: `millstream \
         pipeline reset {0}/STAGE --to POSITION`"
    )]
    NeedsStage(String),
    #[error("source {0:?} reads no topics: reset it with `--to beginning` and no other option")]
    Source(String),
    #[error("{0:?} does not read all of these topics and partitions")]
    NoPartition(String),
    #[error(
        "group {0:?} has active members: stop its other consumers; if a broker does not answer, try again in a minute"
    )]
    GroupInUse(String),
    #[error("{stage:?} can't be reset now: {error}")]
    Unavailable { stage: String, error: PortError },
    /// A source that still runs would save its old position over the reset one.
    #[error(
        "pipeline {pipeline:?} can't be reset now: broker(s) {} did not report in time that its stages are \
         paused there; `millstream cluster status` shows the state of these brokers",
        list(.brokers)
    )]
    NotPausedEverywhere { pipeline: String, brokers: Vec<String> },
    #[error(
        "stage {0:?} has state, which can only be deleted as a whole: to rewind it, reset all of its \
         topics and partitions"
    )]
    PartOfState(String),
    #[error("the totals of a table need all its rows: reset {0}, which resets this stage too")]
    HalfOfTable(String),
    #[error("a piece of a query can't be reset alone: reset {0}")]
    PieceOfQuery(String),
    #[error("stage {0:?} is being rebuilt: `millstream status` shows what it waits for")]
    Rebuilding(String),
    #[error("a reset of stage {0:?} was interrupted: repeat it, or reset the stage to `beginning`")]
    Interrupted(String),
    #[error("this reset would give wrong results: {0}")]
    Grown(String),
    #[error("this reset can give wrong results: {0}; to reset anyway, add `--force`")]
    NeedsForce(String),
    #[error(
        "the offsets of stage {stage:?} were not moved, but state may be deleted already: {error}; before you resume it, \
         reset it again, and apply the pipeline again"
    )]
    OffsetsRemain { stage: String, error: String },
    #[error(
        "the offsets of stage {stage:?} were moved, but the records that it has sent on were not deleted: {error}; \
         before you resume it, reset it again"
    )]
    RecordsRemain { stage: String, error: String },
    #[error("pipeline {0:?} was not reset, because somebody has just changed which of its stages are paused")]
    PausesChanged(String),
    /// Other stages of the pipeline were reset before the error.
    #[error("{error}; already reset: {}", list(.done))]
    InPart { done: Vec<String>, error: Box<ResetError> },
}

impl ResetError {
    pub(crate) fn of(stage: &StageDefinition, error: PortError) -> Self {
        match error {
            PortError::Fenced(_) => Self::GroupInUse(stage.group.clone()),
            error => Self::Unavailable { stage: stage.name.clone(), error },
        }
    }

    pub(crate) fn after(self, done: &[ResetStage]) -> Self {
        if done.is_empty() {
            return self;
        }
        let done = done.iter().map(|reset| reset.stage.clone()).collect();
        Self::InPart { done, error: Box::new(self) }
    }
}

/// The reason why windows are not closed.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    #[error("can't flush: stage {0} is paused: run `millstream pipeline resume {0}` first")]
    Paused(String),
    #[error("can't flush: stage {stage} has failed: {reason}")]
    Failed { stage: String, reason: String },
    #[error(
        "can't flush: stage {stage} has open windows, whose results would be late: run `millstream pipeline flush {pipeline}` first"
    )]
    Upstream { stage: String, pipeline: String },
    #[error("the flush is not complete in time, because {0}: run it again")]
    NotDone(String),
    #[error("the flush is not complete, because the node is stopping: run it again")]
    Stopping,
    #[error("{0}")]
    Level(String),
}
