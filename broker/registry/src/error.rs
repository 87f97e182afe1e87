//! The refusals of the registry, with Confluent's error codes.

use crate::json::Level;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("{0}")]
    BadRequest(String),
    #[error("{client} needs {lacking}: an administrator grants it with `millstream acl add`")]
    Denied { client: String, lacking: String },
    #[error("the schema registry has no such path; associations, exporters, tags and keys are not supported")]
    NoRoute,
    #[error("this path does not take this method")]
    Method,
    // The messages that begin with a capital have words that clients look for.
    #[error("Subject '{0}' not found.")]
    NoSubject(String),
    #[error("Version {0} not found.")]
    NoVersion(i32),
    #[error("Schema not found")]
    NoSchema,
    #[error("subject {0:?} was soft deleted: add permanent=true to delete it permanently")]
    SubjectDeleted(String),
    #[error("subject {0:?} has live versions: delete it without permanent=true first")]
    SubjectLive(String),
    #[error("version {1} of subject {0:?} was soft deleted: add permanent=true to delete it permanently")]
    VersionDeleted(String, i32),
    #[error("version {1} of subject {0:?} is live: delete it without permanent=true first")]
    VersionLive(String, i32),
    #[error("subject {0:?} has no compatibility level of its own")]
    NoConfig(String),
    #[error("subject {0:?} has no mode of its own")]
    NoMode(String),
    #[error(
        "Schema being registered is incompatible with an earlier schema for subject {subject:?}, whose level is \
         {level}: {}",
        messages.join("; ")
    )]
    Incompatible { subject: String, level: Level, messages: Vec<String> },
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error("The specified version {0:?} is not a valid version id: write a number from 1, or \"latest\"")]
    InvalidVersion(String),
    #[error("Invalid compatibility level: {0}")]
    InvalidLevel(String),
    #[error("Invalid mode: {0}")]
    InvalidMode(String),
    #[error("{0}")]
    NotPermitted(String),
    #[error("version {1} of subject {0:?} is referenced by other schemas: delete those first")]
    Referenced(String, i32),
    #[error("the subject is invalid: {0}")]
    InvalidSubject(&'static str),
    #[error("contexts are not supported: leave out the context, and put a prefix in the names of subjects")]
    Context,
    #[error("{feature} is not supported: {remedy}")]
    Unsupported { feature: String, remedy: &'static str },
    #[error("{0}")]
    TooLarge(String),
    #[error("can't use the topic _schemas: {0}")]
    Store(String),
    #[error("the topic _schemas did not answer in time, and a change may have been made: {0}")]
    Timeout(String),
}

impl RegistryError {
    /// Returns Confluent's error code.
    pub fn code(&self) -> u32 {
        match self {
            Self::BadRequest(_) => 400,
            Self::Denied { .. } => 40301,
            Self::NoRoute => 404,
            Self::Method => 405,
            Self::NoSubject(_) => 40401,
            Self::NoVersion(_) => 40402,
            Self::NoSchema => 40403,
            Self::SubjectDeleted(_) => 40404,
            Self::SubjectLive(_) => 40405,
            Self::VersionDeleted(..) => 40406,
            Self::VersionLive(..) => 40407,
            Self::NoConfig(_) => 40408,
            Self::NoMode(_) => 40409,
            Self::Incompatible { .. } => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion(_) => 42202,
            Self::InvalidLevel(_) => 42203,
            Self::InvalidMode(_) => 42204,
            Self::NotPermitted(_) | Self::Unsupported { .. } => 42205,
            Self::Referenced(..) => 42206,
            Self::InvalidSubject(_) | Self::Context => 42208,
            Self::TooLarge(_) => 42209,
            Self::Store(_) => 50001,
            Self::Timeout(_) => 50002,
        }
    }

    /// Returns the HTTP status, which is the first three digits of the code.
    pub fn status(&self) -> u16 {
        let code = self.code();
        (if code < 1000 { code } else { code / 100 }) as u16
    }
}
