//! YAML as a flat list of its scalars and collections, each with its bytes in the text.

use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle};

pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) range: Range<usize>,
    pub(super) line: u64,
    /// The number of collections around it.
    depth: usize,
    /// The text of a scalar, without quotes and escapes.
    pub(super) value: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(ScalarStyle),
    Alias,
    Mapping,
    List,
    End,
}

impl Item {
    pub(super) fn is_scalar(&self) -> bool {
        matches!(self.kind, Kind::Scalar(_))
    }

    pub(super) fn is_null(&self) -> bool {
        self.kind == Kind::Scalar(ScalarStyle::Plain) && ["", "~", "null"].contains(&self.value.as_str())
    }

    /// True if both are the same, apart from their quotes and positions.
    pub(super) fn means(&self, other: &Self) -> bool {
        (self.kind == other.kind || self.is_scalar() && other.is_scalar()) && self.value == other.value
    }
}

/// Returns the items of a text. The error is an offset and a message.
pub(super) fn items(text: &str) -> Result<Vec<Item>, (usize, String)> {
    let offset = |marker: &Marker| marker.byte_offset().unwrap_or_default();
    let (mut items, mut depth) = (Vec::new(), 0_usize);
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| (offset(error.marker()), error.info()))?;
        let (kind, value) = match event {
            Event::Scalar(value, style, ..) => (Kind::Scalar(style), value.into_owned()),
            Event::Alias(_) => (Kind::Alias, String::new()),
            Event::MappingStart(..) => (Kind::Mapping, String::new()),
            Event::SequenceStart(..) => (Kind::List, String::new()),
            Event::MappingEnd | Event::SequenceEnd => (Kind::End, String::new()),
            _ => continue,
        };
        depth = depth.saturating_sub(usize::from(kind == Kind::End));
        let range = offset(&span.start)..offset(&span.end);
        items.push(Item { kind, range, line: span.start.line() as u64, depth, value });
        depth += usize::from(matches!(kind, Kind::Mapping | Kind::List));
    }
    Ok(items)
}

/// Returns the indexes of the items of a top-level key and its value. Another item follows them.
pub(super) fn section(items: &[Item], key: &str) -> Option<Range<usize>> {
    items.first().filter(|root| root.kind == Kind::Mapping)?;
    let end = items.iter().position(|item| item.depth == 0 && item.kind == Kind::End)?;
    let nodes = (0..end).filter(|at| items[*at].depth == 1 && items[*at].kind != Kind::End);
    let mut keys = nodes.step_by(2).skip_while(|at| items[*at].value != key);
    Some(keys.next()?..keys.next().unwrap_or(end))
}
