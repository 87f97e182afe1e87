//! `millstream schema list` and `get`.

use clap::Args;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::RegistryAddress;
use super::file::{VersionChoice, version};
use crate::admin::registry::{Definition, RegistryClient, Version, path_of};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark};

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    address: RegistryAddress,

    /// List the versions of this subject
    subject: Option<String>,

    /// Also list subjects and versions that are soft-deleted
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    address: RegistryAddress,

    #[arg(required_unless_present = "id")]
    subject: Option<String>,

    /// A number, or latest [default: latest]
    #[arg(id = "number", value_name = "VERSION", value_parser = version)]
    version: Option<VersionChoice>,

    /// Print the schema with this id, which a record names
    #[arg(long, value_name = "N", conflicts_with = "subject")]
    id: Option<u32>,
}

pub(super) fn list(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let client = args.address.client()?;
    let subjects: Vec<String> = match &args.subject {
        Some(subject) => vec![subject.clone()],
        None => client.get(&format!("/subjects?deleted={}", args.deleted))?,
    };
    let mut rows = Vec::new();
    for subject in &subjects {
        rows.extend(rows_of(&client, subject, args)?);
    }
    if output.json() {
        return output.document(&rows);
    }
    if rows.is_empty() {
        return output.line("there are no subjects: `millstream schema register` adds one");
    }
    let mut table = Table::new(["SUBJECT", "VERSION", "ID", "FORMAT", "COMPATIBILITY", "DELETED"]);
    for row in &rows {
        let cells =
            ["subject", "version", "id", "format", "compatibility", "deleted"].map(|name| match &row[name] {
                Value::String(text) => text.clone(),
                Value::Bool(true) => "yes".to_owned(),
                Value::Bool(false) | Value::Null => "-".to_owned(),
                number => number.to_string(),
            });
        table.row(cells.each_ref().map(|cell| cell as _));
    }
    table.hide("DELETED", !args.deleted);
    output.line(table)
}

/// Returns a row for each version of a subject that the user has named, and else only for the latest one.
fn rows_of(client: &RegistryClient, subject: &str, args: &ListArgs) -> Result<Vec<Value>, Failure> {
    let live = client.versions(subject, false)?;
    let all = if args.deleted { client.versions(subject, true)? } else { live.clone() };
    let listed = match &args.subject {
        // The registry's error says why there is none.
        Some(_) if all.is_empty() => vec![client.version(subject, None)?.version],
        Some(_) => all,
        None => live.last().or(all.last()).copied().into_iter().collect(),
    };
    // A user may be allowed to read a subject, but not its settings.
    let config = client.get::<Value>(&format!("{}?defaultToGlobal=true", path_of("/config", subject)));
    let config = config.unwrap_or_default();
    let row = |number: i32| {
        let Version { id, definition, .. } = client.version(subject, Some(number))?;
        Ok(json!({
            "subject": subject, "version": number, "id": id, "format": definition.format,
            "compatibility": config["compatibilityLevel"], "deleted": !live.contains(&number),
        }))
    };
    listed.into_iter().map(row).collect()
}

pub(super) fn get(args: &GetArgs, output: &mut Output) -> Result<(), Failure> {
    let client = args.address.client()?;
    let (mut document, definition) = match (&args.subject, args.id) {
        (Some(subject), _) => {
            let Version { version, id, definition, .. } =
                client.version(subject, args.version.and_then(|of| of.0))?;
            (json!({"subject": subject, "version": version, "id": id}), definition)
        }
        (None, id) => (json!({"id": id}), client.get(&format!("/schemas/ids/{}", id.unwrap_or_default()))?),
    };
    let Definition { format, schema, references, .. } = definition;
    if output.json() {
        document["format"] = json!(format);
        document["schema"] = json!(schema);
        document["references"] = json!(references);
        return output.document(&document);
    }
    for reference in references {
        remark(format_args!("--reference {}={}:{}", reference.name, reference.subject, reference.version));
    }
    let is_compact_json =
        !schema.trim().contains('\n') && serde_json::from_str::<IgnoredAny>(&schema).is_ok();
    let text = if is_compact_json { indented(&schema) } else { schema };
    // Other control characters could control the terminal.
    output.line(text.trim_end().replace(|char: char| char.is_control() && !char.is_whitespace(), "\u{fffd}"))
}

/// Indents valid JSON. Numbers keep their digits, and members their order.
fn indented(json: &str) -> String {
    const DEPTH_MAX: usize = 40;
    let line_break = |depth: usize| format!("\n{}", "  ".repeat(depth.min(DEPTH_MAX)));
    let mut text = String::new();
    let mut depth = 0;
    let mut is_string = false;
    let mut chars = json.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\\' => text.extend([Some(char), chars.next()].into_iter().flatten()),
            _ if is_string || char == '"' => {
                is_string ^= char == '"';
                text.push(char);
            }
            '{' | '[' => {
                text.push(char);
                match chars.next_if(|next| matches!(next, '}' | ']')) {
                    Some(end) => text.push(end),
                    None => {
                        depth += 1;
                        text.push_str(&line_break(depth));
                    }
                }
            }
            '}' | ']' => {
                depth -= 1;
                text.push_str(&line_break(depth));
                text.push(char);
            }
            ',' => text.push_str(&format!(",{}", line_break(depth))),
            ':' => text.push_str(": "),
            _ if char.is_whitespace() => {}
            _ => text.push(char),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn json_is_indented_without_a_change_of_its_values() {
        let expected = "{\n  \"z\": \"a\\\",{ \",\n  \"a\": [\n    1.10,\n    []\n  ]\n}";
        assert_eq!(super::indented(r#"{"z":"a\",{ ", "a":[1.10,[]]}"#), expected);
    }
}
