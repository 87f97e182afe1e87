//! Finds the columns that a query converts to text. Any type fits there, so no plan fails to show it.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

/// True if a column with this name is an operand of `||`, of `concat`, or of a cast to text.
#[must_use]
pub fn converts_to_text(query: &str, column: &str) -> bool {
    let mut tokens = Tokenizer::new(&PostgreSqlDialect {}, query).tokenize().unwrap_or_default();
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    // For each open parenthesis, whether it belongs to `concat`.
    let mut calls = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let before = match &tokens[..at] {
            [.., before, _, Token::Period] | [.., before] => before,
            [] => &Token::EOF,
        };
        match token {
            Token::LParen => calls.push(is_word(before, &["concat", "concat_ws"])),
            Token::RParen => _ = calls.pop(),
            _ => {}
        }
        let is_converted = match (before, &tokens[at + 1..]) {
            (_, [Token::DoubleColon, ty, ..]) => is_text(ty),
            (Token::StringConcat, _) | (_, [Token::StringConcat, ..]) => true,
            (Token::LParen | Token::Comma, [Token::Comma | Token::RParen, ..]) => calls.last() == Some(&true),
            (Token::LParen, [word, ty, ..]) => is_word(word, &["as"]) && is_text(ty),
            _ => false,
        };
        if is_converted && is_word(token, &[column]) {
            return true;
        }
    }
    false
}

fn is_text(ty: &Token) -> bool {
    is_word(ty, &["text", "varchar", "char", "character", "string"])
}

fn is_word(token: &Token, words: &[&str]) -> bool {
    matches!(token, Token::Word(found) if words.iter().any(|word| found.value.eq_ignore_ascii_case(word)))
}
