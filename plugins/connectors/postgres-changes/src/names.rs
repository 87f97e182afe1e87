//! The names of the captured tables and of their topics, as far as the configuration has them.

use millstream_sdk::run::copies;

use crate::config::{Config, TableConfig};

/// Returns the tables without asking the server. A name without a schema is taken to be in `public`.
pub(crate) fn captured(config: &Config) -> Vec<copies::Table> {
    let table = |wanted: &TableConfig| {
        let mut parts = identifiers(&wanted.name);
        let name = parts.pop().unwrap_or_default();
        let schema = parts.pop().unwrap_or_else(|| "public".to_owned());
        copies::Table { topic: topic(config, wanted, &schema, &name).unwrap_or_default(), schema, name }
    };
    config.tables.iter().map(table).collect()
}

/// Returns the topic of a table, or `None` for the first of `to`.
pub(crate) fn topic(config: &Config, wanted: &TableConfig, schema: &str, name: &str) -> Option<String> {
    let template = wanted.topic.as_ref().or(config.topic.as_ref())?;
    Some(template.replace("{schema}", &in_topic(schema)).replace("{table}", &in_topic(name)))
}

/// Replaces the characters that the name of a topic can't have.
fn in_topic(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '.' | '-'), "_")
}

/// Splits a name as SQL writes it at its dots.
fn identifiers(name: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut is_quoted = false;
    let mut letters = name.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if is_quoted && letters.next_if_eq(&'"').is_some() => part.push('"'),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => part.push(letter),
            '.' => parts.push(std::mem::take(&mut part)),
            _ if letter.is_ascii_whitespace() => {}
            _ => part.push(letter.to_ascii_lowercase()),
        }
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_in_sql() {
        assert_eq!(identifiers("Orders"), ["orders"]);
        assert_eq!(identifiers(r#" Shop . "A ""b"".c""#), ["shop", r#"A "b".c"#]);
    }
}
