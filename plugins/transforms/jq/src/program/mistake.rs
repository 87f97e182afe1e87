//! A mistake in a program, and its place.

use jaq_core::compile::Undefined;

use crate::functions;

pub(super) struct Mistake<'s> {
    /// The part of the program at which the mistake begins.
    at: &'s str,
    message: String,
}

impl<'s> Mistake<'s> {
    pub(super) fn new(at: &'s str, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    /// Returns the bytes of the program before the mistake.
    pub(super) fn offset(&self, code: &str) -> usize {
        offset(self.at, code).unwrap_or(0).min(code.trim_end().len())
    }

    /// Returns the message in the form from which the host finds the place in the pipeline's file.
    pub(super) fn describe(&self, code: &str) -> String {
        let before = &code[..self.offset(code)];
        let line = before.split('\n').count();
        let column = 1 + before.chars().rev().take_while(|character| *character != '\n').count();
        format!("program:{line}:{column}: {}", self.message)
    }
}

fn offset(part: &str, code: &str) -> Option<usize> {
    part.as_ptr().addr().checked_sub(code.as_ptr().addr()).filter(|offset| *offset <= code.len())
}

/// Describes a name that is not defined. `variables` are those that every program has.
pub(super) fn undefined<'s>(code: &'s str, name: &str, kind: &Undefined, variables: &[&str]) -> Mistake<'s> {
    let message = match (name, kind) {
        ("$ENV" | "env", _) => {
            format!("{name} is not available, because plugins have no environment: pass values in `args`")
        }
        ("input" | "inputs", _) => format!(
            "{name} is not available, because the program gets one record at a time: combine records with \
             builtin:aggregate or builtin:join"
        ),
        ("input_filename" | "input_line_number", _) => {
            format!("{name} is not available: use $topic and $offset")
        }
        (_, Undefined::Var) => {
            format!("{name} is not defined: add it to `args`, or use {}", variables.join(", "))
        }
        (_, Undefined::Filter(arity)) => undefined_function(name, *arity),
        _ => format!("the {} {name} is not defined", kind.as_str()),
    };
    Mistake::new(&code[offset(name, code).unwrap_or(0)..], message)
}

fn undefined_function(name: &str, arity: usize) -> String {
    let natives = functions::natives().map(|(name, parameters, _)| (name, parameters.len()));
    let all =
        natives.chain(functions::prelude().into_iter().map(|function| (function.name, function.args.len())));
    let mut others: Vec<_> =
        all.filter(|(other, _)| *other == name).map(|(_, arity)| format!("{name}/{arity}")).collect();
    others.sort();
    if others.is_empty() {
        let field = if arity == 0 && !name.starts_with('@') {
            format!(": a field is .{name}, and a text is \"{name}\"")
        } else {
            String::new()
        };
        return format!("the function {name}/{arity} is not defined{field}");
    }
    format!(
        "the function {name}/{arity} is not defined: use {}, with `;` between arguments",
        others.join(" or ")
    )
}
