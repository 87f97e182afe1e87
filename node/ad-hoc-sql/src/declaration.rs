//! Writes the declarations of inputs, and the pipeline of a query, as YAML.

use millstream_sql::{InputKind, Query};

use super::input::OpenInput;

/// Returns the entry of an input below `topics`.
pub fn topic_entry(name: &str, open: &OpenInput) -> String {
    let kind = if open.input.kind == InputKind::Table { "    kind: table\n" } else { "" };
    format!("  {}:\n{kind}    columns: {}\n", scalar(name), scalar(&open.input.columns.to_string()))
}

/// Returns a pipeline that keeps the result of a query in the topic `name`.
pub fn pipeline_file(name: &str, text: &str, query: &Query, inputs: &[OpenInput]) -> String {
    let name = scalar(name);
    let mut file = format!("pipeline: {name}\n\nstages:\n  query:\n    sql: |\n");
    for line in text.trim().lines().flat_map(|line| line.split('\r')) {
        file += &format!("      {line}\n");
    }
    let read = |open: &OpenInput| match open.input.kind {
        InputKind::Events => None,
        InputKind::StatedEvents => Some(format!("{}: events", scalar(&open.name))),
        InputKind::Table => Some(format!("{}: table", scalar(&open.name))),
    };
    let kinds: Vec<String> = inputs.iter().filter_map(read).collect();
    if !kinds.is_empty() {
        file += &format!("    read: {{{}}}\n", kinds.join(", "));
    }
    file += &format!("    to: {name}\n\ntopics:\n");
    for open in inputs.iter().filter(|open| open.is_inferred && !open.input.columns.columns.is_empty()) {
        file += "  # These types are inferred from records: check them.\n";
        file += &topic_entry(&open.name, open);
    }
    let settings = if query.is_table { "\n    config: {cleanup.policy: compact}" } else { " {}" };
    format!("{file}  {name}:{settings}\n")
}

/// Quotes a text unless YAML reads it as it is. The names of fields are from producers, and must not become variables.
fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && text.chars().all(|next| next.is_alphanumeric() || " _-.,()\"".contains(next))
        && !["true", "false", "null"].contains(&text.to_lowercase().as_str());
    if is_plain {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string().replace("${", "\\u0024{")
    }
}
