//! The reasons why a pipeline is not changed.

use millstream_runtime::pipeline::{Problem, Severity};
use millstream_runtime::stage::PortError;

use crate::backend::{DocumentError, TopicError};
use crate::check::queue::CheckError;
use crate::flush::FlushError;
use crate::pauses::PauseError;
use crate::reset::ResetError;
use crate::versions::VersionError;

#[derive(Debug, thiserror::Error)]
pub enum PipelineError {
    #[error("pipeline has {} problem(s)", .0.len())]
    Problems(Vec<Problem>),
    #[error("can't create topic {name}: {source}")]
    Topic { name: String, source: TopicError },
    #[error("can't continue with the state of stage {stage:?}: {error}; apply the pipeline again")]
    State { stage: String, error: PortError },
    #[error("can't write the pipeline to the metadata: {0}")]
    Write(#[source] DocumentError),
    /// Others have changed this pipeline or another one since it was read.
    #[error("can't change pipeline {0:?}: other changes of pipelines came first each time; try again")]
    Overtaken(String),
    #[error(
        "pipeline {0:?} was changed by somebody else while its file was applied: check its current state, \
         and apply the file again"
    )]
    Changed(String),
    /// The client lacks a permission.
    #[error("{0}")]
    Forbidden(String),
    #[error("no pipeline is called {0:?}")]
    Unknown(String),
    #[error("the document of pipeline {0:?} can't be read: apply its file again")]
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
    #[error(transparent)]
    Check(#[from] CheckError),
}

impl PipelineError {
    /// True if the same change may succeed later.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Write(error) => error.may_pass(),
            Self::Topic { source: TopicError::Unavailable(_), .. }
            | Self::State { .. }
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
