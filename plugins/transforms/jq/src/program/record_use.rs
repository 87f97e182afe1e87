//! Finds out whether a program handles a record as a captured change, or writes records by itself.

use jaq_core::load::parse::BinaryOp;
use jaq_core::path::Part;

use super::tree::{Term, for_each_inner, literal_text};

/// True if a program has `.op` or `.before`. Pipelines rely on `.["op"]` as an ordinary field, and the tree has both alike.
pub(super) fn names_change(code: &str) -> bool {
    let ends_name = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_');
    [".op", ".before"].into_iter().any(|step| code.split(step).skip(1).any(ends_name))
}

/// True if a term may read `op` or `before` of an envelope. `gets_record` is false if its input lies within a field.
pub(super) fn reads_change(term: &mut Term<'_>, gets_record: bool) -> bool {
    let mut is_read = false;
    match term {
        Term::BinOp(left, BinaryOp::Pipe(None), right) => {
            return reads_change(left, gets_record) || reads_change(right, may_be_record(left, gets_record));
        }
        Term::Path(start, path) if may_be_record(start, gets_record) => {
            let field = path.0.iter().find_map(|(part, _)| field_name(part));
            is_read = matches!(field.as_deref(), Some("op" | "before"));
        }
        _ => {}
    }
    // A function can be called with any input.
    let gets_record = gets_record || matches!(term, Term::Def(..));
    for_each_inner(term, &mut |inner, _| is_read |= reads_change(inner, gets_record));
    is_read
}

/// False only if the outputs of a term lie within a field of the record.
fn may_be_record(term: &Term<'_>, gets_record: bool) -> bool {
    match term {
        Term::Id | Term::Call("select", _) => gets_record,
        Term::Path(start, path) => {
            may_be_record(start, gets_record) && path.0.iter().all(|(part, _)| field_name(part).is_none())
        }
        Term::BinOp(left, BinaryOp::Pipe(None), right) => {
            may_be_record(right, may_be_record(left, gets_record))
        }
        Term::BinOp(left, BinaryOp::Alt | BinaryOp::Comma, right) => {
            may_be_record(left, gets_record) || may_be_record(right, gets_record)
        }
        _ => true,
    }
}

/// Kafka Connect wraps a record in `payload`, so that does not count as a field.
fn field_name(part: &Part<Term<'_>>) -> Option<String> {
    let Part::Index(index) = part else { return None };
    literal_text(index).filter(|name| name != "payload")
}

pub(super) fn calls_emit(term: &mut Term<'_>) -> bool {
    let mut is_called = matches!(term, Term::Call("emit", _));
    for_each_inner(term, &mut |inner, _| is_called |= calls_emit(inner));
    is_called
}
