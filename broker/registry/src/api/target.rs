//! Decodes the path and the query of a request.

use percent_encoding::percent_decode_str;

use crate::error::RegistryError;

/// The prefix of a subject in the default context, which is the only one.
const DEFAULT_CONTEXT: &str = ":.:";

pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(of, _)| of == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn get<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Python writes `True`. A name without a value counts as false, as in Confluent's registry.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Python's client writes this flag with an underscore.
    pub(super) fn is_deleted_only(&self) -> bool {
        self.flag("deletedOnly") || self.flag("deleted_only")
    }

    /// Returns the beginning of the subjects that a list selects. `:*:` stands for all contexts.
    pub(super) fn subject_prefix(&self) -> &str {
        let prefix = self.get("subjectPrefix").unwrap_or_default();
        prefix.strip_prefix(":*:").or_else(|| prefix.strip_prefix(DEFAULT_CONTEXT)).unwrap_or(prefix)
    }

    /// Returns the items that `offset` and `limit` select. A negative limit stands for none.
    pub(super) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Vec<T>, RegistryError> {
        let number = |name: &str| match self.get(name).map(str::parse::<i64>).transpose() {
            Ok(number) => Ok(number.and_then(|number| usize::try_from(number).ok())),
            Err(_) => Err(RegistryError::BadRequest(format!("{name} must be a whole number"))),
        };
        let (offset, limit) = (number("offset")?.unwrap_or(0), number("limit")?.unwrap_or(usize::MAX));
        Ok(items.into_iter().skip(offset).take(limit).collect())
    }
}

/// Returns the segments of the path, and the query.
pub(super) fn parse(target: &str) -> Result<(Vec<String>, Query), RegistryError> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut segments = Vec::new();
    for segment in path.trim_matches('/').split_terminator('/') {
        let segment = decoded(segment)?;
        segments.push(segment.strip_prefix(DEFAULT_CONTEXT).map_or_else(|| segment.clone(), str::to_owned));
    }
    if segments.len() > 2 && segments[..2] == ["contexts", "."] {
        segments.drain(..2);
    }
    // `/config/:.:` is the configuration of the default context.
    segments.pop_if(|last| last.is_empty());
    let mut pairs = Vec::new();
    for pair in query.replace('+', " ").split_terminator('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((decoded(name)?, decoded(value)?));
    }
    let query = Query(pairs);
    // Another context has ids of its own, so an answer from the default one would have the wrong schema.
    let has_context = |name: &str| name.starts_with(":.") && !name.starts_with(DEFAULT_CONTEXT);
    let is_below_context = segments.len() > 2 && segments[0] == "contexts";
    if is_below_context || segments.iter().map(String::as_str).chain(query.all("subject")).any(has_context) {
        return Err(RegistryError::Context);
    }
    Ok((segments, query))
}

/// Returns None for the latest version.
pub(super) fn version_number(text: &str) -> Result<Option<i32>, RegistryError> {
    match text.trim().parse() {
        Ok(-1) => Ok(None),
        Ok(number @ 1..) => Ok(Some(number)),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(RegistryError::InvalidVersion(text.to_owned())),
    }
}

fn decoded(text: &str) -> Result<String, RegistryError> {
    // The decoder passes on a `%` that lacks its two digits.
    let has_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(has_digits) => Ok(decoded.into_owned()),
        _ => Err(RegistryError::BadRequest("the URL has an invalid percent escape".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_escapes_of_utf8_are_decoded() {
        assert_eq!(decoded("a%2fb+%C3%A9%2541").ok().as_deref(), Some("a/b+é%41"));
        for text in ["%", "%4", "%+4", "%4g", "%%41", "%é", "%FF"] {
            assert!(decoded(text).is_err(), "{text}");
        }
    }
}
