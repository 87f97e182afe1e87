//! The schemas that a file declares for its topics. A check compares them with the registry, and its result serves
//! `plan`, `apply` and trials.
//!
//! The compatibility is checked here, and not by the registry: a schema can refer to others that are not registered yet,
//! and a refused file must leave nothing behind. The registry checks each schema again when it is registered.

mod comparison;

use std::sync::Arc;

use millstream_api::plan::{NamedPlan, PlanAction, ValueChange};
use millstream_formats::Format;
use millstream_runtime::pipeline::{PipelineSpec, Problem, SchemaSpec};
use millstream_runtime::schemas::{MemorySchemas, Schema, SchemaFormat, SchemaSource};
use serde_json::Value;

use self::comparison::Comparison;
use crate::backend::{NewSchema, SchemaReference, Subjects};
use crate::problems::error_at;

/// The declared schemas of a file, each after those that it refers to.
#[derive(Debug, Clone, Default)]
pub struct DeclaredSchemas {
    file: String,
    schemas: Vec<Declared>,
}

/// A declared schema, and its place among the versions of its subject.
#[derive(Debug, Clone)]
struct Declared {
    spec: SchemaSpec,
    schema: NewSchema,
    /// The names and texts of all schemas that it needs.
    texts: Vec<(String, String)>,
    /// The version that has it, or will have it.
    number: u32,
    is_new: bool,
    /// The latest version before the file is applied.
    latest: Option<u32>,
    /// The present level, if the file names another one.
    old_level: Option<String>,
}

/// Returns the name of a format in the crate that parses schemas.
pub fn parsed_format(format: SchemaFormat) -> Format {
    match format {
        SchemaFormat::Avro => Format::Avro,
        SchemaFormat::Protobuf => Format::Protobuf,
        SchemaFormat::Json => Format::Json,
    }
}

impl DeclaredSchemas {
    /// Compares the schemas of a file with the registry, and changes nothing. The schemas of the `earlier` files count as
    /// registered for references.
    pub async fn check(
        registry: &dyn Subjects,
        spec: &PipelineSpec,
        earlier: &[PipelineSpec],
    ) -> (Self, Vec<Problem>) {
        let mut comparison = Comparison::new(registry);
        if spec.schemas.iter().any(|schema| !schema.references.is_empty()) {
            for file in earlier {
                comparison.add_all(file).await;
            }
        }
        let before = comparison.declared.len();
        let problems = comparison.add_all(spec).await;
        (Self { file: spec.file.clone(), schemas: comparison.declared.split_off(before) }, problems)
    }

    /// Adds the schemas of the earlier files of a plan. No reference of theirs reaches the registry, because the client
    /// may lack the right to read it.
    pub(crate) async fn assume(&mut self, earlier: &[PipelineSpec]) {
        for file in earlier.iter().rev() {
            let (declared, _) = Self::check(&MemorySchemas::default(), file, &[]).await;
            self.schemas.splice(..0, declared.schemas);
        }
    }

    /// Returns the subjects that get a version or another level.
    pub(crate) fn plan(&self) -> Vec<NamedPlan> {
        let change = |path: &str, old: Value, new: Value| ValueChange { path: path.to_owned(), old, new };
        let plans =
            self.schemas.iter().map(|Declared { spec, number, is_new, latest, old_level, .. }| {
                let version = is_new.then(|| change("version", (*latest).into(), (*number).into()));
                let level = old_level
                    .clone()
                    .map(|old| change("compatibility", old.into(), spec.compatibility.clone().into()));
                NamedPlan {
                    name: spec.subject.clone(),
                    action: if latest.is_none() { PlanAction::Create } else { PlanAction::Change },
                    changes: version.into_iter().chain(level).collect(),
                }
            });
        plans.filter(|plan| !plan.changes.is_empty()).collect()
    }

