//! The drafts of JSON Schema, and the check of a schema against its draft.

use boon::{Compiler, Draft, InstanceToken, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::{Value, json};

use crate::error::shortened;
use crate::json::Json;

/// The keywords that have a schema or an array of schemas.
const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema else if items \
    not oneOf prefixItems propertyNames then unevaluatedItems unevaluatedProperties";
/// The keywords that have an object of schemas.
const WITH_NAMED_SCHEMAS: &str =
    "$defs definitions dependencies dependentSchemas patternProperties properties";

/// Returns true if the value of a keyword is a schema.
pub(super) fn is_schema(keyword: &str, value: Json) -> bool {
    matches!(value, Json::Object(_)) && WITH_SCHEMAS.split(' ').any(|known| known == keyword)
}

/// Returns true if the items or members in the value of a keyword are schemas.
pub(super) fn has_schemas(keyword: &str, value: Json) -> bool {
    match value {
        Json::Array(_) => WITH_SCHEMAS.split(' ').any(|known| known == keyword),
        Json::Object(_) => WITH_NAMED_SCHEMAS.split(' ').any(|known| known == keyword),
        _ => false,
    }
}

/// Returns the draft that a schema names. A `$schema` of another kind is not loaded, and means `default`.
pub(super) fn of(schema: Json, default: Draft) -> Draft {
    let Json::Object(members) = schema else { return default };
    match members.get("$schema") {
        Some(Json::String(url)) => Draft::from_url(url).unwrap_or(default),
        _ => default,
    }
}

/// Refuses another draft of json-schema.org, or a misspelt one. Read as draft 7, some of its keywords would not count.
pub(super) fn check_name(schema: Json) -> Result<(), String> {
    let Json::Object(members) = schema else { return Ok(()) };
    match members.get("$schema") {
        Some(Json::String(url))
            if url.contains("json-schema.org/draft")
                && !url.contains("draft-07")
                && Draft::from_url(url).is_none() =>
        {
            Err(format!(
                "$schema {:?} is not supported: write http://json-schema.org/draft-07/schema# (or 04, 06), or \
                 https://json-schema.org/draft/2020-12/schema (or 2019-09)",
                shortened(url)
            ))
        }
        _ => Ok(()),
    }
}

/// Returns a compiler that loads neither files nor URLs.
pub(super) fn compiler() -> Compiler {
    let mut compiler = Compiler::new();
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler.set_default_draft(Draft::V7);
    compiler
}

/// Checks schemas against the metaschemas that boon has built in.
pub(super) struct Checker(Compiler, Schemas);

impl Checker {
    pub(super) fn new() -> Self {
        Self(compiler(), Schemas::new())
    }

    /// Checks a schema without its subschemas: boon needs much stack for each level. An error begins with the
    /// keyword's path.
    pub(super) fn check(&mut self, schema: Json, draft: Draft) -> Result<(), String> {
        // A plugin gets its schemas from a registry, which has checked them.
        if cfg!(target_family = "wasm") {
            return Ok(());
        }
        let url = match draft {
            Draft::V4 => "http://json-schema.org/draft-04/schema",
            Draft::V6 => "http://json-schema.org/draft-06/schema",
            Draft::V7 => "http://json-schema.org/draft-07/schema",
            Draft::V2019_09 => "https://json-schema.org/draft/2019-09/schema",
            _ => "https://json-schema.org/draft/2020-12/schema",
        };
        let metaschema = self.0.compile(url, &mut self.1).map_err(|error| error.to_string())?;
        let schema = outline(schema);
        self.1.validate(&schema, metaschema).map_err(|error| {
            let cause = deepest(&error);
            let token = |token: &InstanceToken| match token {
                InstanceToken::Prop(name) => format!("/{}", shortened(name)),
                InstanceToken::Item(index) => format!("/{index}"),
            };
            let place: String = cause.instance_location.tokens.iter().map(token).collect();
            format!("{place} does not follow {url}: {:.300}", cause.kind.to_string())
        })
    }
}

fn deepest<'e, 's, 'v>(error: &'e ValidationError<'s, 'v>) -> &'e ValidationError<'s, 'v> {
    let causes = error.causes.iter().rev().map(deepest);
    causes.max_by_key(|cause| cause.instance_location.tokens.len()).unwrap_or(error)
}

/// Returns a schema with empty subschemas. Patterns and URLs are replaced too, and are checked where they are used:
/// boon would refuse look-ahead, and `#/definitions/List<Item>`.
fn outline(schema: Json) -> Value {
    let Json::Object(members) = schema else { return value(schema) };
    let emptied = |json: Json| if let Json::Object(_) = json { json!({}) } else { value(json) };
    let keyword = |(name, json): (&str, Json)| match (name, json) {
        ("pattern" | "$ref" | "$id" | "id" | "$schema", Json::String(_)) => "urn:text".into(),
        ("patternProperties", Json::Object(members)) => {
            members.enumerate().map(|(index, (_, json))| (index.to_string(), emptied(json))).collect()
        }
        (_, Json::Object(members)) if has_schemas(name, json) => {
            members.map(|(name, json)| (name, emptied(json))).collect()
        }
        (_, Json::Array(items)) if has_schemas(name, json) => items.map(emptied).collect(),
        _ if is_schema(name, json) => emptied(json),
        _ => value(json),
    };
    members.map(|member| (member.0, keyword(member))).collect()
}

fn value(json: Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => flag.into(),
        Json::Number(text) => text.parse().map_or(f64::MAX.into(), Value::Number),
        Json::String(text) => text.into(),
        Json::Array(items) => items.map(value).collect(),
        Json::Object(members) => members.map(|(name, json)| (name, value(json))).collect(),
    }
}
