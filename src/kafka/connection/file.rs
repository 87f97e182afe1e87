//! The file of `--client-config`: settings of librdkafka, as `kcat -F` reads them, or Java's `client.properties`.
//!
//! If a file has a setting that only Java's clients know, it is read as Java reads it, with escapes and continued
//! lines. In other files a backslash is an ordinary character, for example in a password. Both kinds may have a byte
//! order mark, spaces around names, and quotes around values.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use millstream_auth::{Property, parse_properties};
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;

use super::settings::Setting;
use super::{java, oauth};
use crate::input::text::read_settings;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

/// Larger files hold no settings. A file of settings may contain certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Permission of all users to read a file.
const READABLE_BY_ALL: u32 = 0o004;

/// Ends of the names of settings that are secrets.
const SECRETS: [&str; 5] = ["password", "passphrase", "secret", "key.pem", "user.info"];

/// Beginnings of settings about the schema registry, which `registry` reads from the file.
const OF_OTHERS: [&str; 2] = ["schema.registry.", "basic.auth."];

/// A mistake in the file. The message has no value, which may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) reason: String,
}

/// Reads the settings of a file in the terms of librdkafka, and also returns all its properties as they are written.
pub(super) fn read(path: &Path) -> Result<(Vec<Setting>, Vec<Property>), Failure> {
    let unreadable = Failure::reading(path);
    let wrong = |reason: String| Failure::Usage(format!("{}: {reason}", path.display()));
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    let text = read_settings(file.take(FILE_BYTES_MAX + 1)).map_err(unreadable)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(wrong(format!("it is larger than {FILE_BYTES_MAX} bytes: is it a file of settings?")));
    }
    let settings = parse(&text).map_err(|mistake| wrong(mistake.to_string()))?;
    let properties = properties(&text).map_err(|mistake| wrong(mistake.to_string()))?;
    let names = settings.iter().map(|setting| &setting.name);
    let mut names = names.chain(properties.iter().map(|property| &property.key).filter(|key| !is_ours(key)));
    let has_secret = names.any(|name| SECRETS.iter().any(|end| name.ends_with(end)))
        || properties.iter().any(|property| property.value.contains("clientSecret"));
    if has_secret && metadata.is_file() && metadata.mode() & READABLE_BY_ALL != 0 {
        let path = path.display();
        remark(format_args!("every user can read the secrets in {path}: `chmod 600 {path}`"));
    }
    Ok((settings, properties))
}

fn parse(text: &str) -> Result<Vec<Setting>, Mistake> {
    let properties = properties(text)?;
    let properties = if is_java(text) { java::translate(properties)? } else { properties };
    properties.into_iter().filter(|property| is_ours(&property.key)).map(checked).collect()
}

fn properties(text: &str) -> Result<Vec<Property>, Mistake> {
    if !is_java(text) {
        return lines(text).map(|(line, text)| literal(line, text).map(without_quotes)).collect();
    }
    let parsed = parse_properties(text);
    let parsed = parsed.map_err(|error| Mistake { line: error.line(), reason: error.to_string() })?;
    Ok(parsed.into_iter().map(without_quotes).collect())
}

fn is_java(text: &str) -> bool {
    lines(text).any(|(_, line)| java::is_java_only(name_and_rest(line).0))
}

/// Returns true if librdkafka gets the setting.
fn is_ours(name: &str) -> bool {
    !oauth::is_setting(name) && !OF_OTHERS.iter().any(|start| name.starts_with(start))
}

/// Returns the lines that are neither empty nor comments, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', '!']))
}

fn name_and_rest(line: &str) -> (&str, &str) {
    let end = line.find(|character: char| character.is_whitespace() || matches!(character, '=' | ':'));
    line.split_at(end.unwrap_or(line.len()))
}

/// Reads a line of librdkafka's settings.
fn literal(number: usize, line: &str) -> Result<Property, Mistake> {
    let (name, rest) = name_and_rest(line);
    let value = rest.trim_start().strip_prefix(['=', ':']).filter(|_| !name.is_empty());
    let Some(value) = value else {
        return Err(Mistake { line: number, reason: "write it as name=value".to_owned() });
    };
    // `kcat -F` takes these two escapes, which Java's programs write into files.
    let value = value.trim_start().replace("\\:", ":").replace("\\=", "=");
    Ok(Property { key: name.to_owned(), value, line: number })
}

/// Removes the quotes around the whole value.
fn without_quotes(mut property: Property) -> Property {
    let inner = |quote: char| property.value.strip_prefix(quote).and_then(|value| value.strip_suffix(quote));
    if let Some(value) = inner('"').or_else(|| inner('\'')).map(str::to_owned) {
        property.value = value;
    }
    property
}

/// Returns the setting if librdkafka accepts it.
fn checked(Property { key, mut value, line }: Property) -> Result<Setting, Mistake> {
    // Java's way to turn the check of the host name off.
    if key == "ssl.endpoint.identification.algorithm" && value.is_empty() {
        value = "none".to_owned();
    }
    match ClientConfig::new().set(&key, &value).create_native_config() {
        Ok(_) => Ok(Setting::new(&key, &value)),
        Err(KafkaError::ClientConfig(_, reason, ..)) => {
            Err(Mistake { line, reason: format!("{key}: {reason}") })
        }
        Err(error) => Err(Mistake { line, reason: format!("{key}: {error}") }),
    }
}

#[cfg(test)]
mod tests;
