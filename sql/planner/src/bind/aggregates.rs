//! Makes each aggregate function of counts, sums and extremes.

use millstream_sql_program::Fold;
use millstream_sql_scalar::{Place, SqlError, Typed};
use millstream_sql_value::{Expr, Function, Type, Value};
use sqlparser::ast;

use super::names::formula;
use super::scope::{Call, Clause, Scope};
use crate::syntax::{Result, object_name, plain_arguments, refuse, unsupported};

const NAMES: &str =
    "count sum avg min max bool_and bool_or every variance var_samp var_pop stddev stddev_samp stddev_pop";
const OTHERS: &str =
    "string_agg array_agg json_agg jsonb_agg jsonb_object_agg percentile_cont percentile_disc mode corr";
const NUMERIC: Type = Type::Numeric(None);
/// The digits behind the point of the smallest float. A quotient has at least the scale of its operands.
const FLOAT_SCALE: i64 = 323;

/// One call, as it is written.
struct Written<'w> {
    call: &'w ast::Function,
    is_distinct: bool,
    place: Place,
}

impl Scope<'_, '_> {
    /// Returns `None` for another function.
    pub(super) fn aggregate(
        &mut self,
        call: &ast::Function,
        list: &ast::FunctionArgumentList,
        is_plain: bool,
    ) -> Result<Option<Typed>> {
        let (name, place) = object_name(&call.name);
        if OTHERS.split(' ').any(|other| other == name) {
            let error = unsupported(place, &format!("the aggregate function {name}"));
            return Err(error.remedy(format!("there are {}", NAMES.replace(' ', ", "))));
        }
        if NAMES.split(' ').all(|known| known != name) {
            return Ok(None);
        }
        refuse(place, &[(!is_plain, &format!("this form of {name}"))])?;
        if let Clause::Plain(clause) = self.clause {
            return Err(SqlError::new(place, format!("aggregate functions are not allowed in {clause}")));
        }
        let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
        let clause = std::mem::replace(&mut self.clause, Clause::Plain("another aggregate function"));
        let mut of = match (&list.args[..], plain_arguments(&list.args).as_deref()) {
            ([ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)], _)
                if name == "count" && !is_distinct =>
            {
                int(1)
            }
            (_, Some([only])) => self.bind(only)?,
            _ => return Err(SqlError::new(place, format!("{name} takes one argument"))),
        };
        if of.ty == Type::Unknown {
            of.ty = Type::Text;
        }
        if let Some(filter) = &call.filter {
            of.expr = Expr::Call(
                Function::Case,
                vec![self.bind_as(filter, Type::Bool)?, of.expr, Expr::Literal(Value::Null)],
            );
        }
        self.clause = clause;
        self.fold(&name, of, &Written { call, is_distinct, place }).map(Some)
    }

    fn fold(&mut self, name: &str, of: Typed, written: &Written<'_>) -> Result<Typed> {
        let place = written.place;
        let sum_type = match of.ty {
            Type::Int2 | Type::Int4 | Type::Int8 | Type::Numeric(_) => Some(NUMERIC),
            Type::Float4 | Type::Float8 => Some(Type::Float8),
            Type::Interval => Some(Type::Interval),
            _ => None,
        };
        Ok(match (name, of.ty, sum_type) {
            ("count", ..) => self.total(Fold::Count, &of, written),
            ("min", ..) | ("bool_and" | "every", Type::Bool, _) => self.total(Fold::Min, &of, written),
            ("max", ..) | ("bool_or", Type::Bool, _) => self.total(Fold::Max, &of, written),
            ("sum", Type::Int2 | Type::Int4, _) => self.total(Fold::Sum(Type::Int8), &of, written),
            ("sum", ty @ Type::Float4, _) | ("sum", _, Some(ty)) => self.total(Fold::Sum(ty), &of, written),
            ("avg", _, Some(ty)) => {
                let operands = [Fold::Sum(ty), Fold::Count].map(|fold| self.total(fold, &of, written));
                self.binder.session.call("/", operands.into(), place)?
            }
            (_, _, Some(NUMERIC | Type::Float8)) if name.starts_with("var") || name.starts_with("stddev") => {
                self.spread(name, of, written)?
            }
            _ => {
                return Err(SqlError::new(place, format!("function {name}({}) does not exist", of.ty))
                    .remedy("cast its argument"));
            }
        })
    }

    /// Returns a variance or a standard deviation, with the digits that PostgreSQL gives it.
    fn spread(&mut self, name: &str, of: Typed, written: &Written<'_>) -> Result<Typed> {
        refuse(written.place, &[(written.is_distinct, &format!("{name} with DISTINCT"))])?;
        let session = self.binder.session.clone();
        let call = |name: &str, operands: &[&Typed]| {
            session.call(name, operands.iter().copied().cloned().collect(), written.place)
        };
        let is_float = matches!(of.ty, Type::Float4 | Type::Float8);
        // A cast keeps 15 digits, and close floats differ only behind these.
        let of = if is_float {
            session.builtin("unrounded numeric", vec![of], written.place)?
        } else {
            session.cast(of, NUMERIC, written.place)?
        };
        let count = session.cast(self.total(Fold::Count, &of, written), NUMERIC, written.place)?;
        let sum = self.total(Fold::Sum(NUMERIC), &of, written);
        let squares = self.total(Fold::Sum(NUMERIC), &call("*", &[&of, &of])?, written);
        let above = call("-", &[&call("*", &[&count, &squares])?, &call("*", &[&sum, &sum])?])?;
        let below = call("*", &[&count, &call("-", &[&count, &int((!name.ends_with("pop")).into())])?])?;
        if is_float {
            let scaled = |number: &Typed| call("round", &[number, &int(FLOAT_SCALE)]);
            let exact = call("/", &[&scaled(&above)?, &call("nullif", &[&below, &int(0)])?])?;
            let variance = session.cast(scaled(&exact)?, Type::Float8, written.place)?;
            return if name.starts_with("stddev") { call("sqrt", &[&variance]) } else { Ok(variance) };
        }
        let mut result = call("/", &[&above, &below])?;
        if name.starts_with("stddev") {
            let scale = call("coalesce", &[&call("scale", &[&result])?, &int(0)])?;
            let longer = call("round", &[&result, &call("+", &[&scale, &int(20)])?])?;
            result = call("round", &[&call("sqrt", &[&longer])?, &scale])?;
        }
        let zero = session.cast(int(0), NUMERIC, written.place)?;
        let is_zero = |number| call("=", &[number, &zero]).map(|test| test.expr);
        let branches = vec![
            is_zero(&below)?,
            Expr::Literal(Value::Null),
            is_zero(&above)?,
            zero.expr.clone(),
            result.expr,
        ];
        Ok(Typed { expr: Expr::Call(Function::Case, branches), ty: NUMERIC })
    }

    fn total(&mut self, fold: Fold, of: &Typed, written: &Written<'_>) -> Typed {
        let (ty, is_distinct) = match fold {
            Fold::Count => (Type::Int8, written.is_distinct),
            Fold::Sum(ty) => (ty, written.is_distinct),
            Fold::Min | Fold::Max => (of.ty, false),
        };
        let totals = &mut self.found.totals;
        let text = (!self.binder.shares_totals).then(|| written.call.to_string());
        let known = totals
            .iter()
            .filter(|known| text.as_ref().is_none_or(|text| self.binder.ids.names[known.id] == *text))
            .find(|known| (known.fold, known.is_distinct, &known.of.expr) == (fold, is_distinct, &of.expr));
        let id = known.map(|known| known.id).unwrap_or_else(|| {
            let of = formula(of.expr.clone(), written.call);
            let id = self.binder.ids.add(text.as_ref().unwrap_or(&of.label));
            totals.push(Call { id, fold, is_distinct, of });
            id
        });
        Typed { expr: Expr::Column(id), ty }
    }
}

fn int(number: i64) -> Typed {
    Typed { expr: Expr::Literal(Value::Int(number)), ty: Type::Int4 }
}
