//! The answers to GET requests. Lists leave out the subjects that the client may not see.

use std::collections::BTreeSet;

use millstream_client::Operation;
use serde_json::json;

use super::Answer;
use super::rights::Guard;
use super::target::{Query, version_number};
use crate::change::{find_version, settings};
use crate::error::RegistryError;
use crate::json::{Guid, SchemaType, SubjectVersion, VersionBody};
use crate::parsed::is_descriptor;
use crate::state::{State, Version};

/// The size limit of the schemas in one list.
const LIST_BYTES_MAX: usize = 64 << 20;

type Answered = Result<Answer, RegistryError>;

pub(super) fn answer(guard: Guard<'_>, path: &[&str], query: &Query) -> Answered {
    let (state, or_global) = (guard.state, query.flag("defaultToGlobal"));
    Ok(match path {
        [] => Answer::json(json!({})),
        ["contexts"] => Answer::json(query.page(["."])?),
        ["schemas"] => schemas(guard, query)?,
        ["schemas", "types"] => Answer::json([SchemaType::Json, SchemaType::Protobuf, SchemaType::Avro]),
        ["schemas", "ids", id, rest @ ..] => {
            let id = id.parse().map_err(|_| RegistryError::NoSchema)?;
            of_schema(guard, &guard.require_any(state.uses(id))?, rest, query)?
        }
        ["schemas", "guids", guid, rest @ ..] => {
            let guid = Guid::parse(guid).ok_or(RegistryError::NoSchema)?;
            of_schema(guard, &guard.require_any(state.uses_of_guid(guid))?, rest, query)?
        }
        ["subjects"] => {
            let is_listed = |name: &&str| is_selected(query, state.latest(name).is_none());
            Answer::json(query.page(subjects(guard, Operation::Describe, query).filter(is_listed))?)
        }
        ["subjects", subject, "versions"] => {
            guard.require(Operation::Describe, Some(subject))?;
            find_version(state, subject, None, is_selected(query, true))?;
            let versions = state.versions(subject, true).filter(|one| is_selected(query, one.is_deleted));
            Answer::json(query.page(versions.map(|version| version.number))?)
        }
        ["subjects", subject, "versions", version, rest @ ..] => {
            of_version(guard, subject, version, rest, query)?
        }
        ["subjects", subject, "metadata"] => with_metadata(guard, subject, query)?,
        [kind @ ("config" | "mode"), subject @ ..] if subject.len() < 2 => {
            let subject = subject.first().copied();
            subject.map_or(Ok(()), |_| guard.require(Operation::Describe, subject))?;
            match *kind {
                "config" => Answer::json(settings::config(state, subject, or_global)?),
                _ => Answer::json(json!({ "mode": settings::mode(state, subject, or_global)? })),
            }
        }
        _ => return Err(RegistryError::NoRoute),
    })
}

/// Returns a version in the format that the query names.
pub(super) fn body(state: &State, version: &Version, query: &Query) -> Result<VersionBody, RegistryError> {
    let mut body = version.body();
    match (body.schema.schema_type, query.get("format")) {
        // An imported descriptor that can't be parsed here is stored as it was sent.
        (SchemaType::Protobuf, Some("serialized")) if !is_descriptor(&body.schema.text) => {
            body.schema.text = state.parse(&body.schema)?.serialized().unwrap_or_default();
        }
        (SchemaType::Avro, Some("resolved")) if !body.schema.references.is_empty() => {
            let (feature, remedy) = ("format=resolved".to_owned(), "leave it out, and get each reference");
            return Err(RegistryError::Unsupported { feature, remedy });
        }
        _ => {}
    }
    Ok(body)
}

fn is_selected(query: &Query, is_deleted: bool) -> bool {
    if query.is_deleted_only() { is_deleted } else { !is_deleted || query.flag("deleted") }
}

fn subjects<'a>(guard: Guard<'a>, operation: Operation, query: &'a Query) -> impl Iterator<Item = &'a str> {
    let prefix = query.subject_prefix();
    guard.state.subjects().filter(move |name| name.starts_with(prefix) && guard.may(operation, name))
}

