//! Finds mistakes that would otherwise show only at a record: in regular expressions, and in the use of `emit`.

use super::mistake::Mistake;
use super::tree::{Term, for_each_inner, literal_text, place_of_text};
use crate::{functions, output};

struct Checker<'c, 's> {
    defined: &'c [&'s str],
    /// The functions that have outputs of `emit`, with their arities.
    emitters: Vec<(&'s str, usize)>,
    moves_records: bool,
    mistake: Option<Mistake<'s>>,
}

/// Returns true if the program may give an output another key or topic.
pub(super) fn check<'s>(term: &mut Term<'s>, defined: &[&'s str]) -> Result<bool, Mistake<'s>> {
    let emitters = if defined.contains(&"emit") { Vec::new() } else { vec![("emit", 1)] };
    let mut checker = Checker { defined, emitters, moves_records: false, mistake: None };
    checker.visit(term, true);
    checker.mistake.map_or(Ok(checker.moves_records), Err)
}

impl<'s> Checker<'_, 's> {
    /// Returns true if the term has outputs of `emit`. It may only have them if it is the last step of the program.
    fn visit(&mut self, term: &mut Term<'s>, is_last: bool) -> bool {
        let mut emits = false;
        match term {
            Term::Def(definitions, rest) => {
                for definition in definitions {
                    if self.visit(&mut definition.body, true) {
                        self.emitters.push((definition.name, definition.args.len()));
                        // Its calls of itself must be last steps, too.
                        self.visit(&mut definition.body, true);
                    }
                }
                return self.visit(rest, is_last);
            }
            Term::Call(name, arguments) => {
                emits = self.emitters.contains(&(*name, arguments.len()));
                if emits && !is_last {
                    let message = format!(
                        "{name} writes a record, so no filter can use its result: make it the last step"
                    );
                    self.report(name, message);
                }
                if !self.defined.contains(name) {
                    self.check_call(name, arguments);
                }
            }
            _ => {}
        }
        for_each_inner(term, &mut |inner, is_passed_on| emits |= self.visit(inner, is_last && is_passed_on));
        emits
    }

    fn check_call(&mut self, name: &'s str, arguments: &[Term<'s>]) {
        if let ("emit", [parts]) = (name, arguments) {
            return self.check_emit(name, parts);
        }
        // The first argument of these functions is a regular expression.
        let flags_at = match (name, arguments.len()) {
            ("test" | "match" | "capture" | "scan" | "splits", 1 | 2) | ("split", 2) => 1,
            ("sub" | "gsub", 2 | 3) => 2,
            _ => return,
        };
        let flags = arguments.get(flags_at).map_or(Some(String::new()), literal_text);
        if let Some((source, flags)) = literal_text(&arguments[0]).zip(flags)
            && let Err(message) = functions::check_regex(&source, &flags)
        {
            self.report(place_of_text(&arguments[0]).unwrap_or(name), message);
        }
    }

    fn check_emit(&mut self, call: &'s str, parts: &Term<'s>) {
        let Term::Obj(parts) = parts else {
            self.moves_records = true;
            return;
        };
        for (part, value) in parts {
            let name = match (part, value) {
                (Term::Var(variable), None) => Some(variable[1..].to_owned()),
                _ => literal_text(part),
            };
            self.moves_records |= name.as_deref().is_none_or(|name| matches!(name, "key" | "topic"));
            if let Some(Err(message)) = name.as_deref().map(output::check_part) {
                self.report(place_of_text(part).unwrap_or(call), message);
            }
        }
    }

    fn report(&mut self, at: &'s str, message: String) {
        self.mistake.get_or_insert(Mistake::new(at, message));
    }
}
