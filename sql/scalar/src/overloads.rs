//! Chooses among the overloads of a function or an operator, as in the chapter "Type Conversion" of PostgreSQL's manual.

use millstream_sql_value::{Builtin, Type, builtins};

use crate::error::{Place, Result, SqlError};

/// Returns the preferred type of a type's category.
pub(crate) fn category(ty: Type) -> Type {
    match ty {
        _ if ty.is_number() => Type::Float8,
        _ if ty.is_string() => Type::Text,
        Type::Date | Type::Time | Type::Timestamp => Type::Timestamptz,
        _ => ty,
    }
}

pub(crate) fn is_implicit(from: Type, to: Type) -> bool {
    let ladders: [&[Type]; 3] = [
        &[Type::Int2, Type::Int4, Type::Int8, Type::Numeric(None), Type::Float4, Type::Float8],
        &[Type::Date, Type::Timestamp, Type::Timestamptz],
        &[Type::Time, Type::Interval],
    ];
    let climbs =
        |ladder: &[Type]| ladder.iter().skip_while(|ty| **ty != from.base()).any(|ty| *ty == to.base());
    from == to
        || from == Type::Unknown
        || from.is_string() && to.is_string()
        || ladders.into_iter().any(climbs)
}

pub(crate) fn is_castable(from: Type, to: Type) -> bool {
    match (from, to) {
        (Type::Bool, Type::Int4) | (Type::Int4 | Type::Jsonb, Type::Bool) => true,
        (Type::Timestamp | Type::Timestamptz, Type::Time) => true,
        (Type::Jsonb, _) if to.is_number() => true,
        _ => from.is_string() || to.is_string() || is_implicit(from, to) || is_implicit(to, from),
    }
}

/// Returns true for a `real` and another kind of number. PostgreSQL has operators that take the other as a double.
pub(crate) fn widens_real(a: Type, b: Type) -> bool {
    a.is_number() && b.is_number() && (a == Type::Float4) != (b == Type::Float4)
}

/// Returns the type in which two operands are compared.
pub(crate) fn compared_as(a: Type, b: Type) -> Option<Type> {
    match (a.base(), b.base()) {
        (Type::Char(_), Type::Char(_) | Type::Varchar(_) | Type::Unknown)
        | (Type::Varchar(_) | Type::Unknown, Type::Char(_)) => Some(Type::Char(0)),
        _ if is_implicit(a, Type::Text) && is_implicit(b, Type::Text) => Some(Type::Text),
        _ if widens_real(a, b) => Some(Type::Float8),
        (a, b) if is_implicit(a, b) => Some(b),
        (a, b) => is_implicit(b, a).then_some(a),
    }
}

/// Returns the types of the arguments that a query gives.
fn parameters(builtin: &Builtin) -> &[Type] {
    builtin.takes.strip_suffix(&[Type::Unknown]).unwrap_or(builtin.takes)
}

pub(crate) fn is_operator(name: &str) -> bool {
    name.starts_with(|c: char| c != '_' && c.is_ascii_punctuation())
}

/// Returns the name under which a function is declared.
pub(crate) fn declared_name(name: &str) -> &str {
    match name {
        "mod" => "%",
        "pow" | "power" => "^",
        "ceiling" => "ceil",
        "log10" => "log",
        "character_length" => "char_length",
        "^@" => "starts_with",
        _ => name,
    }
}

/// `given` has no lengths or scales.
pub(crate) fn resolve(name: &str, given: &[Type], place: Place) -> Result<&'static Builtin> {
    let fits = |builtin: &Builtin| {
        parameters(builtin).len() == given.len()
            && given.iter().zip(builtin.takes).all(|(from, to)| is_implicit(*from, *to))
    };
    let declared = declared_name(name);
    let mut found: Vec<_> = builtins().filter(|builtin| builtin.name == declared && fits(builtin)).collect();
    if let [Type::Unknown, known] | [known, Type::Unknown] = given
        && is_operator(name)
        && let Some(exact) = found.iter().find(|builtin| parameters(builtin) == [*known; 2])
    {
        return Ok(exact);
    }
    keep_best(&mut found, given, |from, to| from == to);
    keep_best(&mut found, given, |from, to| from == to || category(from) == to);
    for index in (0..given.len()).filter(|index| given[*index] == Type::Unknown) {
        let mut categories: Vec<_> = found.iter().map(|builtin| category(builtin.takes[index])).collect();
        categories.dedup();
        let preferred = if let [only] = categories[..] { only } else { Type::Text };
        if found.iter().any(|builtin| builtin.takes[index] == preferred) {
            found.retain(|builtin| builtin.takes[index] == preferred);
        }
    }
    let mut known: Vec<_> = given.iter().filter(|ty| **ty != Type::Unknown).collect();
    known.dedup();
    if let ([known], [_, _, ..]) = (&known[..], &found[..]) {
        found.retain(|builtin| parameters(builtin).iter().all(|to| is_implicit(**known, *to)));
    }
    if let [only] = found[..] { Ok(only) } else { Err(no_overload(name, given, place)) }
}

fn keep_best(found: &mut Vec<&Builtin>, given: &[Type], is_good: fn(Type, Type) -> bool) {
    let score = |builtin: &Builtin| {
        given.iter().zip(builtin.takes).filter(|(from, to)| is_good(**from, **to)).count()
    };
    let best = found.iter().map(|builtin| score(builtin)).max();
    found.retain(|builtin| Some(score(builtin)) == best);
}

pub(crate) fn no_overload(name: &str, given: &[Type], place: Place) -> SqlError {
    let list =
        |types: &[Type]| format!("({})", types.iter().map(Type::to_string).collect::<Vec<_>>().join(", "));
    if is_operator(name) {
        let shown = name.replace("~~*", "ILIKE").replace("~~", "LIKE");
        let operation = if let [a, b] = given { format!("{a} {shown} {b}") } else { shown + &list(given) };
        return SqlError::new(place, format!("operator does not exist: {operation}"))
            .remedy("cast an operand with `::TYPE`");
    }
    let overloads = builtins().filter(|builtin| builtin.name == declared_name(name));
    let lists: Vec<_> = overloads.map(|builtin| list(parameters(builtin))).collect();
    let error = SqlError::new(place, format!("function {name}{} does not exist", list(given)));
    if lists.is_empty() { error } else { error.remedy(format!("it takes {}", lists.join(" or "))) }
}
