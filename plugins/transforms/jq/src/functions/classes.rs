//! The classes of characters and the case folding of Oniguruma, the library with which jq matches regular expressions.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, HirKind};

/// The characters of `\w` and `\b`. Between brackets, Oniguruma leaves out the six numbers.
const WORD: &str = r"\p{Alphabetic}\pM\d\p{Pc}²³¹¼½¾";

/// Returns the members of a POSIX class, as regex-syntax reads them between brackets.
pub(super) fn posix(name: &str) -> Option<&'static str> {
    Some(match name {
        "alnum" => r"\p{Alphabetic}\d",
        "alpha" => r"\p{Alphabetic}",
        "ascii" => r"\x00-\x7f",
        "blank" => r"\p{Zs}\t",
        "cntrl" => r"\p{Cc}",
        "digit" => r"\d",
        "graph" => r"[^\s\p{Cc}\p{Cn}]",
        "lower" => r"\p{Lowercase}",
        "print" => r"[^\s\p{Cc}\p{Cn}]\p{Zs}",
        "punct" => r"\pP\pS",
        "space" => r"\s",
        "upper" => r"\p{Uppercase}",
        "word" => r"\p{Alphabetic}\pM\d\p{Pc}",
        "xdigit" => "0-9A-Fa-f",
        _ => return None,
    })
}

/// Returns the same for `\p{NAME}`.
pub(super) fn property(name: &str, is_in_brackets: bool) -> String {
    match name.to_lowercase().replace([' ', '_', '-'], "").as_str() {
        "word" if !is_in_brackets => WORD.to_owned(),
        "punct" => r"\pP".to_owned(),
        other => posix(other).map_or_else(|| format!("\\p{{{name}}}"), str::to_owned),
    }
}

/// Returns the class with these members.
pub(super) fn class_of(members: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!("[{members}]")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        _ => None,
    }
}

pub(super) fn contains(class: &ClassUnicode, character: char) -> bool {
    let at = class.ranges().partition_point(|range| range.end() < character);
    class.ranges().get(at).is_some_and(|range| range.start() <= character)
}

pub(super) fn is_word(character: char) -> bool {
    static CLASS: LazyLock<ClassUnicode> = LazyLock::new(|| class_of(WORD).expect("the class is valid"));
    if character.is_ascii() {
        return character.is_ascii_alphanumeric() || character == '_';
    }
    contains(&CLASS, character)
}

/// Returns the letters that equal a character if case is ignored: `ss` for `ß`.
pub(super) fn folded(character: char) -> impl Iterator<Item = char> {
    character.to_lowercase().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

/// The characters that equal several letters if case is ignored, with those letters.
pub(super) static LIGATURES: LazyLock<Vec<(char, String)>> = LazyLock::new(|| {
    let blocks = ['\u{df}'..='\u{587}', '\u{1e96}'..='\u{1ffc}', '\u{fb00}'..='\u{fb17}'];
    let ligatures = blocks.into_iter().flatten().filter(|character| folded(*character).count() > 1);
    ligatures.map(|character| (character, folded(character).collect())).collect()
});
