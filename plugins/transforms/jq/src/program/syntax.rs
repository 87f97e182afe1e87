//! Parses a program with jaq, and groups its operators as jq 1.7 does.
//!
//! jaq reads `a * b % c` as `a * (b % c)`, `a = b // c` as `a = (b // c)`, and `a + b as $x | c` as
//! `(a + b) as $x | c`. jq reads each of them the other way.

use std::iter::Peekable;
use std::mem::take;

use jaq_core::load::lex::{self, StrPart, Tok, Token};
use jaq_core::load::parse::{self, BinaryOp};
use jaq_core::load::{Lexer, Parser};
use jaq_core::ops::Math;

use super::mistake::Mistake;
use super::tree::{Operator, Term, binary, for_each_inner};

/// jaq's tree has no parentheses. A label of this name, which no program can write, stands for them.
const PARENTHESES: &str = "$(";

/// Most brackets inside each other. The parser recurses for each.
const BRACKETS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Parsed<'s> {
    pub(super) term: Term<'s>,
    /// All variables that the program names.
    pub(super) variables: Vec<&'s str>,
    /// The names of the program's own functions and of their parameters. They may hide built-in functions.
    pub(super) defined: Vec<&'s str>,
}

pub(super) fn parse(code: &str) -> Result<Parsed<'_>, Mistake<'_>> {
    check_brackets(code)?;
    let tokens = Lexer::new(code.strip_prefix('\u{feff}').unwrap_or(code)).lex();
    let mut tokens = tokens.map_err(|errors| lexer_mistake(&errors))?;
    let mut parsed = Parsed::default();
    if let Some(Token(word @ ("import" | "include" | "module"), _)) = tokens.first() {
        return Err(Mistake::new(word, "modules are not available: copy their `def`s into the program"));
    }
    prepare(&mut tokens, &mut parsed);
    let term = Parser::new(&tokens).parse(|parser| parser.term());
    parsed.term = term.map_err(|errors| parser_mistake(code, &errors[0]))?;
    regroup(&mut parsed.term);
    Ok(parsed)
}

fn check_brackets(code: &str) -> Result<(), Mistake<'_>> {
    let mut open = 0_usize;
    for (at, bracket) in code.match_indices(['(', '[', '{', ')', ']', '}']) {
        open = if "([{".contains(bracket) { open + 1 } else { open.saturating_sub(1) };
        if open > BRACKETS_MAX {
            let message = format!("more than {BRACKETS_MAX} brackets are open: move a part into a `def`");
            return Err(Mistake::new(&code[at..], message));
        }
    }
    Ok(())
}

fn lexer_mistake<'s>(errors: &[lex::Error<&'s str>]) -> Mistake<'s> {
    let (expected, rest) = &errors[0];
    let next = rest.chars().next();
    let message = match (expected, next) {
        (lex::Expect::Delim(open), None) => return Mistake::new(open, format!("this {open} is not closed")),
        (lex::Expect::Delim(_) | lex::Expect::Token, Some(quote @ ('\'' | '“' | '”' | '‘' | '’'))) => {
            format!("unexpected {quote}: write texts in double quotes (\")")
        }
        (lex::Expect::Delim(_) | lex::Expect::Token, Some('&')) => "unexpected &: write `and`".to_owned(),
        (lex::Expect::Delim(_) | lex::Expect::Token, Some(letter)) if letter.is_alphabetic() => {
            format!("unexpected {letter}: write the field's name in quotes, like .\"größe\"")
        }
        (lex::Expect::Token, Some(character)) => format!("unexpected {character}"),
        (lex::Expect::Escape, _) => "unknown escape: write \\\\ for a backslash, as in \"\\\\d\"".to_owned(),
        (lex::Expect::Unicode, _) => {
            "\\u needs four hexadecimal digits, and no surrogate: write the character itself".to_owned()
        }
        _ => format!("expected: {}", expected.as_str()),
    };
    Mistake::new(rest, message)
}

fn parser_mistake<'s>(code: &'s str, error: &parse::TError<'_, &'s str>) -> Mistake<'s> {
    let (expected, found) = error;
    let at = Token::opt_as_str(*found, code);
    let found = match at.chars().next() {
        None => "end of the program",
        Some('(' | '[' | '{' | '"') => &at[..1],
        Some(_) => at,
    };
    let remedy = match (found, expected) {
        ("||", _) => "write `or`".to_owned(),
        (_, parse::Expect::Nothing) => "an operator like `|` or `,` may be missing before it".to_owned(),
        (_, parse::Expect::Term) => "expected a value or a filter".to_owned(),
        (_, parse::Expect::Just(text)) => format!("expected `{text}`"),
        _ => format!("expected: {}", expected.as_str()),
    };
    Mistake::new(at, format!("unexpected {found}: {remedy}"))
}

