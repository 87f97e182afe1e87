//! Compares declared schemas with the versions of their subjects.

use std::time::Duration;

use millstream_formats::{Schema as Parsed, SchemaError};
use millstream_runtime::pipeline::{PipelineSpec, Problem, ReferenceSpec, SchemaSpec, Severity};
use millstream_runtime::schemas::{Schema, SchemaKey, Unavailable};

use super::{Declared, parsed_format};
use crate::backend::{NewSchema, SchemaReference, Subjects};
use crate::problems::error_at;

/// The longest time for the comparison of one schema.
const TIME_MAX: Duration = Duration::from_secs(20);
/// Most reasons that are shown for an incompatible schema.
const REASONS_MAX: usize = 5;

pub(super) struct Comparison<'a> {
    registry: &'a dyn Subjects,
    pub(super) declared: Vec<Declared>,
}

/// The reason why a schema can't be registered.
#[derive(derive_more::From)]
enum Refusal {
    #[from]
    Unavailable(Unavailable),
    /// A message and a remedy.
    Mistake(String, &'static str),
    /// A schema that it refers to has a problem of its own.
    Reported,
}

/// The schemas that a schema refers to.
#[derive(Default)]
struct Resolved {
    references: Vec<SchemaReference>,
    texts: Vec<(String, String)>,
    /// True if one of them is not registered yet.
    has_new: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(registry: &'a dyn Subjects) -> Self {
        Self { registry, declared: Vec::new() }
    }

    /// Compares the schemas of a file, and keeps those that can be registered.
    pub(super) async fn add_all(&mut self, file: &PipelineSpec) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut refused: Vec<&str> = Vec::new();
        for (at, spec) in file.schemas.iter().enumerate() {
            let compared = tokio::time::timeout(TIME_MAX, self.compare(spec, at == 0, &refused)).await;
            let late = || Unavailable(format!("it has not answered within {} s", TIME_MAX.as_secs())).into();
            let mut add = |severity, message: String, remedy: Option<&str>| {
                let remedy = remedy.map(str::to_owned);
                problems.push(Problem { severity, ..error_at(&file.file, spec.place, message, remedy) });
            };
            match compared.unwrap_or_else(|_| Err(late())) {
                Ok(declared) => {
                    if let Some(latest) = declared.latest.filter(|latest| declared.number < *latest) {
                        let message = format!(
                            "this is version {} of subject {:?}, and records are encoded with the latest one, {latest}",
                            declared.number, spec.subject
                        );
                        add(Severity::Warning, message, Some("declare the latest version, or delete it"));
                    }
                    self.declared.push(declared);
                    continue;
                }
                Err(Refusal::Unavailable(reason)) => {
                    add(Severity::Error, format!("can't read the schema registry: {reason}"), None);
                    break;
                }
                Err(Refusal::Mistake(message, remedy)) => add(Severity::Error, message, Some(remedy)),
                Err(Refusal::Reported) => {}
            }
            refused.push(&spec.subject);
        }
        problems
    }

    async fn compare(
        &self,
        spec: &SchemaSpec,
        is_first: bool,
        refused: &[&str],
    ) -> Result<Declared, Refusal> {
        let (registry, subject) = (self.registry, spec.subject.as_str());
        let Some(text) = spec.text.clone() else {
            let message = format!("a node can't read file {:?}", spec.file.as_deref().unwrap_or_default());
            let remedy = "apply the pipeline with \"millstream apply\", or write the schema under \"text\"";
            return Err(Refusal::Mistake(message, remedy));
        };
        if is_first {
            registry.catch_up().await?;
        }
        let Resolved { references, texts, has_new } = self.resolve(&spec.references, refused).await?;
        let new = Schema {
            id: 0,
            format: spec.format,
            text: text.clone(),
            references: texts.clone(),
            write_rule: None,
        };
        let invalid = |error: SchemaError| {
            let file = spec.file.as_ref().map(|file| format!(" in {file}")).unwrap_or_default();
            let remedy = match error.lacks_reference() {
                true => "write references as \"schema: {file: FILE, references: {NAME: OTHER_FILE}}\"",
                false => "correct it",
            };
            Refusal::Mistake(format!("the schema of subject {subject:?}{file} is not valid: {error}"), remedy)
        };
        let new = computed(move || parse(&new)).await?.map_err(invalid)?;
        let schema = NewSchema { format: spec.format, text, references };
        let live = registry.numbers(subject, false).await?;
        let known =
            if has_new || live.is_empty() { None } else { registry.look_up(subject, &schema).await? };
        let present = registry.level(subject).await?;
        let level = spec.compatibility.clone().unwrap_or_else(|| present.clone());
        let number = match known {
            Some(number) => number,
            None => {
                new.check_new().map_err(invalid)?;
                self.check_compatibility(subject, new, &live, &level).await?;
                registry.numbers(subject, true).await?.last().map_or(1, |last| last.saturating_add(1))
            }
        };
        let (is_new, latest) = (known.is_none(), live.last().copied());
        let old_level = (present != level).then_some(present);
        Ok(Declared { spec: spec.clone(), schema, texts, number, is_new, latest, old_level })
    }

