//! Rules that derive the name of a principal from the subject of its certificate (`ssl.principal.mapping.rules`). The
//! first rule that matches is used. `DEFAULT` matches always, and takes the whole subject. `RULE:pattern/replacement/`
//! takes the replacement. An `L` at the end of the rule converts it to lower case, a `U` to upper case.

use regex_lite::Regex;

/// Why rules can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRules {
    #[error(
        "{0:?} is not a rule: write DEFAULT or RULE:pattern/replacement/, with L or U behind it if you like"
    )]
    Syntax(String),
    #[error("the pattern {pattern:?} is malformed: {reason}")]
    Pattern { pattern: String, reason: String },
}

#[derive(Debug, Clone)]
pub(super) struct PrincipalRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace { pattern: Regex, replacement: String, case: Case },
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Kept,
    Lower,
    Upper,
}

impl PrincipalRules {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidRules> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let (rule, behind) = Rule::parse(rest)?;
            rules.push(rule);
            let behind = behind.trim_start();
            rest = match behind.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if behind.is_empty() => behind,
                None => return Err(InvalidRules::Syntax(behind.to_owned())),
            };
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Self(rules))
    }

    /// Returns the principal's name, or `None` if no rule matches.
    pub(super) fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { pattern, replacement, case } => {
                let found = pattern.captures(subject)?;
                let mut name = String::new();
                found.expand(replacement, &mut name);
                Some(match case {
                    Case::Kept => name,
                    Case::Lower => name.to_lowercase(),
                    Case::Upper => name.to_uppercase(),
                })
            }
        })
    }
}

impl Rule {
    /// Reads a rule; returns it with the text behind it.
    fn parse(text: &str) -> Result<(Self, &str), InvalidRules> {
        if let Some(behind) = text.strip_prefix("DEFAULT") {
            return Ok((Self::Default, behind));
        }
        let syntax = || InvalidRules::Syntax(text.to_owned());
        let rule = text.strip_prefix("RULE:").ok_or_else(syntax)?;
        let (pattern, rest) = until_slash(rule).ok_or_else(syntax)?;
        let (replacement, rest) = until_slash(rest).ok_or_else(syntax)?;
        let (case, behind) = match rest.as_bytes().first() {
            Some(b'L') => (Case::Lower, &rest[1..]),
            Some(b'U') => (Case::Upper, &rest[1..]),
            _ => (Case::Kept, rest),
        };
        // As in Kafka, a pattern must match the whole subject.
        let compiled = Regex::new(&format!("^(?:{pattern})$"))
            .map_err(|error| InvalidRules::Pattern { pattern: pattern.clone(), reason: error.to_string() })?;
        Ok((Self::Replace { pattern: compiled, replacement: braced(&replacement), case }, behind))
    }
}

/// The text up to the next slash that has no backslash in front, and the text behind it.
fn until_slash(text: &str) -> Option<(String, &str)> {
    let mut taken = String::new();
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '/' => return Some((taken, &text[index + 1..])),
            '\\' => match characters.next()? {
                (_, '/') => taken.push('/'),
                (_, escaped) => taken.extend(['\\', escaped]),
            },
            other => taken.push(other),
        }
    }
    None
}

/// Puts the numbers of groups in braces: `$1b` becomes `${1}b`. In Java, `$1b` is group 1 and a `b`. The regex crate
/// would look for a group with the name `1b`.
fn braced(replacement: &str) -> String {
    let mut braced = String::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        braced.push(character);
        if character == '$' && characters.peek().is_some_and(char::is_ascii_digit) {
            braced.push('{');
            while let Some(digit) = characters.next_if(char::is_ascii_digit) {
                braced.push(digit);
            }
            braced.push('}');
        }
    }
    braced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_makes_the_name() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L, \
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U,DEFAULT";
        let rules = PrincipalRules::parse(rules).unwrap();
        let check = |subject: &str, expected: &str| {
            assert_eq!(rules.apply(subject).as_deref(), Some(expected), "{subject}");
        };
        check("CN=kafka1,OU=ServiceUsers,O=Org", "kafka1");
        check("CN=Alice,OU=Adult,O=Org", "alice@adult");
        check("CN=bob,C=DE", "BOB");
        check("O=Org", "O=Org");
    }

    #[test]
    fn without_a_rule_that_matches_there_is_no_name() {
        let rules = PrincipalRules::parse("RULE:^CN=([a-z]*)$/$1/").unwrap();
        assert_eq!(rules.apply("CN=alice").as_deref(), Some("alice"));
        assert_eq!(rules.apply("CN=alice,O=Org"), None);
        assert_eq!(PrincipalRules::parse("").unwrap().apply("CN=alice").as_deref(), Some("CN=alice"));
    }

    #[test]
    fn malformed_rules_are_refused() {
        for text in ["default", "RULE:", "RULE:a/b", "RULE:a/b/X", "DEFAULT;DEFAULT", "RULE:(/b/"] {
            assert!(PrincipalRules::parse(text).is_err(), "{text}");
        }
    }
}
