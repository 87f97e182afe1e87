//! Reads an exception of JavaScript from the panic with which componentize-qjs reports it.

/// Begins the exception, in the `Debug` form of Rust: `Exception { message: Some("…"), stack: Some("…") }`.
const EXCEPTION: &str = "Exception { message: ";
/// Begins the panic about a value that does not fit the contract. It does not have the value.
const WRONG_VALUE: &str = "invalid variant: Error(FromJs {";

/// Returns the text and the line of an exception, and its stack. `stderr` is the end of the plugin's standard error.
pub(super) fn exception(stderr: &str) -> Option<(String, Vec<String>)> {
    if stderr.starts_with(WRONG_VALUE) {
        let message = format!(
            "JavaScript threw or returned a value that the contract does not have: `throw new Error(\"…\")` shows a \
             text and its line ({stderr})"
        );
        return Some((message, Vec::new()));
    }
    let (_, rest) = stderr.split_once(EXCEPTION)?;
    let (text, rest) = rest.strip_prefix("Some(\"").map_or((String::new(), rest), unquoted);
    let stack = rest.split_once("stack: Some(\"").map(|(_, stack)| unquoted(stack).0).unwrap_or_default();
    // Frames are like `at parse (native)` and `at check (/plugin.js:7:12)`.
    let frames = stack.lines().filter_map(|frame| frame.trim().strip_prefix("at "));
    let frames: Vec<String> = frames.map(|frame| frame.replacen("(/", "(", 1)).collect();
    let place = frames.iter().find_map(|frame| {
        let (function, place) = frame.strip_suffix(')')?.rsplit_once(" (")?;
        place.contains(':').then(|| format!(" at {place}, in {function}"))
    });
    let text = if text.is_empty() { "an error without a text".to_owned() } else { text.replace('\n', " ") };
    Some((format!("{text}{} (uncaught JavaScript exception)", place.unwrap_or_default()), frames))
}

/// Splits the text after an opening quote into the string and the rest. The closing quote may have been cut off.
fn unquoted(quoted: &str) -> (String, &str) {
    let (mut text, mut characters) = (String::new(), quoted.chars());
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => match characters.next() {
                Some('n') => text.push('\n'),
                Some('r' | 't') => text.push(' '),
                Some(plain @ ('"' | '\'' | '\\')) => text.push(plain),
                other => text.extend(['\\'].into_iter().chain(other)),
            },
            _ => text.push(character),
        }
    }
    (text, characters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_and_the_line_come_first() {
        let stderr = r#"Failed to call 'transform': Value(Exception( Exception { message: Some("no \"id\"\nhere"), stack: Some("    at <input>:1:2\n    at parse (native)\n    at check (/plugin.js:50:174)\n    at transformBatch (/plugin.js:22:27)\n") }) )"#;
        let (message, frames) = exception(stderr).unwrap();
        assert_eq!(message, "no \"id\" here at plugin.js:50:174, in check (uncaught JavaScript exception)");
        assert_eq!(frames[2..], ["check (plugin.js:50:174)", "transformBatch (plugin.js:22:27)"]);
        let cut = exception(r#"Exception { message: Some("very long"#).unwrap();
        assert_eq!(cut, ("very long (uncaught JavaScript exception)".to_owned(), Vec::new()));
        assert_eq!(exception("index out of bounds"), None);
    }

    #[test]
    fn a_thrown_string_is_explained() {
        let stderr = r#"invalid variant: Error(FromJs { from: "string", to: "variant", message: None })"#;
        assert!(exception(stderr).unwrap().0.contains("throw new Error"));
    }
}