    async fn resolve(&self, references: &[ReferenceSpec], refused: &[&str]) -> Result<Resolved, Refusal> {
        let mut resolved = Resolved::default();
        for ReferenceSpec { name, subject, version } in references {
            if version.is_none() && refused.contains(&subject.as_str()) {
                return Err(Refusal::Reported);
            }
            let is_meant = |declared: &&Declared| {
                declared.spec.subject == *subject && version.is_none_or(|version| version == declared.number)
            };
            let (version, text, below) = match self.declared.iter().rfind(is_meant) {
                Some(declared) => {
                    resolved.has_new |= declared.is_new;
                    (declared.number, declared.schema.text.clone(), declared.texts.clone())
                }
                None => {
                    let (number, schema) = self.registered(subject, *version).await?.ok_or_else(|| {
                        let which = version.map(|number| format!("version {number} of ")).unwrap_or_default();
                        let message =
                            format!("reference {name:?}: the registry has no {which}subject {subject:?}");
                        Refusal::Mistake(message, "register it, or give the reference a \"file\"")
                    })?;
                    (number, schema.text, schema.references)
                }
            };
            for (name, text) in below.into_iter().chain([(name.clone(), text)]) {
                if resolved.texts.iter().all(|(known, _)| *known != name) {
                    resolved.texts.push((name, text));
                }
            }
            resolved.references.push(SchemaReference {
                name: name.clone(),
                subject: subject.clone(),
                version,
            });
        }
        Ok(resolved)
    }

    async fn registered(
        &self,
        subject: &str,
        number: Option<u32>,
    ) -> Result<Option<(u32, Schema)>, Unavailable> {
        let Some(version) = self.registry.version(subject, number).await? else { return Ok(None) };
        Ok(self.registry.schema(SchemaKey::Id(version.id)).await?.map(|schema| (version.number, schema)))
    }

    /// Compares a new schema with the latest of the `live` versions, or with all of them if the level is transitive.
    async fn check_compatibility(
        &self,
        subject: &str,
        mut new: Parsed,
        live: &[u32],
        level: &str,
    ) -> Result<(), Refusal> {
        let is_full = level.starts_with("FULL");
        let (backward, forward) =
            (is_full || level.starts_with("BACKWARD"), is_full || level.starts_with("FORWARD"));
        let count =
            if level.ends_with("_TRANSITIVE") { live.len() } else { usize::from(backward || forward) };
        for &number in live.iter().rev().take(count) {
            let Some((_, old)) = self.registered(subject, Some(number)).await? else { continue };
            let (reasons, returned) =
                computed(move || (incompatibilities(&new, &old, backward, forward), new)).await?;
            if let Some(reasons) = reasons {
                let message = format!(
                    "the schema of subject {subject:?} is not compatible with version {number} at level {level}: {reasons}"
                );
                let remedy = "change the schema, or give it another \"compatibility\"";
                return Err(Refusal::Mistake(message, remedy));
            }
            new = returned;
        }
        Ok(())
    }
}

fn parse(schema: &Schema) -> Result<Parsed, SchemaError> {
    Parsed::parse(parsed_format(schema.format), &schema.text, &schema.references)
}

/// Returns the reasons why two schemas can't read each other's records.
fn incompatibilities(new: &Parsed, old: &Schema, backward: bool, forward: bool) -> Option<String> {
    // An imported version can be one that only another registry understands. That registry has the last word.
    let old = parse(old).ok()?;
    let directions = [(backward, new, &old, "reader"), (forward, &old, new, "writer")];
    directions.into_iter().filter(|(is_checked, ..)| *is_checked).find_map(|(_, reader, writer, role)| {
        let mut reasons = reader.incompatibilities(writer);
        reasons.truncate(REASONS_MAX);
        (!reasons.is_empty()).then(|| format!("{} (the new schema is the {role})", reasons.join("; ")))
    })
}

/// Runs work whose time grows with the size of schemas on another thread.
async fn computed<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Unavailable> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Unavailable(error.to_string()))
}
