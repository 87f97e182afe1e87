//! The syntax of calls: argument lists, and functions with keywords such as `substring(a FROM 2)`.

use sqlparser::ast::{
    self, CeilFloorKind, DateTimeField, Expr, FunctionArg, FunctionArgExpr, FunctionArgOperator,
    FunctionArguments,
};

use super::{Binder, at_literal};
use crate::error::{Place, Result, SqlError, not_supported, place_of};
use crate::names::{folded, own_name};
use crate::session::Typed;

const INTERVAL_PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// A call without the clauses of aggregates.
struct Call<'a> {
    name: String,
    positional: Vec<&'a Expr>,
    named: Vec<(String, &'a Expr)>,
}

impl<'a> Call<'a> {
    fn of(function: &'a ast::Function, place: Place) -> Result<Self> {
        let parts: Vec<_> = function.name.0.iter().filter_map(|part| part.as_ident().map(folded)).collect();
        let name = parts.join(".").trim_start_matches("pg_catalog.").to_owned();
        let refusal = |what| not_supported(place, format!("{what} in a call of `{name}`"));
        let list = match &function.args {
            _ if function.over.is_some() => return Err(refusal("OVER")),
            _ if function.filter.is_some() => return Err(refusal("FILTER")),
            _ if !function.within_group.is_empty() => return Err(refusal("WITHIN GROUP")),
            _ if function.uses_odbc_syntax
                || function.null_treatment.is_some()
                || !matches!(function.parameters, FunctionArguments::None) =>
            {
                return Err(refusal("this syntax"));
            }
            FunctionArguments::None => &[][..],
            FunctionArguments::List(list)
                if list.duplicate_treatment.is_none() && list.clauses.is_empty() =>
            {
                &list.args
            }
            _ => return Err(refusal("DISTINCT, ORDER BY or a query")),
        };
        let mut positional = Vec::new();
        let mut named = Vec::new();
        for argument in list {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) if named.is_empty() => {
                    positional.push(expr)
                }
                FunctionArg::Named { name: label, arg: FunctionArgExpr::Expr(expr), operator }
                | FunctionArg::ExprNamed {
                    name: Expr::Identifier(label),
                    arg: FunctionArgExpr::Expr(expr),
                    operator,
                } if name == "make_interval"
                    && matches!(
                        operator,
                        FunctionArgOperator::RightArrow | FunctionArgOperator::Assignment
                    ) =>
                {
                    named.push((folded(label), expr));
                }
                _ => return Err(refusal("`*` or a named argument")),
            }
        }
        Ok(Self { name, positional, named })
    }
}

