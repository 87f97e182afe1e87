//! Lines like `level=info msg="it works" retry`.

use std::borrow::Cow;

use crate::value::{Fields, Value, quoted, shown};

/// Most fields of a line. Each one is compared with those before it.
const FIELDS_MAX: usize = 1000;

/// Parses a line. A name without a value is true. If a name is there twice, the last value counts.
pub(crate) fn parse(line: &str) -> Result<Fields<'_>, String> {
    let is_blank = |character: char| character.is_ascii_whitespace();
    let (mut fields, mut has_pair) = (Fields(Vec::new()), false);
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let end = rest.find(|character| is_blank(character) || "=\"".contains(character));
        let (name, after) = rest.split_at(end.unwrap_or(rest.len()));
        if name.is_empty() || after.starts_with('"') {
            return Err(format!("a name is expected at {}", quoted(&shown(rest))));
        }
        has_pair |= after.starts_with('=');
        let (value, after) = match (after.strip_prefix("=\""), after.strip_prefix('=')) {
            (Some(inner), _) => {
                let text = in_quotes(inner).filter(|(_, after)| after.chars().next().is_none_or(is_blank));
                let (text, after) =
                    text.ok_or_else(|| format!("the value of {} does not end with a quote", shown(name)))?;
                (Value::Text(text), after)
            }
            (None, Some(bare)) => {
                let (text, after) = bare.split_at(bare.find(is_blank).unwrap_or(bare.len()));
                (Value::Text(text.into()), after)
            }
            (None, None) => (Value::Json("true".into()), after),
        };
        match fields.get(name) {
            Some(earlier) => *earlier = value,
            None => fields.0.push((name, value)),
        }
        if fields.0.len() > FIELDS_MAX {
            return Err(format!("it has more than {FIELDS_MAX} fields"));
        }
        rest = after.trim_ascii_start();
    }
    if has_pair { Ok(fields) } else { Err(format!("there is no NAME=VALUE in {}", quoted(&shown(line)))) }
}

/// Reads a text up to its closing quote. Returns it, and the rest behind the quote.
fn in_quotes(inner: &str) -> Option<(Cow<'_, str>, &str)> {
    let (mut text, mut rest) = (String::new(), inner);
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\'])?);
        if let Some(after) = special.strip_prefix('"') {
            return Some((if text.is_empty() { plain.into() } else { (text + plain).into() }, after));
        }
        text.push_str(plain);
        // The escapes of JSON have these lengths. Any other backslash is itself, as in a path of Windows.
        let escape = [2, 6, 12].into_iter().find_map(|length| {
            let unescaped: String = serde_json::from_str(&format!("\"{}\"", special.get(..length)?)).ok()?;
            Some((unescaped, length))
        });
        let (unescaped, length) = escape.unwrap_or_else(|| ("\\".to_owned(), 1));
        text.push_str(&unescaped);
        rest = &special[length..];
    }
}