    /// Sets the levels, and registers the new versions. Returns the subjects that it has changed.
    pub(crate) async fn register(&self, registry: &dyn Subjects) -> Result<Vec<String>, Problem> {
        let mut changed = Vec::new();
        // Somebody else can register a version meanwhile, so the numbers can differ from the planned ones.
        let mut numbers: Vec<(&str, u32)> = Vec::new();
        for declared in self.schemas.iter().filter(|declared| declared.is_new || declared.old_level.is_some())
        {
            let SchemaSpec { subject, place, references, compatibility, .. } = &declared.spec;
            let failed = |reason: String| {
                let message = format!("can't register the schema of subject {subject:?}: {reason}");
                error_at(&self.file, *place, message, None)
            };
            if let Some(level) = compatibility.as_ref().filter(|_| declared.old_level.is_some()) {
                registry.set_level(subject, level).await.map_err(failed)?;
            }
            if declared.is_new {
                let mut schema = declared.schema.clone();
                for (SchemaReference { subject, version, .. }, written) in
                    schema.references.iter_mut().zip(references)
                {
                    let registered = numbers
                        .iter()
                        .find(|(name, _)| *name == subject.as_str() && written.version.is_none());
                    *version = registered.map_or(*version, |(_, number)| *number);
                }
                let number = registry.register(subject, &schema).await.map_err(failed)?;
                numbers.push((subject.as_str(), number));
            }
            changed.push(subject.clone());
        }
        Ok(changed)
    }

    /// Adds the new versions to a registry in memory, with ids from `first_id` on.
    pub fn add_to(&self, registry: &mut MemorySchemas, first_id: u32) {
        for (id, declared) in (first_id..).zip(self.schemas.iter().filter(|declared| declared.is_new)) {
            let NewSchema { format, text, .. } = declared.schema.clone();
            let schema = Schema { id, format, text, references: declared.texts.clone(), write_rule: None };
            registry.add(&declared.spec.subject, declared.number, schema, None);
        }
    }

    /// Returns the registry as it would be after `apply`, for a trial.
    pub(crate) fn over(&self, registry: Arc<dyn SchemaSource>) -> Arc<dyn SchemaSource> {
        /// No real registry has ids this high.
        const FIRST_ID: u32 = 2_100_000_000;
        let mut amended = MemorySchemas::over(registry);
        self.add_to(&mut amended, FIRST_ID);
        Arc::new(amended)
    }
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    const ID: &str = "{name: id, type: long}";

    /// Checks a topic's schema against two versions: the first has `id` and `old`, the second only `id`.
    async fn check(schema: &str) -> (Vec<NamedPlan>, String) {
        let mut registry = MemorySchemas::default();
        for (id, more) in [(1, r#", {"name": "old", "type": "int"}"#), (2, "")] {
            let text = format!(
                r#"{{"type": "record", "name": "A", "fields": [{{"name": "id", "type": "long"}}{more}]}}"#
            );
            registry.add(
                "a-value",
                id,
                Schema { id, format: SchemaFormat::Avro, text, references: Vec::new(), write_rule: None },
                None,
            );
        }
        let text =
            format!("pipeline: p\nstages: {{s: {{from: a, to: b}}}}\ntopics: {{a: {{schema: {schema}}}}}");
        let (declared, problems) =
            DeclaredSchemas::check(&registry, &parse("p.yaml", &text).unwrap(), &[]).await;
        (declared.plan(), problems.iter().map(ToString::to_string).collect())
    }

    fn record(level: &str, field: &str) -> String {
        format!(
            "{{format: avro, compatibility: {level}, text: {{type: record, name: A, fields: [{ID}, {field}]}}}}"
        )
    }

    #[tokio::test]
    async fn a_new_version_is_checked_at_the_level_of_the_file() {
        for (level, field, refusing_version) in [
            ("backward", "{name: note, type: string}", Some(2)),
            ("forward", "{name: note, type: string}", None),
            ("forward_transitive", "{name: note, type: string}", Some(1)),
            ("full", "{name: old, type: string, default: x}", None),
            ("backward_transitive", "{name: old, type: string, default: x}", Some(1)),
        ] {
            let (plan, problems) = check(&record(level, field)).await;
            match refusing_version {
                Some(number) => {
                    assert!(problems.contains(&format!("with version {number}")), "{level}: {problems}")
                }
                None => assert_eq!((problems.as_str(), &plan[0].changes[0].new), ("", &Value::from(3))),
            }
        }
    }

    #[tokio::test]
    async fn a_reference_is_declared_or_registered() {
        let schema = |reference: &str| format!("{{format: avro, text: [B], references: {{B: {reference}}}}}");
        let (plan, problems) = check(&schema("{text: {type: fixed, name: B, size: 2}}")).await;
        assert_eq!((problems.as_str(), plan[0].name.as_str(), plan[0].action), ("", "B", PlanAction::Create));
        assert!(check(&schema("{subject: b}")).await.1.contains("the registry has no subject \"b\""));
        assert!(check("a.avsc").await.1.contains("a node can't read file \"a.avsc\""));
        assert!(check("{format: avro, text: '{'}").await.1.contains("is not valid"));
    }
}