impl Binder<'_> {
    pub(super) fn function(&mut self, function: &ast::Function) -> Result<Typed> {
        let call = Call::of(function, self.place)?;
        let mut arguments = Vec::new();
        for expr in &call.positional {
            arguments.push(self.bind(expr)?);
            self.session.is_conditional |= call.name == "coalesce";
        }
        match (call.name.as_str(), &arguments[..]) {
            ("nullif", [first, _]) => self.count_copy(first)?,
            ("make_interval", _) => self.add_interval_parts(call.named, &mut arguments)?,
            _ => {}
        }
        self.session
            .call(&call.name, arguments, self.place)
            .map_err(|error| at_literal(error, &call.positional))
    }

    fn add_interval_parts(
        &mut self,
        mut named: Vec<(String, &Expr)>,
        arguments: &mut Vec<Typed>,
    ) -> Result<()> {
        for part in INTERVAL_PARTS.iter().skip(arguments.len()) {
            arguments.push(match named.iter().position(|(name, _)| name == part) {
                Some(index) => self.bind(named.remove(index).1)?,
                None => Typed::int(0),
            });
        }
        let Some((name, expr)) = named.first() else { return Ok(()) };
        let error = SqlError::new(place_of(expr), format!("the argument `{name}` is unknown or given twice"));
        Err(error.remedy(format!("make_interval takes {}", INTERVAL_PARTS.join(", "))))
    }

    pub(super) fn keyword_function(&mut self, whole: &Expr) -> Result<Typed> {
        let name = own_name(whole).unwrap_or_default();
        let arguments = match whole {
            Expr::AtTimeZone { timestamp, time_zone } => return self.call(&name, &[time_zone, timestamp]),
            Expr::Position { expr, r#in } => return self.call("strpos", &[r#in, expr]),
            Expr::Ceil { expr, field } | Expr::Floor { expr, field }
                if *field == CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) =>
            {
                self.all(&[expr])?
            }
            Expr::Extract { field, syntax: ast::ExtractSyntax::From, expr } => {
                vec![Typed::string(field.to_string().trim_matches(['\'', '"'])), self.bind(expr)?]
            }
            Expr::Substring { expr, substring_from: None, substring_for: Some(count), .. } => {
                vec![self.bind(expr)?, Typed::int(1), self.bind(count)?]
            }
            Expr::Substring { expr, substring_from, substring_for, .. } => {
                let given = [expr].into_iter().chain(substring_from).chain(substring_for);
                let given: Vec<_> = given.map(|expr| &**expr).collect();
                let arguments = self.all(&given)?;
                if let ("substring", [_, start, count]) = (name.as_str(), &arguments[..])
                    && !start.ty.is_number()
                    && !count.ty.is_number()
                {
                    return Err(not_supported(
                        self.place,
                        "substring with a pattern and an escape character",
                    ));
                }
                return self
                    .session
                    .call(&name, arguments, self.place)
                    .map_err(|error| at_literal(error, &given));
            }
            Expr::Trim { expr, trim_what, trim_characters, .. } => {
                let given =
                    [&**expr].into_iter().chain(trim_what.as_deref()).chain(trim_characters.iter().flatten());
                self.all(&given.collect::<Vec<_>>())?
            }
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                return Err(SqlError::new(self.place, format!("the column `{name}` can't be used here")));
            }
            _ => return Err(refusal(whole, self.place)),
        };
        self.session.call(&name, arguments, self.place)
    }

    /// The only array is that of `(regexp_match(..))[n]`.
    pub(super) fn subscript(&mut self, root: &Expr, chain: &[ast::AccessExpr]) -> Result<Typed> {
        if let (Expr::Nested(inner), [ast::AccessExpr::Subscript(ast::Subscript::Index { index })]) =
            (root, chain)
            && let Expr::Function(function) = &**inner
            && let call = Call::of(function, self.place)?
            && let ("regexp_match", 2..=3) = (call.name.as_str(), call.positional.len())
        {
            let mut arguments = self.all(&call.positional)?;
            arguments.resize(3, Typed::string(""));
            arguments.push(self.bind(index)?);
            let element = self.session.builtin("regexp_match element", arguments, self.place);
            return element.map_err(|error| at_literal(error, &call.positional));
        }
        Err(not_supported(self.place, "a subscript or a field of a value")
            .remedy("use `->` or `->>` for jsonb"))
    }
}

fn refusal(expr: &Expr, place: Place) -> SqlError {
    let (what, remedy) = match expr {
        Expr::AnyOp { .. } | Expr::AllOp { .. } => ("ANY or ALL", "use IN or EXISTS"),
        Expr::Array(_) => ("an array", "use `jsonb_build_array`"),
        Expr::Tuple(_) => ("a row value", "use EXISTS, or SELECT DISTINCT in a subquery"),
        Expr::SimilarTo { .. } | Expr::RLike { .. } => ("this kind of pattern", "use LIKE or `~`"),
        Expr::Cast { .. } | Expr::Convert { .. } => ("this kind of cast", "write `CAST(VALUE AS TYPE)`"),
        Expr::Ceil { .. } | Expr::Floor { .. } => {
            ("this form of ceil or floor", "use `date_trunc` or `round`")
        }
        Expr::Overlay { .. } => ("overlay", "use `substr` and `||`"),
        Expr::Cube(_) | Expr::Rollup(_) | Expr::GroupingSets(_) => ("a grouping set", "use UNION ALL"),
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::In { .. } => {
            ("a subquery in this place", "use a join")
        }
        _ => return not_supported(place, "this kind of expression"),
    };
    not_supported(place, what).remedy(remedy)
}
