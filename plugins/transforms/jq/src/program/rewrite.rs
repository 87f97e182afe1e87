//! Rewrites a program so that jaq gives the results of jq 1.7, and counts its steps.
//!
//! The two evaluate operands in different orders. That shows only if an operand can have several outputs or none: in the
//! order of the outputs, and in errors that are skipped. Such operands are bound to variables in jq's order.

use std::mem::take;

use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Def, Pattern};
use jaq_core::ops::Math;
use jaq_core::path::{Opt, Part, Path};

use super::tree::{Operator, Term, binary, for_each_inner, literal_text};
use crate::functions;

/// Variables for operands. No program can write these names.
const OPERAND: &str = "$ operand";
const OTHER_OPERAND: &str = "$ other operand";

/// `defined` has the names of the program's own functions.
pub(super) fn rewrite(term: &mut Term<'_>, defined: &[&str]) {
    for_each_inner(term, &mut |inner, _| rewrite(inner, defined));
    *term = match take(term) {
        Term::BinOp(left, operator, right) => operation(*left, operator, *right, defined),
        Term::Str(format, parts) if !parts.iter().all(|part| is_single_part(part, defined)) => {
            let parts = parts.into_iter().map(|part| Term::Str(format, vec![part]));
            let add = |left, right| operation(left, BinaryOp::Math(Math::Add), right, defined);
            parts.reduce(add).unwrap_or_default()
        }
        Term::Obj(members) if !members.iter().all(|member| is_single_member(member, defined)) => {
            let add = |rest, first| {
                bind(first, OPERAND, binary(Term::Var(OPERAND), BinaryOp::Math(Math::Add), rest))
            };
            members.into_iter().rev().map(|member| Term::Obj(vec![member])).reduce(add).unwrap_or_default()
        }
        Term::Path(start, path) if path.0.iter().any(|(part, _)| is_computed(part)) => {
            path.0.into_iter().fold(*start, with_part)
        }
        Term::Fold(name, items, pattern, mut arguments) => {
            if arguments.get(1).is_some_and(|update| !is_single(update, defined)) {
                keep_last_state(name, &mut arguments);
            }
            Term::Fold(name, items, pattern, arguments)
        }
        Term::Def(definitions, rest) => Term::Def(definitions.into_iter().map(definition).collect(), rest),
        other => other,
    };
}

fn operation<'s>(left: Term<'s>, operator: Operator<'s>, right: Term<'s>, defined: &[&str]) -> Term<'s> {
    let paths = |term| array(Term::Call("_path", vec![term]));
    let update = |target, change| Term::Call("_update", vec![paths(target), change]);
    let with_operand = |operand, rest| bind(operand, OPERAND, rest);
    let operand = || Term::Var(OPERAND);
    match operator {
        // jq finds all paths first, and then changes them.
        BinaryOp::Assign => with_operand(right, Term::Call("_assign", vec![paths(left), operand()])),
        BinaryOp::Update => update(left, right),
        BinaryOp::UpdateMath(math) => {
            with_operand(right, update(left, binary(Term::Id, BinaryOp::Math(math), operand())))
        }
        BinaryOp::UpdateAlt => with_operand(right, update(left, binary(Term::Id, BinaryOp::Alt, operand()))),
        // jq has the right operand in the outer loop.
        BinaryOp::Math(_) | BinaryOp::Cmp(_) if !is_single(&left, defined) || !is_single(&right, defined) => {
            with_operand(right, binary(left, operator, operand()))
        }
        // As a path, jaq would also give the outputs that are null or false.
        BinaryOp::Alt if !is_single(&left, defined) => {
            binary(pipe(left, Term::Call("_truthy", Vec::new())), operator, right)
        }
        _ => binary(left, operator, right),
    }
}

fn is_computed(part: &Part<Term<'_>>) -> bool {
    let is_literal =
        |term: &Term<'_>| matches!(term, Term::Num(_) | Term::Var(_)) || literal_text(term).is_some();
    match part {
        Part::Index(index) => !is_literal(index),
        Part::Range(from, to) => !from.iter().chain(to).all(is_literal),
    }
}

