//! Options and errors of YAML files that users write: version 1.2, in which `no`, `on` and `y` are text.

use std::borrow::Cow;

use serde_saphyr::{DefaultMessageFormatter, Error, MessageFormatter, Options};

use super::invisible;

/// Words that the YAML library has for programmers, and those for the author of a file.
const WORDS: [(&str, &str); 2] =
    [("expected sequence start", "expected a list"), ("expected mapping start", "expected a mapping")];

/// The messages of the YAML library, without its advice to programmers about duplicate keys.
pub(super) struct PlainMessages;

impl MessageFormatter for PlainMessages {
    fn format_message<'a>(&self, error: &'a Error) -> Cow<'a, str> {
        match error {
            Error::DuplicateMappingKey { key: Some(key), .. } => {
                format!("duplicate mapping key: {key}").into()
            }
            Error::DuplicateMappingKey { key: None, .. } => "duplicate mapping key".into(),
            _ => DefaultMessageFormatter.format_message(error),
        }
    }
}

/// Returns the options for reading all files that users write: pipelines, test cases of plugins, configurations.
///
/// Numbers with a leading zero or an underscore are also text, so that a postal code keeps its zero.
#[must_use]
pub fn yaml_options() -> Options {
    serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
    }
}

/// Describes an error in the text of a file that was read straight into its type.
#[must_use]
pub fn yaml_error(error: &Error, text: &str) -> String {
    let reason = error.render_with_formatter(&PlainMessages);
    let reason = WORDS.into_iter().fold(reason, |text, (word, plain)| text.replace(word, plain));
    match invisible::find(text).first() {
        Some((place, message)) => format!("line {}: {message}; {}. {reason}", place.line, invisible::REMEDY),
        None => invisible::visible(&reason),
    }
}

/// Returns the options for pipelines that an older release has applied. It read them as YAML 1.1, in which `no` means
/// false.
pub(super) fn yaml_1_1_options() -> Options {
    serde_saphyr::options! { strict_booleans: false }
}
