//! Finds the copies of a field in a captured change, so that masking the field leaves none of them readable.
//!
//! Debezium's envelope has a column in `after`, in `before`, and in the record's key. A plain row has it in the key.
//! Kafka Connect's JSON converter may wrap the key, the value or both in `{schema, payload}`.

pub mod debezium;
pub mod deletes;
pub mod envelope;
mod key_copies;

use millstream_sdk::{Error, JsonObject, Position, Record, Result};

pub use key_copies::KeyCopies;
/// Sinks must still recognize this value after a mask.
pub use millstream_sdk::description::UNCHANGED;
/// The header of all records of `builtin:postgres-changes`, also after a plugin has flattened their envelope.
const OP_HEADER: &str = "cdc.op";

const PAYLOAD: &str = "payload";

/// A field that a configuration names.
pub struct Field {
    /// The path as it is configured.
    pub path: String,
    /// The path begins with Kafka Connect's `payload`.
    is_wrapped: bool,
    /// The path inside `after` or `before`, and the same path in a wrapped key.
    column: Option<[String; 2]>,
    /// The path of the same column in the other one of the two.
    twin: Option<String>,
    is_twin_named: bool,
    /// The path of `op`, if the envelope lies inside the value, as behind a join.
    inner_op: Option<String>,
    /// The path in `after`, if the configuration names only the one in `before`.
    unnamed_after: Option<String>,
    /// The paths that the field would have in an envelope or a wrapper, unless the configuration names one.
    inner_paths: Vec<String>,
}

impl Field {
    /// Returns the field with this path. `named` has all paths of the configuration. With `only_before`, a path in
    /// `before` may leave the new row as it is.
    pub fn new(path: &str, named: &[String], only_before: bool) -> Self {
        let dotted = |path: &str| path.trim_start_matches('/').replace('/', ".");
        let is_named = |path: &String| named.iter().any(|name| dotted(name) == dotted(path));
        let mut unnamed_after = None;
        let split = path.strip_prefix('/').unwrap_or(path).split_once(['.', '/']);
        let wrapped = split.filter(|(first, _)| *first == PAYLOAD).map(|(_, rest)| rest);
        let (column, twin) = match wrapped.map_or(split, |rest| rest.split_once(['.', '/'])) {
            Some(("after", column)) => (Some(column), Some(path.replacen("after", "before", 1))),
            Some(("before", column)) if named.contains(&path.replacen("before", "after", 1)) => {
                (Some(column), Some(path.replacen("before", "after", 1)))
            }
            Some(("before", _)) if !only_before => {
                unnamed_after = Some(path.replacen("before", "after", 1)).filter(|after| !is_named(after));
                (None, None)
            }
            _ => (None, None),
        };
        let inner = |row: &str, other: &str| {
            [".", "/"].into_iter().filter(|_| twin.is_none()).find_map(|dot| {
                let (outer, column) = path.split_once(&format!("{dot}{row}{dot}"))?;
                Some(([outer, "op"].join(dot), [outer, other, column].join(dot)))
            })
        };
        let (mut inner_op, inner_twin) = inner("after", "before").unzip();
        if inner_op.is_none() && unnamed_after.is_none() && !only_before {
            let parents = |path: &str| dotted(path) + ".";
            let is_masked = |path: &str| named.iter().any(|name| parents(path).starts_with(&parents(name)));
            (inner_op, unnamed_after) =
                inner("before", "after").filter(|(_, after)| !is_masked(after)).unzip();
        }
        let twin = twin.or(inner_twin);
        let is_twin_named =
            twin.as_ref().is_some_and(|twin| named.contains(twin) || (inner_op.is_some() && is_named(twin)));
        let column = column.map(|column| [column.to_owned(), format!("{PAYLOAD}.{column}")]);
        let inner = ["after", "before", PAYLOAD, "payload.after", "payload.before"]
            .map(|outer| format!("{outer}.{}", dotted(path)));
        let inner_paths = if inner.iter().any(is_named) { Vec::new() } else { inner.into() };
        Self {
            path: path.to_owned(),
            is_wrapped: wrapped.is_some(),
            column,
            twin,
            is_twin_named,
            inner_op,
            unnamed_after,
            inner_paths,
        }
    }

