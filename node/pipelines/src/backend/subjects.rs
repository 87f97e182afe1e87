//! The schema registry of the cluster, in which `apply` registers the schemas of a file.

use futures_util::future::BoxFuture;
use millstream_runtime::schemas::{Asked, MemorySchemas, SchemaFormat, SchemaSource};

/// A schema as it is sent to a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSchema {
    pub format: SchemaFormat,
    pub text: String,
    pub references: Vec<SchemaReference>,
}

/// A version of a subject that a schema refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaReference {
    pub name: String,
    pub subject: String,
    pub version: u32,
}

/// A schema registry that can be changed. An error of a change is the reason, for people.
pub trait Subjects: SchemaSource {
    /// Returns the numbers of a subject's versions, oldest first.
    fn numbers<'a>(&'a self, subject: &'a str, with_deleted: bool) -> Asked<'a, Vec<u32>>;

    /// Returns the compatibility level that holds for a subject, such as `BACKWARD`.
    fn level<'a>(&'a self, subject: &'a str) -> Asked<'a, String>;

    /// Returns the number of the subject's version that has this schema.
    fn look_up<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> Asked<'a, Option<u32>>;

    fn set_level<'a>(&'a self, subject: &'a str, level: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Registers a schema, and returns the number of its version.
    fn register<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> BoxFuture<'a, Result<u32, String>>;
}

/// The registry of a test takes any new version, but only as a layer over it.
impl Subjects for MemorySchemas {
    fn numbers<'a>(&'a self, subject: &'a str, _: bool) -> Asked<'a, Vec<u32>> {
        let latest = self.find_version(subject, None).map_or(0, |latest| latest.number);
        Box::pin(async move { Ok((1..=latest).collect()) })
    }

    fn level<'a>(&'a self, _: &'a str) -> Asked<'a, String> {
        Box::pin(async { Ok("NONE".to_owned()) })
    }

    fn look_up<'a>(&'a self, _: &'a str, _: &'a NewSchema) -> Asked<'a, Option<u32>> {
        Box::pin(async { Ok(None) })
    }

    fn set_level<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("the registry of a test can't be changed".to_owned()) })
    }

    fn register<'a>(&'a self, _: &'a str, _: &'a NewSchema) -> BoxFuture<'a, Result<u32, String>> {
        Box::pin(async { Err("the registry of a test can't be changed".to_owned()) })
    }
}
