//! Computes constant arrays and objects once, such as a table of country codes. They become variables.

use jaq_core::load::Arena;

use super::tree::{Term, for_each_inner, listed, literal_text};
use crate::value::Value;

/// Replaces constants by variables, and appends those to `constants`. `defined` has the program's own functions.
pub(super) fn extract<'s>(
    term: &mut Term<'s>,
    defined: &[&str],
    names: &'s Arena,
    constants: &mut Vec<(&'s str, Value)>,
) {
    let is_container = matches!(term, Term::Arr(Some(_)) | Term::Obj(_));
    match is_container.then(|| constant(term, defined)).flatten() {
        Some(value) => {
            // No program can write this name.
            let name = names.alloc(format!("$ {}", constants.len())).as_str();
            constants.push((name, value));
            *term = Term::Var(name);
        }
        None => for_each_inner(term, &mut |inner, _| extract(inner, defined, names, constants)),
    }
}

/// Returns the value of a term that is written like JSON.
pub(super) fn constant(term: &Term<'_>, defined: &[&str]) -> Option<Value> {
    match term {
        Term::Num(digits) => Value::parse_number(digits),
        Term::Neg(inner) => (-constant(inner, defined)?).ok(),
        Term::Str(None, _) => literal_text(term).map(Value::from),
        Term::Call(word @ ("null" | "true" | "false"), arguments)
            if arguments.is_empty() && !defined.contains(word) =>
        {
            Value::parse(word).ok()
        }
        Term::Arr(elements) => {
            let elements = elements.as_deref().map(listed).unwrap_or_default();
            elements.into_iter().map(|element| constant(element, defined)).collect()
        }
        Term::Obj(members) => {
            let members = members.iter().map(|(name, value)| {
                Some((constant(name, defined)?.as_text()?.clone(), constant(value.as_ref()?, defined)?))
            });
            members.collect::<Option<_>>().map(Value::object)
        }
        _ => None,
    }
}
