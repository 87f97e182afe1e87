//! The types that a file declares for its queries: the `columns` of topics, and `functions`.

use millstream_sql::{Column, Columns, Signature, SqlError, parse_columns, parse_type};

use super::super::config_place::place_in_sql;
use super::super::fields::{Fields, string};
use super::super::node::{Node, Value};
use super::super::plan::Step;
use super::super::problem::{Place, Problems};
use super::PluginUse;

/// A transform that queries can call.
#[derive(Debug, Clone)]
pub struct FunctionSpec {
    pub name: String,
    pub plugin: PluginUse,
    pub signature: Signature,
}

pub(super) fn function(
    file: &str,
    name: &str,
    place: Place,
    node: &Node,
    problems: &mut Problems,
) -> Option<FunctionSpec> {
    let is_word = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if !is_word || !name.starts_with(char::is_alphabetic) {
        let remedy = "use a-z, 0-9 and \"_\", and begin with a letter".to_owned();
        problems.error(place, format!("{name:?} is not a valid name for a function"), Some(remedy));
    }
    let mut fields = Fields::of(node, &format!("function {name:?}"), problems)?;
    let [plugin, takes, returns] = ["plugin", "takes", "returns"].map(|key| fields.require(key, problems));
    let config = fields.take("config").map(Node::to_json);
    fields.finish(problems);
    let arguments = columns(file, takes?, "\"takes\"", problems)?;
    if let Some(argument) = arguments.not_null.iter().chain(&arguments.key).next() {
        let message =
            format!("argument {argument:?} has a constraint, but a function is called for nulls, too");
        problems.error(takes?.place, message, Some("delete it, and leave out nulls with WHERE".to_owned()));
    }
    let takes = arguments.columns;
    let returns = parsed(file, returns?, "\"returns\"", parse_type, problems)?;
    let mut step = Step { is_function: true, ..Step::default() };
    step.description.keeps_time = true;
    let plugin =
        PluginUse { name: string(plugin?, "\"plugin\"", problems)?, place: plugin?.place, config, step };
    Some(FunctionSpec { name: name.to_owned(), plugin, signature: Signature { takes, returns } })
}

/// Reads a list of columns as in CREATE TABLE, or a mapping from their names to their types.
pub(super) fn columns(file: &str, node: &Node, what: &str, problems: &mut Problems) -> Option<Columns> {
    let Value::Map(entries) = &node.value else { return parsed(file, node, what, parse_columns, problems) };
    let mut all = Columns::default();
    for (key, node) in entries {
        let one = parsed(file, node, &format!("the type of {:?}", key.name), parse_unnamed, problems)?;
        let [Column { ty, .. }] = one.columns[..] else {
            problems.error(node.place, format!("column {:?} has several types", key.name), None);
            return None;
        };
        all.columns.push(Column { name: key.name.clone(), ty });
        all.key.extend((!one.key.is_empty()).then(|| key.name.clone()));
        all.key_has_nulls |= one.key_has_nulls;
        all.not_null.extend((!one.not_null.is_empty()).then(|| key.name.clone()));
    }
    Some(all)
}

/// Parses a type with its constraints, such as `bigint primary key`.
fn parse_unnamed(text: &str) -> Result<Columns, SqlError> {
    parse_columns(&format!("c\n{text}")).map_err(|mut error| {
        error.place.line = error.place.line.saturating_sub(1);
        error
    })
}

fn parsed<T>(
    file: &str,
    node: &Node,
    what: &str,
    parse: fn(&str) -> Result<T, SqlError>,
    problems: &mut Problems,
) -> Option<T> {
    let parsed = parse(&string(node, what, problems)?);
    parsed
        .map_err(|error| problems.error(place_in_sql(file, node, error.place), error.message, error.remedy))
        .ok()
}
