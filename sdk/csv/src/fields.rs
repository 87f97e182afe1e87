//! Splits a line into its fields.

use std::borrow::Cow;

/// Splits a line at separators outside of quotes. A byte order mark before it and a carriage return after it are left
/// out.
pub fn fields(line: &str, separator: char) -> Result<Vec<Cow<'_, str>>, String> {
    let mut fields = Vec::new();
    let line = line.strip_prefix('\u{feff}').unwrap_or(line);
    let mut rest = line.strip_suffix('\r').unwrap_or(line);
    loop {
        let (field, behind) = match rest.strip_prefix('"') {
            Some(quoted) => unquoted(quoted, separator).ok_or_else(|| {
                format!("field {}: its quote does not end where the field does", fields.len() + 1)
            })?,
            None => {
                let end = rest.find(separator).unwrap_or(rest.len());
                (Cow::Borrowed(&rest[..end]), &rest[end..])
            }
        };
        fields.push(field);
        match behind.strip_prefix(separator) {
            Some(next) => rest = next,
            None => return Ok(fields),
        }
    }
}

/// Splits `quoted`, the text after an opening quote, into the field and the text after its closing quote. Returns
/// `None` unless that text is empty or begins with a separator.
fn unquoted(quoted: &str, separator: char) -> Option<(Cow<'_, str>, &str)> {
    let mut from = 0;
    loop {
        let end = from + quoted[from..].find('"')?;
        let behind = &quoted[end + 1..];
        if behind.starts_with('"') {
            from = end + 2;
            continue;
        }
        let field = &quoted[..end];
        let field = if from > 0 { field.replace("\"\"", "\"").into() } else { Cow::Borrowed(field) };
        return (behind.is_empty() || behind.starts_with(separator)).then_some((field, behind));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_split_at_separators_outside_of_quotes() {
        let split =
            |line| fields(line, ',').map(|fields| fields.iter().map(ToString::to_string).collect::<Vec<_>>());
        for (line, expected) in
            [("", vec![""]), ("a,,c", vec!["a", "", "c"]), (r#""a,b",c"#, vec!["a,b", "c"])]
        {
            assert_eq!(split(line), Ok(expected.into_iter().map(str::to_owned).collect()), "{line}");
        }
        assert_eq!(split(r#""say ""hi""",b"#), Ok(vec![r#"say "hi""#.to_owned(), "b".to_owned()]));
        for bad in [r#""a"#, r#"x,"a"b"#, r#"""""#] {
            assert!(split(bad).is_err(), "{bad}");
        }
    }
}
