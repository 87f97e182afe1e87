//! The templates of `millstream plugin new`, which are embedded in this binary.

use clap::ValueEnum;

use crate::input::units::word_of;

/// The name of the plugin in the templates.
const PLACEHOLDER: &str = "my-plugin";
/// Contains the part of the README about the language. It is not a file of the project.
const NOTES: &str = "NOTES.md";
/// Longest name of a plugin. Topics and files are named after it.
const NAME_CHARS_MAX: usize = 64;

/// The languages that have templates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, derive_more::Display)]
pub(crate) enum Language {
    Rust,
    #[display("TypeScript")]
    #[value(alias = "ts", alias = "typescript", alias = "javascript")]
    Js,
    Python,
    C,
    Go,
}

/// The purpose of a plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, derive_more::Display)]
pub(crate) enum Role {
    /// Maps records of topics to records of topics
    #[display("transform")]
    Transform,
    /// Counts the records of each key: a transform that keeps state
    #[display("transform with state")]
    Count,
    /// Produces records, and stores its position
    #[display("source")]
    Source,
    /// Works on records as a member of a consumer group
    #[display("sink")]
    Sink,
}

impl Role {
    /// Returns the world of the contract that the plugin implements, for languages that must name one. `plugin` is
    /// defined by the template itself, because it imports more than the role needs.
    fn world(self) -> &'static str {
        match self {
            Self::Transform => "transformer",
            Self::Count | Self::Source | Self::Sink => "plugin",
        }
    }
}

impl Language {
    fn folders(self, role: Role) -> Vec<String> {
        let of = |group: &str| format!("{group}/{}", word_of(role));
        let mut folders = vec![of("roles"), format!("{}/any", word_of(self)), of(&word_of(self))];
        match (self, role) {
            // The SDK contains the contract.
            (Self::Rust, _) => folders.push("sdk".to_owned()),
            (Self::Js | Self::Python | Self::Go, _) => folders.push(format!("{}/sdk", word_of(self))),
            (_, Role::Transform) => folders.push("wit".to_owned()),
            (_, Role::Count) => folders.extend(["wit".to_owned(), "state".to_owned(), of("worlds")]),
            (_, Role::Source | Role::Sink) => {
                folders.extend(["wit".to_owned(), "runners".to_owned(), of("worlds")])
            }
        }
        folders
    }
}

/// The name of a new plugin. It is valid as the name of a file, a topic, and a package of any language.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewName(pub(super) String);

impl std::str::FromStr for NewName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts_are_words = text.split('-').all(|part| {
            !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        });
        let begins_with_a_letter = text.starts_with(|first: char| first.is_ascii_lowercase());
        match parts_are_words && begins_with_a_letter && text.len() <= NAME_CHARS_MAX {
            true => Ok(Self(text.to_owned())),
            false => Err(
                "use at most 64 lower-case letters, digits and single hyphens, a letter first, like my-filter",
            ),
        }
    }
}

/// Returns the files of a new project, each as a path and a text.
pub(super) fn files(language: Language, role: Role, name: &NewName) -> Vec<(&'static str, String)> {
    let folder = |name: &String| millstream_templates::folder(name).expect("the build embeds each of these");
    let folders = language.folders(role);
    let all: Vec<(&str, &str)> = folders.iter().flat_map(folder).collect();
    let notes = all.iter().find(|(path, _)| *path == NOTES).map_or("", |(_, text)| text.trim_end());
    let language = language.to_string();
    let filled = |text: &str| {
        let text = text.replace("{notes}", notes);
        let text = text.replace("{language}", &language);
        text.replace("{world}", role.world()).replace(PLACEHOLDER, &name.0)
    };
    let files = all.into_iter().filter(|(path, _)| *path != NOTES);
    files.map(|(path, text)| (path, if is_template(path) { filled(text) } else { text.to_owned() })).collect()
}

/// The files of the SDK and of the contract contain braces that are not placeholders.
fn is_template(path: &str) -> bool {
    !["millstream/", "millstream-sdk/", "wit/"].iter().any(|folder| path.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_in_every_language() {
        let long = "a".repeat(NAME_CHARS_MAX + 1);
        for bad in ["", "-", "a-", "-a", "a--b", "A", "a_b", "a.b", "../a", "1a", "ä", "a b", long.as_str()]
        {
            assert!(bad.parse::<NewName>().is_err(), "{bad:?}");
        }
        for good in ["a", "my-filter", "x2", "a-1"] {
            assert_eq!(good.parse::<NewName>().map(|name| name.0).as_deref(), Ok(good));
        }
    }

    #[test]
    fn each_template_has_the_files_that_the_commands_need() {
        for (language, role) in Language::value_variants()
            .iter()
            .flat_map(|language| Role::value_variants().iter().map(move |role| (*language, *role)))
        {
            let files = files(language, role, &NewName("other".to_owned()));
            let what = format!("{language}, {role}");
            for needed in ["plugin.toml", "pipeline.yaml", "README.md", ".gitignore", "cases/"] {
                assert!(files.iter().any(|(path, _)| path.starts_with(needed)), "{what}: {needed}");
            }
            let has_contract = |file: &str| files.iter().any(|(path, _)| path.ends_with(file));
            assert!(has_contract("/types.wit"), "{what}: the contract");
            assert!(role != Role::Count || has_contract("/stores.wit"), "{what}: the contract for state");
            let is_runner = matches!(role, Role::Source | Role::Sink);
            assert!(!is_runner || has_contract("/tcp.wit"), "{what}: the contract for TCP");
            for (path, text) in &files {
                for left in [PLACEHOLDER, "{notes}", "{language}", "{world}"] {
                    assert!(!is_template(path) || !text.contains(left), "{what}: {path} has {left}");
                }
                assert_eq!(files.iter().filter(|(other, _)| other == path).count(), 1, "{what}: {path}");
            }
        }
    }
}
