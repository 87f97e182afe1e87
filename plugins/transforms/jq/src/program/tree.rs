//! Visits and builds the tree of a program.

use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{self, BinaryOp, Pattern};
use jaq_core::path::Part;

pub(super) type Term<'s> = parse::Term<&'s str>;
pub(super) type Operator<'s> = BinaryOp<&'s str>;

/// Calls `visit` with each term directly inside `term`, and with true if the outputs of that term become outputs of
/// `term` as they are. The body of a definition counts as such a term.
pub(super) fn for_each_inner<'s>(term: &mut Term<'s>, visit: &mut dyn FnMut(&mut Term<'s>, bool)) {
    match term {
        Term::Id | Term::Recurse | Term::Num(_) | Term::Var(_) | Term::Break(_) | Term::Arr(None) => {}
        Term::Arr(Some(inner)) | Term::Neg(inner) => visit(inner, false),
        Term::Label(_, inner) => visit(inner, true),
        Term::Call(_, arguments) => arguments.iter_mut().for_each(|argument| visit(argument, false)),
        Term::Str(_, parts) => {
            for part in parts {
                if let StrPart::Term(inner) = part {
                    visit(inner, false);
                }
            }
        }
        Term::Obj(members) => {
            for (name, value) in members {
                visit(name, false);
                value.iter_mut().for_each(|value| visit(value, false));
            }
        }
        Term::BinOp(left, operator, right) => {
            let is_choice = matches!(operator, BinaryOp::Comma | BinaryOp::Alt);
            visit(left, is_choice);
            if let BinaryOp::Pipe(Some(pattern)) = operator {
                for_each_in_pattern(pattern, visit);
            }
            visit(right, is_choice || matches!(operator, BinaryOp::Pipe(_)));
        }
        Term::Fold(_, items, pattern, arguments) => {
            visit(items, false);
            for_each_in_pattern(pattern, visit);
            arguments.iter_mut().enumerate().for_each(|(at, argument)| visit(argument, at == 2));
        }
        Term::TryCatch(body, handler) => {
            visit(body, true);
            handler.iter_mut().for_each(|handler| visit(handler, true));
        }
        Term::IfThenElse(branches, otherwise) => {
            for (condition, then) in branches {
                visit(condition, false);
                visit(then, true);
            }
            otherwise.iter_mut().for_each(|otherwise| visit(otherwise, true));
        }
        Term::Def(definitions, rest) => {
            definitions.iter_mut().for_each(|definition| visit(&mut definition.body, true));
            visit(rest, true);
        }
        Term::Path(start, path) => {
            visit(start, false);
            for (part, _) in &mut path.0 {
                match part {
                    Part::Index(index) => visit(index, false),
                    Part::Range(from, to) => from.iter_mut().chain(to).for_each(|bound| visit(bound, false)),
                }
            }
        }
    }
}

fn for_each_in_pattern<'s>(pattern: &mut Pattern<&'s str>, visit: &mut dyn FnMut(&mut Term<'s>, bool)) {
    match pattern {
        Pattern::Var(_) => {}
        Pattern::Arr(elements) => elements.iter_mut().for_each(|element| for_each_in_pattern(element, visit)),
        Pattern::Obj(members) => {
            for (name, value) in members {
                visit(name, false);
                for_each_in_pattern(value, visit);
            }
        }
    }
}

pub(super) fn binary<'s>(left: Term<'s>, operator: Operator<'s>, right: Term<'s>) -> Term<'s> {
    Term::BinOp(Box::new(left), operator, Box::new(right))
}

/// Returns the terms between commas, or the term itself.
pub(super) fn listed<'t, 's>(term: &'t Term<'s>) -> Vec<&'t Term<'s>> {
    match term {
        Term::BinOp(left, BinaryOp::Comma, right) => [listed(left), listed(right)].concat(),
        _ => vec![term],
    }
}

/// Returns the text of a string without `\(…)`.
pub(super) fn literal_text(term: &Term<'_>) -> Option<String> {
    let Term::Str(_, parts) = term else { return None };
    let text = |part: &StrPart<&str, _>| match part {
        StrPart::Str(text) => Some((*text).to_owned()),
        StrPart::Char(character) => Some(character.to_string()),
        StrPart::Term(_) => None,
    };
    parts.iter().map(text).collect()
}

/// Returns the first part of a string that is written in the program without an escape.
pub(super) fn place_of_text<'s>(term: &Term<'s>) -> Option<&'s str> {
    let Term::Str(_, parts) = term else { return None };
    if let StrPart::Str(text) = parts.first()? { Some(text) } else { None }
}
