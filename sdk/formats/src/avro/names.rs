//! Names and namespaces.

use super::types::Types;
use crate::error::shortened;
use crate::json::{Json, Members};

pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Returns the full name for a name that is written in a namespace.
pub(super) fn qualified(name: &str, namespace: &str) -> String {
    let namespace = namespace.trim_start_matches('.');
    match namespace.is_empty() || name.contains('.') {
        true => name.trim_start_matches('.').to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

/// Returns the full name that a record, an enum or a fixed defines.
pub(super) fn defined(object: Members<'_>, enclosing: &str) -> Option<String> {
    let namespace = object.get("namespace").and_then(Json::as_str).unwrap_or(enclosing);
    Some(qualified(object.get("name")?.as_str()?, namespace))
}

/// Returns the place of the type that a name refers to. As in Java, it may also be a type without a namespace.
pub(super) fn resolved(name: &str, namespace: &str, types: &Types) -> Option<usize> {
    types.places.get(&qualified(name, namespace)).or_else(|| types.places.get(name)).copied()
}

/// Returns the namespace of a full name, and the rest.
pub(super) fn split(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

pub(super) fn is_valid(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
}

/// Returns `orderId` for `order_id`.
pub(crate) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        camel.extend(word.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(word));
    }
    camel
}

/// Returns the first few names, for a message.
pub(super) fn listed<'n>(names: impl ExactSizeIterator<Item = &'n str>) -> String {
    const SHOWN_MAX: usize = 8;
    let more = (names.len() > SHOWN_MAX).then(|| "…".into());
    names.take(SHOWN_MAX).map(shortened).chain(more).collect::<Vec<_>>().join(", ")
}