    /// Returns true if the path leads to a column of an envelope.
    pub fn is_column(&self) -> bool {
        self.twin.is_some()
    }

    /// Returns an error if the value is a change that has the field where the path does not lead. `is_change` is the
    /// result of [`has_inner_row`].
    pub fn check_reach(
        &self,
        record: &Record<'_>,
        value: &mut JsonObject<'_>,
        is_change: bool,
    ) -> Result<()> {
        if !is_change && self.inner_op.is_none() {
            return Ok(());
        }
        let path = &self.path;
        if let Some(after) =
            self.unnamed_after.as_ref().filter(|after| self.has_envelope(value) && has(value, after))
        {
            return Err(halt(
                record,
                format!(
                    "{path:?} would stay readable as {after:?}: name that too, or set `only_before: true`"
                ),
            ));
        }
        match self.inner_paths.iter().find(|inner| is_change && has(value, inner)) {
            Some(inner) if !has(value, path) => Err(halt(
                record,
                format!(
                    "the record has no field {path:?}, and {inner:?} would stay readable: name that path"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the path of the field's copy in an envelope, unless the configuration names that itself.
    pub fn twin(&self, value: &mut JsonObject<'_>) -> Option<&str> {
        self.twin.as_deref().filter(|_| !self.is_twin_named).filter(|_| self.has_envelope(value))
    }

    /// Returns true if the path leads through an envelope, which may lie inside the value.
    fn has_envelope(&self, value: &mut JsonObject<'_>) -> bool {
        match &self.inner_op {
            Some(op) => has(value, op),
            None => self.is_envelope(value),
        }
    }

    /// Returns one path for both copies of a column: the one in `after` if the configuration names both.
    pub fn common_path(&self) -> &str {
        let named = self.twin.as_deref().filter(|_| self.is_twin_named);
        named.map_or(&self.path, |twin| twin.min(&self.path))
    }

    /// Returns the path of the field's copy in the key of a change. A tombstone has no `value`.
    pub fn in_key(&self, record: &Record<'_>, value: Option<&JsonObject<'_>>) -> Option<&str> {
        let paths = match &self.column {
            Some(column) if value.is_none_or(|value| self.is_envelope(value)) => column.as_slice(),
            _ => record.header(OP_HEADER).map(|_| std::slice::from_ref(&self.path))?,
        };
        let mut key = key(record)?;
        paths.iter().map(String::as_str).find(|path| has(&mut key, path))
    }

    /// Returns true if the value is an envelope, or a wrapped tombstone, in the form that the path expects.
    fn is_envelope(&self, value: &JsonObject<'_>) -> bool {
        let is_inside =
            |json: &str| json == "null" || JsonObject::parse(json).is_ok_and(|inner| is_plain(&inner));
        if self.is_wrapped { value.get(PAYLOAD).is_some_and(is_inside) } else { is_plain(value) }
    }
}

/// Returns a record's key if it is a JSON object.
pub fn key<'a>(record: &Record<'a>) -> Option<JsonObject<'a>> {
    JsonObject::parse(
        std::str::from_utf8(record.key().filter(|key| key.trim_ascii_end().ends_with(b"}"))?).ok()?,
    )
    .ok()
}

/// Returns true for an envelope, and for Kafka Connect's wrapper.
pub fn has_inner_row(value: &JsonObject<'_>) -> bool {
    is_plain(value) || (value.get(PAYLOAD).is_some() && value.get("schema").is_some())
}

/// Returns true for an envelope without a wrapper.
fn is_plain(value: &JsonObject<'_>) -> bool {
    value.get("op").is_some()
        && value.get("source").or_else(|| value.get("before").and(value.get("after"))).is_some()
}

fn has(object: &mut JsonObject<'_>, path: &str) -> bool {
    let mut is_found = false;
    let searched = object.change_path(path, |_, _| {
        is_found = true;
        Ok(())
    });
    searched.is_ok() && is_found
}

/// Stops the plugin. One producer's record must not stop an ingest, so that rejects it.
fn halt(record: &Record<'_>, reason: String) -> Error {
    if record.position() == Position::Ingest { Error::reject(reason) } else { Error::stop(reason) }
}
