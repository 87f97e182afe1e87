//! Finds out whether a program was written for an array, because a source may have split that array into records.

use jaq_core::load::parse::BinaryOp;
use jaq_core::path::Part;

use super::tree::{Term, for_each_inner};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArrayUse {
    None,
    /// The program begins with `.[]`, so it has the same outputs if each element comes in an array of its own.
    EachElement,
    /// The program needs all elements at once.
    Whole,
}

/// Examines the terms that get the input of `term`. `defined` has the names of the program's own functions.
pub(super) fn of(term: &mut Term<'_>, defined: &[&str]) -> ArrayUse {
    let is_whole = match term {
        Term::Path(start, path) if matches!(**start, Term::Id) => match path.0.first() {
            Some((Part::Range(None, None), _)) => return ArrayUse::EachElement,
            first => matches!(first, Some((Part::Range(..) | Part::Index(Term::Num(_) | Term::Neg(_)), _))),
        },
        Term::BinOp(left, BinaryOp::Pipe(None), right) if matches!(**left, Term::Id) => {
            return of(right, defined);
        }
        Term::BinOp(left, BinaryOp::Pipe(Some(_)), right) => {
            if of(right, defined) == ArrayUse::None {
                return of(left, defined);
            }
            true
        }
        Term::Path(first, _) | Term::BinOp(first, BinaryOp::Pipe(None), _) | Term::Def(_, first) => {
            return of(first, defined);
        }
        Term::Fold(_, first, ..) | Term::BinOp(first, BinaryOp::Update, _) => {
            of(first, defined) != ArrayUse::None
        }
        // The branches may be for different types, as in `if type == "array" then .[] end`.
        Term::IfThenElse(branches, _) => {
            branches.iter_mut().any(|(condition, _)| of(condition, defined) != ArrayUse::None)
        }
        Term::Call(name, arguments) if !["select", "limit", "emit"].contains(name) => {
            !defined.contains(name) && takes_array(name, arguments.len())
        }
        _ => {
            let mut is_used = false;
            for_each_inner(term, &mut |inner, _| is_used |= of(inner, defined) != ArrayUse::None);
            is_used
        }
    };
    if is_whole { ArrayUse::Whole } else { ArrayUse::None }
}

fn takes_array(function: &str, arity: usize) -> bool {
    matches!(
        (function, arity),
        (
            "length"
                | "add"
                | "first"
                | "last"
                | "min"
                | "max"
                | "reverse"
                | "sort"
                | "unique"
                | "transpose"
                | "implode"
                | "@csv"
                | "@tsv"
                | "from_entries",
            0
        ) | (
            "map" | "nth" | "join" | "group_by" | "min_by" | "max_by" | "sort_by" | "unique_by" | "INDEX",
            1
        ) | ("any" | "all" | "flatten", 0 | 1)
    )
}
