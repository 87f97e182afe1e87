//! Rewrites a regular expression of jq so that regex-syntax reads it with the same meaning.

use std::fmt::Write as _;

use super::classes::{self, LIGATURES};

/// The end of the text, or the place before its last line break. regex-syntax has no such assertion, so the matcher gives
/// this meaning to one that jq does not have.
const END_OF_LAST_LINE: &str = "(?mR:$)";

#[derive(Clone, Copy)]
struct Flags {
    ignores_case: bool,
    ignores_blanks: bool,
    is_multiline: bool,
}

struct Translator<'t> {
    rest: &'t str,
    flags: Flags,
    /// The flags outside of each open group.
    outer_flags: Vec<Flags>,
    done: String,
}

/// Translates an expression with the flags of `test`.
pub(super) fn translate(pattern: &str, flags: &str) -> Result<String, String> {
    let flags =
        Flags { ignores_case: flags.contains('i'), ignores_blanks: flags.contains('x'), is_multiline: false };
    let mut translator = Translator { rest: pattern, flags, outer_flags: Vec::new(), done: String::new() };
    while let Some(next) = translator.rest.chars().next() {
        translator.item(next)?;
    }
    Ok(translator.done)
}

impl Translator<'_> {
    fn item(&mut self, next: char) -> Result<(), String> {
        if let Some((members, is_negated)) = self.escaped_class(false) {
            // Only brackets add the other case to a class.
            _ = write!(self.done, "(?-i:[{}{members}])", if is_negated { "^" } else { "" });
        } else if self.skip("\\Z") || (!self.flags.is_multiline && self.skip("$")) {
            self.done.push_str(END_OF_LAST_LINE);
        } else if self.skip("\\R") {
            self.done.push_str(r"(?:\r\n|[\n-\r\x85\u2028\u2029])");
        } else if next == '#' && self.flags.ignores_blanks {
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
        } else if next == '[' {
            self.brackets()?;
        } else if next == '(' {
            self.open_group();
        } else if next == ')' {
            self.flags = self.outer_flags.pop().unwrap_or(self.flags);
            self.copy(1);
        } else if !(self.flags.ignores_case && self.ligature(next)) {
            self.character(false);
        }
        Ok(())
    }

    fn open_group(&mut self) {
        self.outer_flags.push(self.flags);
        if self.rest.starts_with("(?<") || self.rest.starts_with("(?P<") {
            return self.copy(self.rest.find('>').unwrap_or(1));
        }
        let Some(options) = self.rest.strip_prefix("(?") else { return self.copy(1) };
        let after = options.trim_start_matches(['i', 'm', 's', 'x', '-']);
        let mut is_on = true;
        for option in options[..options.len() - after.len()].chars() {
            match option {
                '-' => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'm' => self.flags.is_multiline = is_on,
                'x' => self.flags.ignores_blanks = is_on,
                _ => {}
            }
        }
        self.copy(self.rest.len() - after.len());
        // `(?i)` is no group: its flags last to the end of the group around it.
        if after.starts_with(')') {
            self.outer_flags.pop();
            self.copy(1);
        }
    }

    /// Lets `ß` match `ss`, and `ss` match `ß`. Returns false if no such letters come next.
    fn ligature(&mut self, next: char) -> bool {
        let spelled_out = |letters: &str| {
            let (start, after) = self.rest.split_at_checked(letters.len())?;
            let is_equal = start.chars().flat_map(classes::folded).eq(letters.chars());
            (is_equal && !after.trim_start().starts_with(['*', '+', '?', '{'])).then_some(start.len())
        };
        let found = LIGATURES.iter().filter_map(|(ligature, letters)| {
            Some((if *ligature == next { next.len_utf8() } else { spelled_out(letters)? }, letters))
        });
        let Some((bytes, letters)) = found.max() else { return false };
        let equal = LIGATURES.iter().filter(|(_, other)| other == letters);
        let equal: String = equal.map(|(ligature, _)| *ligature).collect();
        _ = write!(self.done, "(?:{letters}|[{equal}])");
        self.rest = &self.rest[bytes..];
        true
    }

    fn brackets(&mut self) -> Result<(), String> {
        let is_negated = self.rest.starts_with("[^");
        self.done.push_str("(?:");
        self.copy(1 + usize::from(is_negated));
        let start = self.done.len();
        while !self.rest.is_empty() && (self.done.len() == start || !self.rest.starts_with(']')) {
            if let Some((members, is_negated)) = self.posix_class()?.or_else(|| self.escaped_class(true)) {
                self.push_class(&members, is_negated);
                continue;
            }
            self.character(true);
            if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
                self.copy(1);
                self.character(true);
            }
        }
        let has_ligatures = self.flags.ignores_case && !is_negated;
        let class =
            has_ligatures.then(|| classes::class_of(&format!("\\x00{}", &self.done[start..]))).flatten();
        self.copy(self.rest.len().min(1));
        if let Some(class) = class {
            for (_, letters) in LIGATURES.iter().filter(|(ligature, _)| classes::contains(&class, *ligature))
            {
                // A class like `[\w]` would get a hundred slow alternatives for letters that it matches one by one.
                if !letters.chars().all(|letter| classes::contains(&class, letter)) {
                    _ = write!(self.done, "|{letters}");
                }
            }
        }
        self.done.push(')');
        Ok(())
    }

    fn push_class(&mut self, members: &str, is_negated: bool) {
        let members = format!("[{}{members}]", if is_negated { "^" } else { "" });
        // jq adds the other case after the negation, and regex-syntax would add it before.
        let class = (is_negated && self.flags.ignores_case).then(|| classes::class_of(&members)).flatten();
        let Some(class) = class else { return self.done.push_str(&members) };
        for range in class.ranges() {
            _ = write!(self.done, "{}-{}", range.start().escape_unicode(), range.end().escape_unicode());
        }
    }

    /// Translates a character or an escape.
    fn character(&mut self, is_in_brackets: bool) {
        let is_escape = self.rest.starts_with('\\');
        let Some(character) = self.rest.chars().nth(is_escape.into()) else {
            return self.copy(self.rest.len());
        };
        let bytes = usize::from(is_escape) + character.len_utf8();
        if is_in_brackets && self.skip("\\b") {
            self.done.push_str("\\x08");
        } else if is_escape && matches!(character, 'x' | 'u') {
            let digits = self.rest[bytes..].bytes().take(if character == 'x' { 2 } else { 4 });
            let brace = self.rest.find('}').filter(|_| self.rest[bytes..].starts_with('{'));
            let end = bytes + digits.take_while(u8::is_ascii_hexdigit).count();
            self.copy(brace.map_or(end, |brace| brace + 1));
        } else if character.is_ascii_alphanumeric() || (character.is_ascii() && !is_escape && !is_in_brackets)
        {
            self.copy(bytes);
        } else {
            // regex-syntax has other meanings for `\<`, and between brackets for `&&`, `[` and blanks.
            self.done.extend(character.escape_unicode());
            self.rest = &self.rest[bytes..];
        }
    }

    /// Reads a class like `[:alpha:]`. Returns its members, and true if it is negated.
    fn posix_class(&mut self) -> Result<Option<(String, bool)>, String> {
        let found = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]"));
        let Some((name, rest)) = found.filter(|(name, _)| !name.contains(']')) else { return Ok(None) };
        let members = classes::posix(name.trim_start_matches('^'));
        let members = members.ok_or_else(|| format!("there is no class [:{name}:]"))?;
        self.rest = rest;
        Ok(Some((members.to_owned(), name.starts_with('^'))))
    }

    /// Does the same for a class like `\w` or `\p{Greek}`.
    fn escaped_class(&mut self, is_in_brackets: bool) -> Option<(String, bool)> {
        let (letter, rest) = self.rest.strip_prefix('\\')?.split_at_checked(1)?;
        let (name, rest) = match letter {
            "w" | "W" => ("word", rest),
            "d" | "D" => ("digit", rest),
            "s" | "S" => ("space", rest),
            "p" | "P" => rest.strip_prefix('{')?.split_once('}')?,
            _ => return None,
        };
        self.rest = rest;
        let is_negated = letter.starts_with(char::is_uppercase) != name.starts_with('^');
        Some((classes::property(name.trim_start_matches('^'), is_in_brackets), is_negated))
    }

    fn skip(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else { return false };
        self.rest = rest;
        true
    }

    fn copy(&mut self, bytes: usize) {
        let (copied, rest) = self.rest.split_at(bytes);
        self.done.push_str(copied);
        self.rest = rest;
    }
}