fn schemas(guard: Guard<'_>, query: &Query) -> Answered {
    if query.get("ruleType").is_some() {
        let (feature, remedy) = ("ruleType".to_owned(), "leave it out, and look at each schema's ruleSet");
        return Err(RegistryError::Unsupported { feature, remedy });
    }
    let (with_deleted, is_latest_only) = (query.flag("deleted"), query.flag("latestOnly"));
    let versions = query.page(subjects(guard, Operation::Read, query).flat_map(|subject| {
        let versions = || guard.state.versions(subject, with_deleted);
        versions().skip(if is_latest_only { versions().count().saturating_sub(1) } else { 0 })
    }))?;
    if versions.iter().map(|version| version.stored.schema.text.len()).sum::<usize>() > LIST_BYTES_MAX {
        let why =
            format!("the list has more than {LIST_BYTES_MAX} bytes: ask for a part with offset and limit");
        return Err(RegistryError::TooLarge(why));
    }
    Ok(Answer::json(versions.into_iter().map(Version::body).collect::<Vec<_>>()))
}

/// Answers for an id or a GUID. `uses` has at least one version.
fn of_schema(guard: Guard<'_>, uses: &[&Version], rest: &[&str], query: &Query) -> Answered {
    let is_listed =
        |one: &&&Version| is_selected(query, one.is_deleted) && guard.may(Operation::Describe, &one.subject);
    let listed = uses.iter().filter(is_listed);
    Ok(match rest {
        [] => {
            let VersionBody { guid, schema, .. } = body(guard.state, uses[0], query)?;
            let mut answer = json!(schema);
            answer["guid"] = guid.into();
            if query.flag("fetchMaxId") {
                answer["maxId"] = guard.state.last_id().into();
            }
            Answer::json(answer)
        }
        ["schema"] => bare_text(body(guard.state, uses[0], query)?),
        ["subjects"] => Answer::json(query.page(listed.map(|one| &*one.subject).collect::<BTreeSet<_>>())?),
        ["versions"] => Answer::json(query.page(
            listed.map(|one| SubjectVersion { subject: one.subject.to_string(), version: one.number }),
        )?),
        ["ids"] => {
            let ids: BTreeSet<i32> = uses.iter().map(|one| one.stored.id).collect();
            Answer::json(ids.iter().map(|id| json!({ "context": ".", "id": id })).collect::<Vec<_>>())
        }
        _ => return Err(RegistryError::NoRoute),
    })
}

fn of_version(guard: Guard<'_>, subject: &str, version: &str, rest: &[&str], query: &Query) -> Answered {
    let (state, number) = (guard.state, version_number(version)?);
    guard.require_version(subject, number)?;
    let found = find_version(state, subject, number, query.flag("deleted") || rest == ["referencedby"])?;
    // The latest version is a live one, if there is one.
    let found = state.latest(subject).filter(|_| number.is_none()).unwrap_or(found);
    Ok(match rest {
        [] => Answer::json(body(state, found, query)?),
        ["schema"] => bare_text(body(state, found, query)?),
        ["referencedby"] => {
            let live = state.referrers(found).filter(|one| !one.is_deleted);
            Answer::json(query.page(live.map(|one| one.stored.id).collect::<BTreeSet<_>>())?)
        }
        _ => return Err(RegistryError::NoRoute),
    })
}

/// Answers with the latest version whose metadata has the properties in the query.
fn with_metadata(guard: Guard<'_>, subject: &str, query: &Query) -> Answered {
    guard.require(Operation::Read, Some(subject))?;
    let has_all = |version: &&Version| {
        let metadata = version.stored.schema.metadata.as_ref();
        let has = |(key, value): (&str, &str)| metadata.is_some_and(|of| of["properties"][key] == value);
        query.all("key").zip(query.all("value")).all(has)
    };
    let found = guard.state.versions(subject, query.flag("deleted")).rfind(has_all);
    Ok(Answer::json(body(guard.state, found.ok_or(RegistryError::NoSchema)?, query)?))
}

fn bare_text(body: VersionBody) -> Answer {
    Answer { status: 200, body: body.schema.text.into_bytes() }
}