/// Marks parentheses, and collects names.
fn prepare<'s>(tokens: &mut [Token<&'s str>], parsed: &mut Parsed<'s>) {
    let mut before = ["", ""];
    for Token(text, kind) in tokens {
        match kind {
            Tok::Var => parsed.variables.push(text),
            Tok::Word | Tok::Fmt if before[1] == "def" => parsed.defined.push(text),
            Tok::Block(parameters) if before[0] == "def" => {
                parsed.defined.extend(parameters.iter().map(|parameter| parameter.0.trim_start_matches('$')));
            }
            Tok::Block(inner) => {
                prepare(inner, parsed);
                if text.starts_with('(') {
                    let label =
                        [Token("label", Tok::Word), Token(PARENTHESES, Tok::Var), Token("|", Tok::Sym)];
                    inner.splice(..0, label);
                }
            }
            Tok::Str(parts) => {
                for part in parts {
                    if let StrPart::Term(inner) = part {
                        prepare(std::slice::from_mut(inner), parsed);
                    }
                }
            }
            _ => {}
        }
        before = [before[1], text];
    }
}

fn regroup(term: &mut Term<'_>) {
    match take(term) {
        Term::Label(PARENTHESES, inner) => {
            *term = *inner;
            regroup(term);
        }
        operation @ Term::BinOp(..) => {
            let mut rest = Vec::new();
            let first = flatten(operation, &mut rest);
            *term = group(first, &mut rest.into_iter().rev().peekable(), 0);
        }
        other => {
            *term = other;
            for_each_inner(term, &mut |inner, _| regroup(inner));
        }
    }
}

/// Returns the first operand. Appends the other operands with the operator before each, from right to left.
fn flatten<'s>(mut term: Term<'s>, rest: &mut Vec<(Operator<'s>, Term<'s>)>) -> Term<'s> {
    while let Term::BinOp(left, operator, right) = term {
        let operand = flatten(*right, rest);
        rest.push((operator, operand));
        term = *left;
    }
    regroup(&mut term);
    term
}

/// Adds operators to `left`, as long as they have at least this precedence.
fn group<'s>(
    mut left: Term<'s>,
    rest: &mut Peekable<impl Iterator<Item = (Operator<'s>, Term<'s>)>>,
    precedence_min: u8,
) -> Term<'s> {
    while let Some((operator, right)) = rest.next_if(|(operator, _)| precedence(operator).0 >= precedence_min)
    {
        let right = group(right, rest, precedence(&operator).1);
        if !matches!(operator, BinaryOp::Comma) {
            left = binary(left, operator, right);
            continue;
        }
        let mut list = vec![left, right];
        while let Some((comma, next)) = rest.next_if(|(operator, _)| matches!(operator, BinaryOp::Comma)) {
            list.push(group(next, rest, precedence(&comma).1));
        }
        left = balanced(list);
    }
    left
}

/// Puts commas between terms. The tree is shallow, so that a long list does not exhaust the stack.
fn balanced(mut list: Vec<Term<'_>>) -> Term<'_> {
    if list.len() == 1 {
        return list.remove(0);
    }
    let second_half = list.split_off(list.len() / 2);
    binary(balanced(list), BinaryOp::Comma, balanced(second_half))
}

/// Returns the precedence of an operator, and the lowest one that its right operand can contain.
fn precedence(operator: &Operator<'_>) -> (u8, u8) {
    match operator {
        BinaryOp::Pipe(None) => (0, 0),
        BinaryOp::Comma => (1, 2),
        BinaryOp::Alt => (2, 2),
        BinaryOp::Assign | BinaryOp::Update | BinaryOp::UpdateMath(_) | BinaryOp::UpdateAlt => (3, 3),
        BinaryOp::Or => (4, 5),
        BinaryOp::And => (5, 6),
        BinaryOp::Cmp(_) => (6, 7),
        BinaryOp::Math(Math::Add | Math::Sub) => (7, 8),
        BinaryOp::Math(_) => (8, 9),
        BinaryOp::Pipe(Some(_)) => (9, 0),
    }
}