/// Appends a part to a path. jq evaluates an index before the value that it indexes.
fn with_part<'s>(start: Term<'s>, (part, optional): (Part<Term<'s>>, Opt)) -> Term<'s> {
    let path = |part| Term::Path(Box::new(start), Path(vec![(part, optional)]));
    match part {
        _ if !is_computed(&part) => path(part),
        Part::Index(index) => bind(index, OPERAND, path(Part::Index(Term::Var(OPERAND)))),
        Part::Range(from, to) => {
            let [from, to] = [from, to].map(|bound| bound.unwrap_or(Term::Call("null", Vec::new())));
            let slice = path(Part::Range(Some(Term::Var(OPERAND)), Some(Term::Var(OTHER_OPERAND))));
            bind(from, OPERAND, bind(to, OTHER_OPERAND, slice))
        }
    }
}

/// jq continues `reduce` and `foreach` with the last output of the update, or with null. jaq continues with each.
fn keep_last_state(name: &str, arguments: &mut Vec<Term<'_>>) {
    let update = take(&mut arguments[1]);
    if name == "reduce" {
        arguments[1] = Term::Call("_last", vec![update]);
        return;
    }
    // The state becomes an array of all outputs.
    let part = |part| Term::Path(Box::new(Term::Id), Path(vec![(part, Opt::Essential)]));
    arguments.resize(arguments.len().max(3), Term::Id);
    arguments[0] = pipe(take(&mut arguments[0]), array(Term::Id));
    arguments[1] = pipe(part(Part::Index(Term::Num("-1"))), array(update));
    arguments[2] = pipe(part(Part::Range(None, None)), take(&mut arguments[2]));
}

/// Counts each call. As in jq, a parameter `$name` also defines the filter `name`.
fn definition(mut definition: Def<&str>) -> Def<&str> {
    let variables = definition.args.iter().filter(|name| name.starts_with('$'));
    let filters = variables.map(|name| Def { name: &name[1..], args: Vec::new(), body: Term::Var(*name) });
    let body = pipe(Term::Call("_step", Vec::new()), take(&mut definition.body));
    definition.body = Term::Def(filters.collect(), Box::new(body));
    definition
}

fn bind<'s>(value: Term<'s>, variable: &'s str, rest: Term<'s>) -> Term<'s> {
    binary(value, BinaryOp::Pipe(Some(Pattern::Var(variable))), rest)
}

fn pipe<'s>(left: Term<'s>, right: Term<'s>) -> Term<'s> {
    binary(left, BinaryOp::Pipe(None), right)
}

fn array(elements: Term<'_>) -> Term<'_> {
    Term::Arr(Some(Box::new(elements)))
}

/// Returns true if the term is sure to have exactly one output, or an error.
fn is_single(term: &Term<'_>, defined: &[&str]) -> bool {
    let single = |term: &Term<'_>| is_single(term, defined);
    match term {
        Term::Id | Term::Num(_) | Term::Var(_) | Term::Arr(_) => true,
        Term::Neg(inner) => single(inner),
        Term::Str(_, parts) => parts.iter().all(|part| is_single_part(part, defined)),
        Term::Obj(members) => members.iter().all(|member| is_single_member(member, defined)),
        Term::BinOp(left, operator, right) => {
            !matches!(operator, BinaryOp::Comma) && single(right) && single(left)
        }
        Term::Call(name, arguments) => {
            !defined.contains(name)
                && functions::find(name, arguments.len()).is_some()
                && arguments.iter().all(single)
        }
        Term::Path(start, path) => {
            single(start)
                && path
                    .0
                    .iter()
                    .all(|part| matches!(part, (Part::Index(index), Opt::Essential) if single(index)))
        }
        _ => false,
    }
}

fn is_single_part(part: &StrPart<&str, Term<'_>>, defined: &[&str]) -> bool {
    !matches!(part, StrPart::Term(term) if !is_single(term, defined))
}

fn is_single_member((name, value): &(Term<'_>, Option<Term<'_>>), defined: &[&str]) -> bool {
    is_single(name, defined) && value.iter().all(|value| is_single(value, defined))
}
