//! Reads a JAAS configuration, the value of Kafka's settings that end with `sasl.jaas.config`: a login module's class,
//! a flag, and options.
//!
//! Kafka reads it with Java's `StreamTokenizer`, which has the escapes of C. This parser has the same ones, so that a
//! file means the same to both.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// A login module and its options.
pub struct JaasConfig {
    /// Name of the class, without its package.
    pub module: String,
    pub options: BTreeMap<String, String>,
}

/// The message has no part of the text, which holds a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it is not a login: write it as org.apache.kafka.common.security.scram.ScramLoginModule required \
     username=\"NAME\" password=\"PASSWORD\";"
)]
pub struct InvalidJaas;

enum Token {
    /// A word, or a text in quotes.
    Text(String),
    Equals,
    /// A semicolon, or the end of the text.
    End,
}

pub fn parse(text: &str) -> Result<JaasConfig, InvalidJaas> {
    let mut characters = text.chars().peekable();
    let (class, flag) = (next_text(&mut characters)?, next_text(&mut characters)?);
    if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
        return Err(InvalidJaas);
    }
    let mut options = BTreeMap::new();
    loop {
        match next_token(&mut characters).ok_or(InvalidJaas)? {
            Token::Text(name) => {
                let Some(Token::Equals) = next_token(&mut characters) else { return Err(InvalidJaas) };
                options.insert(name, next_text(&mut characters)?);
            }
            Token::Equals => return Err(InvalidJaas),
            Token::End => break,
        }
    }
    let module = class.rsplit('.').next().unwrap_or_default().to_owned();
    Ok(JaasConfig { module, options })
}

fn next_text(characters: &mut Peekable<Chars<'_>>) -> Result<String, InvalidJaas> {
    match next_token(characters) {
        Some(Token::Text(text)) => Ok(text),
        _ => Err(InvalidJaas),
    }
}

/// Returns the next token; none if a quote is not closed.
fn next_token(characters: &mut Peekable<Chars<'_>>) -> Option<Token> {
    while characters.next_if(|character| character.is_whitespace()).is_some() {}
    match characters.next() {
        None | Some(';') => Some(Token::End),
        Some('=') => Some(Token::Equals),
        Some(quote @ ('"' | '\'')) => quoted(quote, characters).map(Token::Text),
        Some(first) => {
            let mut word = String::from(first);
            let goes_on = |character: &char| !character.is_whitespace() && !matches!(character, '=' | ';');
            while let Some(character) = characters.next_if(goes_on) {
                word.push(character);
            }
            Some(Token::Text(word))
        }
    }
}

fn quoted(quote: char, characters: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut text = String::new();
    loop {
        match characters.next()? {
            '\\' => text.push(escaped(characters)?),
            character if character == quote => return Some(text),
            character => text.push(character),
        }
    }
}

fn escaped(characters: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match characters.next()? {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        first @ '0'..='7' => {
            let mut code = first.to_digit(8)?;
            // The code of a character has up to three octal digits, and is at most 377.
            for _ in 0..if first <= '3' { 2 } else { 1 } {
                let Some(digit) = characters.peek().and_then(|next| next.to_digit(8)) else { break };
                characters.next();
                code = code * 8 + digit;
            }
            char::from_u32(code)?
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, module: &str, options: &[(&str, &str)]) {
        let config = parse(text).unwrap_or_else(|_| panic!("{text} is a login"));
        assert_eq!(config.module, module);
        let found: Vec<_> =
            config.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(found, options);
    }

    #[test]
    fn a_login_is_read_as_kafka_reads_it() {
        let plain = "PlainLoginModule";
        check("a.b.PlainLoginModule required;", plain, &[]);
        check(
            "a.PlainLoginModule required username='x y' password=\"a=b;c'd\";",
            plain,
            &[("password", "a=b;c'd"), ("username", "x y")],
        );
        check("PlainLoginModule\n  optional\n  username = bob ;", plain, &[("username", "bob")]);
        check(
            r#"PlainLoginModule required a="\"\\\t\101\0012" b="\7z\400";"#,
            plain,
            &[("a", "\"\\\tA\u{1}2"), ("b", "\u{7}z\u{20}0")],
        );
        // Kafka's tools require the semicolon. It is optional here, because the text is clear without it.
        check("PlainLoginModule required a=\"b\"", plain, &[("a", "b")]);
    }

    #[test]
    fn the_error_does_not_show_passwords() {
        for text in [
            "",
            "secret",
            "PlainLoginModule password=\"secret\";",
            "PlainLoginModule required password=\"secret",
            "PlainLoginModule required password \"secret\";",
            "PlainLoginModule required password=;",
            "PlainLoginModule required =\"secret\";",
        ] {
            let Err(error) = parse(text) else { panic!("{text} is no login") };
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
