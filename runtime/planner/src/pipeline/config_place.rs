//! Finds the place in a pipeline's file of a mistake that a plugin reports in its configuration.
//!
//! The plugin's reason begins like `program:2:14: `, with the key of a text in `config`, and a line and a column in that
//! text. Keys inside each other, and indexes of lists, have dots between them.

use super::node::{self, Node, Value};
use super::problem::{Place, Problems};
use super::spec::PluginUse;
use super::yaml::yaml_options;

/// Returns the place that `reason` names, and the reason without line and column. `config` is the JSON that the plugin
/// got: a deployed version may have another configuration than the file.
pub fn locate(file: &str, used: &PluginUse, config: &str, reason: &str) -> Option<(Place, String)> {
    let (position, message) = reason.split_once(": ")?;
    let [column, line, key] = position.rsplitn(3, ':').collect::<Vec<_>>()[..] else { return None };
    let line = line.parse().ok()?;
    let column = column.parse().ok()?;
    let root = node::parse(file, yaml_options(), &mut Problems::new(""))?;
    let in_file = match used.config {
        Some(_) => inner(part_at(&root, used.place)?, "config")?,
        None => ["plugins", &used.name, "config"].into_iter().try_fold(&root, inner)?,
    };
    if serde_json::from_str(config).ok() != Some(in_file.to_json()) {
        return None;
    }
    let node = key.split('.').try_fold(in_file, inner)?;
    Some((place_in(file, node, line, column).unwrap_or(node.place), format!("{key:?}: {message}")))
}

/// Returns the place in the file of a place in the SQL that `node` has.
pub(super) fn place_in_sql(file: &str, node: &Node, place: millstream_sql::Place) -> Place {
    place_in(file, node, place.line as usize, place.column as usize).unwrap_or(node.place)
}

fn inner<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    match &node.value {
        Value::List(list) => list.get(key.parse::<usize>().ok()?),
        _ => node.get(key),
    }
}

/// Returns the mapping that names a plugin at this place.
fn part_at(node: &Node, place: Place) -> Option<&Node> {
    match &node.value {
        _ if inner(node, "plugin").is_some_and(|plugin| plugin.place == place) => Some(node),
        Value::Map(entries) => entries.iter().find_map(|(_, value)| part_at(value, place)),
        Value::List(list) => list.iter().find_map(|value| part_at(value, place)),
        _ => None,
    }
}

/// YAML indents and folds a text, which changes only its white space. So this counts the other characters.
fn place_in(file: &str, node: &Node, line: usize, column: usize) -> Option<Place> {
    let Value::String(text) = &node.value else { return None };
    let is_visible = |character: &char| !character.is_whitespace();
    let mut lines = text.split('\n');
    let above = lines.by_ref().take(line.checked_sub(1)?).flat_map(str::chars).filter(is_visible).count();
    let mut characters = lines.next()?.chars();
    let before = above + characters.by_ref().take(column.checked_sub(1)?).filter(is_visible).count();

    let written = file.get(node.span.start..)?;
    let count = text.chars().filter(is_visible).count();
    // A block may begin with a quote, too.
    let found = [None, Some('\''), Some('"')].into_iter().find_map(|quote| {
        let found: Vec<_> =
            unescaped(written, quote).filter(|(character, ..)| is_visible(character)).take(count).collect();
        found.iter().map(|(character, ..)| *character).eq(text.chars().filter(is_visible)).then_some(found)
    })?;
    let offset = found.get(before).map(|(_, start, _)| *start).or(found.last().map(|(.., end)| *end))?;
    let file_before = &file[..node.span.start + offset];
    let column = 1 + file_before.chars().rev().take_while(|character| *character != '\n').count();
    Some(Place { line: file_before.split('\n').count() as u64, column: column as u64 })
}

/// Returns the characters of a YAML text, each with the offsets of its start and its end.
fn unescaped(written: &str, quote: Option<char>) -> impl Iterator<Item = (char, usize, usize)> {
    let mut rest = quote.map_or(written, |quote| written.strip_prefix(quote).unwrap_or_default()).chars();
    std::iter::from_fn(move || {
        let start = written.len() - rest.as_str().len();
        let character = match (quote, rest.next()?) {
            (Some('\''), '\'') => rest.next()?,
            (Some('"'), '\\') => match rest.next()? {
                'n' | 'r' | 't' => ' ',
                'u' => {
                    char::from_u32(u32::from_str_radix(&rest.by_ref().take(4).collect::<String>(), 16).ok()?)?
                }
                escaped => escaped,
            },
            (_, character) => character,
        };
        Some((character, start, written.len() - rest.as_str().len()))
    })
}
