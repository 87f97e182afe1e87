//! The meaning of the records between two plugins, or in a topic.

use millstream_description::{Description, Groups, Kind, Takes};
use millstream_sql::InputKind;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Edge {
    /// `None` if nothing is known. Then they are events, unless their topic is compacted.
    pub(super) kind: Option<Kind>,
    /// True if each change has a header, at which a plugin for events stops.
    pub(super) is_marked: bool,
    /// True if a plugin may have given the rows other columns than those of their keys.
    pub(super) is_reshaped: bool,
    /// True if they have passed a compacted topic.
    pub(super) is_compacted: bool,
    /// The stage that drops rows of a table without deleting them, as `PIPELINE/STAGE`.
    pub(super) dropped_by: Option<String>,
    /// The same for records of an unknown kind, which a later stage may declare a table.
    pub(super) filtered_by: Option<String>,
    /// The field that a plugin could not compute, because it has no state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lacks: Option<String>,
    /// The reason for the kind, for messages.
    pub(super) cause: String,
}

impl Edge {
    /// Returns the records of several writers or topics together.
    pub(super) fn merged(edges: Vec<Self>, cause: &str) -> Self {
        let merged = match (
            &edges[..],
            edges.iter().filter(|edge| edge.has_changes()).min_by_key(|edge| edge.is_marked),
        ) {
            ([only], _) => only.clone(),
            (_, Some(changing)) => changing.clone().broken(cause),
            (_, None) => edges.iter().min_by_key(|edge| edge.kind.is_some()).cloned().unwrap_or_default(),
        };
        Self { lacks: edges.into_iter().find_map(|edge| edge.lacks), ..merged }
    }

    /// Returns the records of a topic, from the outputs of its writers and its stated kind.
    pub(super) fn of_topic(
        topic: &str,
        outputs: Vec<Self>,
        stated: Option<Kind>,
        is_compacted: bool,
    ) -> Self {
        let mut edge = Self::merged(outputs, &format!("topic {topic} has several writers"));
        edge.is_compacted |= is_compacted;
        match stated {
            Some(kind) => edge.stated(kind, format!("topic {topic} has \"kind: table\"")),
            None if edge.kind.is_none() && is_compacted => {
                Self { filtered_by: None, ..edge }.stated(Kind::Table, format!("topic {topic} is compacted"))
            }
            None => edge,
        }
    }

    /// Returns `None` if no query can read them.
    pub(super) fn for_query(&self) -> Option<InputKind> {
        match self.kind {
            None | Some(Kind::Events) => Some(InputKind::Events),
            Some(Kind::Table) => Some(InputKind::Table),
            Some(Kind::Updates) => None,
        }
    }

    pub(super) fn is_table(&self) -> bool {
        self.kind == Some(Kind::Table)
    }

    pub(super) fn has_changes(&self) -> bool {
        matches!(self.kind, Some(Kind::Table | Kind::Updates))
    }

    /// Returns what another pipeline may know: no names, because it may be another team's.
    pub(super) fn foreign(self, topic: &str) -> Self {
        let what = match (&self.dropped_by, self.kind) {
            (Some(_), _) => "a table without the deletes of dropped rows",
            (None, Some(Kind::Table)) => "a table",
            (None, Some(Kind::Updates)) => "updates whose keys don't identify their rows",
            (None, _) => "events",
        };
        let dropped_by = self.dropped_by.map(|_| "the part that drops them".to_owned());
        Self {
            cause: format!("another pipeline writes {what} to {topic}"),
            dropped_by,
            filtered_by: None,
            ..self
        }
    }

    /// No statement brings back deletes that were never written.
    pub(super) fn stated(self, kind: Kind, cause: String) -> Self {
        if kind == Kind::Table && self.dropped_by.is_some() {
            return self;
        }
        Self { kind: Some(kind), dropped_by: None, cause, ..self }
    }

    /// Returns the same records after their keys have ceased to identify rows.
    pub(super) fn broken(self, cause: &str) -> Self {
        if self.is_table() {
            Self { kind: Some(Kind::Updates), cause: cause.to_owned(), ..self }
        } else if self.dropped_by.is_some() && !self.cause.contains(cause) {
            Self { cause: format!("{cause}, and {}", self.cause), ..self }
        } else {
            self
        }
    }

    /// Returns the outputs of a plugin, if the host adds the deletes that it drops. `who` names it.
    pub(super) fn after(self, plugin: &Description, who: &str) -> Self {
        if let Some(kind) = plugin.writes {
            let what =
                if kind == Kind::Table { "a table" } else { "updates whose keys don't identify their rows" };
            return Self {
                kind: Some(kind),
                is_marked: plugin.marks_changes,
                cause: if kind == Kind::Events { String::new() } else { format!("{who} writes {what}") },
                ..Self::default()
            };
        }
        match plugin {
            _ if maps_rows(plugin) => Self {
                is_reshaped: self.is_reshaped || !(plugin.keeps_values || plugin.keeps_records),
                ..self
            },
            Description { groups: Some(Groups::Equal(_)), .. }
            | Description { takes: Takes::Changes, .. } => {
                self.broken(&format!("{who} selects among the changes of a table"))
            }
            Description { has_state: false, .. } => {
                Self { filtered_by: None, ..self }.broken(&format!("{who} changes the keys of a table"))
            }
            Description { has_state: true, .. } => Self::default(),
        }
    }
}

/// True if a plugin keeps keys, but perhaps not each record.
pub(super) fn may_drop(plugin: &Description) -> bool {
    maps_rows(&Description { takes: Takes::Any, ..plugin.clone() }) && !plugin.keeps_records
}

/// True if a plugin makes a table of a table, row by row.
pub(super) fn maps_rows(plugin: &Description) -> bool {
    plugin.takes == Takes::Any
        && plugin.writes.is_none()
        && plugin.groups.is_none()
        && !plugin.changes_keys()
        && (plugin.keeps_records || plugin.keys == millstream_description::Keys::Kept)
        && (!plugin.has_state || plugin.looks_up.is_some())
}
