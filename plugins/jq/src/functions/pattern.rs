//! Translates jq's regular expressions for regex-lite, whose classes and case folding know only ASCII.
//!
//! A class like `\w` becomes a list of ranges. The list has only the blocks of Unicode that texts have used so far, so
//! it is short, and no table is needed.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::RangeInclusive;

/// Characters in a block.
pub(super) const BLOCK: u32 = 128;

type Class = fn(char) -> bool;

const POSIX_CLASSES: [(&str, Class); 6] = [
    ("[:alpha:]", char::is_alphabetic),
    ("[:alnum:]", char::is_alphanumeric),
    ("[:upper:]", char::is_uppercase),
    ("[:lower:]", char::is_lowercase),
    ("[:space:]", char::is_whitespace),
    ("[:word:]", is_word),
];

pub(super) fn is_word(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '\u{300}'..='\u{36f}')
}

/// The texts that a translation is for.
#[derive(Clone, Default)]
pub(super) struct Texts {
    /// The numbers of their blocks, except for that of ASCII.
    pub(super) blocks: BTreeSet<u32>,
    /// Their only line break is at their end. In jq, `$` also matches before it.
    pub(super) are_lines: bool,
}

#[derive(Default)]
pub(super) struct Translation {
    pub(super) pattern: String,
    /// The pattern has `\b` or `\B`, which regex-lite decides by ASCII alone.
    pub(super) has_boundary: bool,
    /// The pattern may treat `_` differently from a letter beyond ASCII.
    pub(super) tells_letters_apart: bool,
}

struct Translator<'t> {
    rest: &'t str,
    texts: &'t Texts,
    ignores_case: bool,
    done: Translation,
}

pub(super) fn translate(pattern: &str, ignores_case: bool, texts: &Texts) -> Translation {
    let ignores_case = ignores_case || pattern.starts_with("(?i)");
    let mut translator = Translator { rest: pattern, texts, ignores_case, done: Translation::default() };
    while !translator.rest.is_empty() {
        translator.item();
    }
    translator.done
}

impl Translator<'_> {
    fn item(&mut self) {
        if let Some(class) = self.class() {
            self.done.pattern.push('[');
            self.push_class(class);
            return self.done.pattern.push(']');
        }
        let name_end = self.rest.strip_prefix("(?<").and_then(|name| name.find('>'));
        if let Some(end) = name_end {
            return self.copy("(?<>".len() + end);
        }
        self.done.has_boundary |= self.rest.starts_with("\\b") || self.rest.starts_with("\\B");
        match self.rest.chars().next() {
            Some('[') => self.brackets(),
            Some('$') if self.texts.are_lines => {
                self.rest = &self.rest[1..];
                self.done.pattern.push_str("(?m:$)");
            }
            Some(letter) if !letter.is_ascii() => {
                self.done.pattern.push('[');
                self.character();
                self.push_other_cases(letter..=letter);
                self.done.pattern.push(']');
            }
            _ => _ = self.character(),
        }
    }

    fn brackets(&mut self) {
        self.copy(if self.rest.starts_with("[^") { 2 } else { 1 });
        let mut is_first = true;
        while !self.rest.is_empty() && (std::mem::take(&mut is_first) || !self.rest.starts_with(']')) {
            let posix = POSIX_CLASSES.iter().find(|(name, _)| self.rest.starts_with(name));
            if let Some((name, class)) = posix {
                self.rest = &self.rest[name.len()..];
                self.done.tells_letters_apart = true;
                self.push_class(*class);
            } else if let Some(end) = self.rest.strip_prefix("[:").and_then(|name| name.find(":]")) {
                self.done.tells_letters_apart = true;
                self.copy("[::]".len() + end);
            } else if let Some(class) = self.class() {
                self.push_class(class);
            } else {
                self.range();
            }
        }
        self.copy(self.rest.len().min(1));
    }

    /// Translates a character or a range between brackets.
    fn range(&mut self) {
        if self.rest.starts_with(['-', '[', '~']) {
            self.done.pattern.push('\\');
        }
        let first = self.character();
        let mut last = first;
        if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
            self.copy(1);
            last = self.character();
        }
        self.done.tells_letters_apart |= (first..=last).contains(&'_');
        self.push_other_cases(first..=last);
    }

    /// Copies a character or an escape, and returns its last character.
    fn character(&mut self) -> char {
        let is_escape = self.rest.starts_with('\\');
        let Some(character) = self.rest.chars().nth(is_escape.into()) else {
            self.copy(self.rest.len());
            return '\\';
        };
        // With a backslash, regex-lite takes these for the ends of a word, or refuses them.
        let is_plain = matches!(character, '<' | '>') || !character.is_ascii();
        if is_escape && is_plain {
            self.rest = &self.rest[1..];
        }
        self.done.tells_letters_apart |=
            character == '_' || !character.is_ascii() || (is_escape && matches!(character, 'x' | 'u'));
        self.copy(usize::from(is_escape && !is_plain) + character.len_utf8());
        character
    }

    /// Reads an escape that stands for a class.
    fn class(&mut self) -> Option<Class> {
        const ESCAPES: [(&str, Class); 9] = [
            ("\\w", is_word),
            ("\\W", |c| !is_word(c)),
            ("\\s", char::is_whitespace),
            ("\\S", |c| !c.is_whitespace()),
            ("\\d", |c| c.is_ascii_digit()),
            ("\\D", |c| !c.is_ascii_digit()),
            ("\\p{L}", char::is_alphabetic),
            ("\\p{Lu}", char::is_uppercase),
            ("\\p{Ll}", char::is_lowercase),
        ];
        let (escape, class) = ESCAPES.into_iter().find(|(escape, _)| self.rest.starts_with(escape))?;
        self.rest = &self.rest[escape.len()..];
        self.done.tells_letters_apart |= escape.starts_with("\\p");
        Some(class)
    }

    fn push_class(&mut self, class: Class) {
        let codes =
            [&0].into_iter().chain(&self.texts.blocks).flat_map(|block| block * BLOCK..(block + 1) * BLOCK);
        let codes: Vec<_> = codes.filter(|code| char::from_u32(*code).is_some_and(class)).collect();
        for run in codes.chunk_by(|code, next| code + 1 == *next) {
            _ = write!(self.done.pattern, "\\x{{{:x}}}-\\x{{{:x}}}", run[0], run[run.len() - 1]);
        }
    }

    fn push_other_cases(&mut self, letters: RangeInclusive<char>) {
        if !self.ignores_case {
            return;
        }
        for letter in letters.filter(|letter| !letter.is_ascii()).take_while(|letter| *letter < '\u{2000}') {
            let cases = [letter.to_lowercase().collect::<String>(), letter.to_uppercase().collect()];
            self.done.pattern.extend(cases.into_iter().filter(|case| case.chars().count() == 1));
        }
    }

    fn copy(&mut self, bytes: usize) {
        let (copied, rest) = self.rest.split_at(bytes);
        self.done.pattern.push_str(copied);
        self.rest = rest;
    }
}
