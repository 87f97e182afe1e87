//! Expressions whose types are resolved, and their evaluation.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::builtin::Builtin;
use crate::calendar::DAY;
use crate::failure::{Result, check_size, failure, wrong_argument};
use crate::functions::documents;
use crate::types::Type;
use crate::value::Value;

/// An expression over the columns of one row.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    Column(usize),
    Literal(Value),
    Call(Function, Vec<Expr>),
}

/// An operation. Operands that are compared have one representation. Stored programs have the names of these variants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Function {
    /// Evaluates any number of operands from left to right, until the result is known.
    And,
    Or,
    Not,
    IsNull,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// IS NOT DISTINCT FROM.
    Same,
    /// Searches the first operand among the others, which are sorted literals without NULL.
    In,
    /// Takes pairs of a condition and a result, and then the default.
    Case,
    Coalesce,
    Greatest,
    Least,
    /// `concat_ws`.
    Join,
    ToJsonb,
    JsonbArray,
    JsonbObject,
    Cast(Type),
    /// Fails with its operand as the message.
    Fail,
    /// Stands for a user's function until the planner replaces it.
    User(usize),
    #[serde(skip)]
    Builtin(&'static Builtin),
}

impl Function {
    /// Returns the orders of its operands for which a comparison is true.
    #[inline(always)]
    fn orders(&self) -> Option<RangeInclusive<Ordering>> {
        Some(match self {
            Self::Less => Ordering::Less..=Ordering::Less,
            Self::LessOrEqual => Ordering::Less..=Ordering::Equal,
            Self::Equal => Ordering::Equal..=Ordering::Equal,
            Self::GreaterOrEqual => Ordering::Equal..=Ordering::Greater,
            Self::Greater => Ordering::Greater..=Ordering::Greater,
            _ => return None,
        })
    }

    /// Returns true if it can have so many operands.
    pub fn takes(&self, count: usize) -> bool {
        match self {
            Self::And | Self::Or | Self::JsonbArray | Self::User(_) => true,
            Self::Not | Self::IsNull | Self::ToJsonb | Self::Cast(_) | Self::Fail => count == 1,
            Self::Equal | Self::NotEqual | Self::Same => count == 2,
            Self::Less | Self::LessOrEqual | Self::Greater | Self::GreaterOrEqual => count == 2,
            Self::In | Self::Coalesce | Self::Greatest | Self::Least | Self::Join => count >= 1,
            Self::Case => count % 2 == 1,
            Self::JsonbObject => count.is_multiple_of(2),
            Self::Builtin(builtin) => count == builtin.takes.len(),
        }
    }
}

impl Expr {
    /// The greatest depth of a stored expression.
    pub const DEPTH_MAX: usize = 1000;

    #[inline]
    pub fn eval(&self, row: &[Value]) -> Result<Value> {
        match self {
            Self::Call(function, operands) => call(function, operands, row),
            _ => self.lend(row, &mut None).cloned(),
        }
    }

    /// Evaluates a condition. `None` is NULL.
    #[inline]
    pub fn truth(&self, row: &[Value]) -> Result<Option<bool>> {
        match self {
            Self::Call(function, operands) => truth_of_call(function, operands, row),
            _ => self.lend(row, &mut None).map(truth_of),
        }
    }

    /// Returns a column or a literal.
    #[inline(always)]
    fn known<'a>(&'a self, row: &'a [Value]) -> Option<&'a Value> {
        match self {
            Self::Column(index) => row.get(*index),
            Self::Literal(value) => Some(value),
            Self::Call(..) => None,
        }
    }

    /// Evaluates without copying a column or a literal. A computed value is kept in `slot`.
    #[inline]
    fn lend<'a>(&'a self, row: &'a [Value], slot: &'a mut Option<Value>) -> Result<&'a Value> {
        match self {
            Self::Column(index) => row.get(*index).ok_or_else(|| failure("a row has too few columns")),
            Self::Literal(value) => Ok(value),
            Self::Call(function, operands) => Ok(slot.insert(call(function, operands, row)?)),
        }
    }

    /// Returns the operands of a timestamp minus a timestamp.
    pub fn as_time_difference(&self) -> Option<[&Self; 2]> {
        let Self::Call(Function::Builtin(builtin), operands) = self else { return None };
        match (builtin.name, builtin.takes, &operands[..]) {
            ("-", [_, Type::Timestamp | Type::Timestamptz], [later, earlier]) => Some([later, earlier]),
            _ => None,
        }
    }

    /// For a timestamp plus or minus a literal interval of a fixed length, returns the timestamp and the microseconds.
    pub fn as_shifted_time(&self) -> Option<(&Self, i64)> {
        let Self::Call(Function::Builtin(builtin), operands) = self else { return None };
        let (time, by, sign) = match (builtin.name, builtin.takes, &operands[..]) {
            ("+", [Type::Timestamp | Type::Timestamptz, ..], [time, by, ..])
            | ("+", [_, Type::Timestamp | Type::Timestamptz, ..], [by, time, ..]) => (time, by, 1),
            ("-", [Type::Timestamp | Type::Timestamptz, ..], [time, by, ..]) => (time, by, -1),
            _ => return None,
        };
        let Self::Literal(Value::Interval(by)) = by else { return None };
        let has_even_days =
            operands.get(2).is_none_or(|zone| *zone == Self::Literal(Value::Text("UTC".into())));
        let micros = i64::from(by.days).checked_mul(DAY)?.checked_add(by.micros)?.checked_mul(sign)?;
        (by.months == 0 && (by.days == 0 || has_even_days)).then_some((time, micros))
    }
}

fn truth_of(value: &Value) -> Option<bool> {
    if let Value::Bool(truth) = value { Some(*truth) } else { None }
}

/// Most conditions compare columns and literals. That needs no value in between.
fn truth_of_call(function: &Function, operands: &[Expr], row: &[Value]) -> Result<Option<bool>> {
    match (function, operands) {
        (Function::And, _) => until(false, operands, row),
        (Function::Or, _) => until(true, operands, row),
        (_, [a, b])
            if let Some(orders) = function.orders()
                && let Some((a, b)) = a.known(row).zip(b.known(row)) =>
        {
            Ok(compare(orders, a, b))
        }
        _ => call(function, operands, row).map(|value| truth_of(&value)),
    }
}

#[inline(always)]
fn compare(orders: RangeInclusive<Ordering>, a: &Value, b: &Value) -> Option<bool> {
    (!a.is_null() && !b.is_null()).then(|| orders.contains(&a.compare(b)))
}

fn call(function: &Function, operands: &[Expr], row: &[Value]) -> Result<Value> {
    match (function, operands) {
        (Function::And | Function::Or, _) => {
            Ok(truth_of_call(function, operands, row)?.map_or(Value::Null, Value::Bool))
        }
        (Function::Case, _) => case(operands, row),
        (Function::Coalesce, _) => {
            let mut values = operands.iter().map(|operand| operand.eval(row));
            values.find(|value| !matches!(value, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
        }
        (Function::In, [wanted, list @ ..]) => Ok(search(wanted.lend(row, &mut None)?, list)),
        (_, [a]) => apply(function, &[a.lend(row, &mut None)?]),
        (_, [a, b]) => apply(function, &[a.lend(row, &mut None)?, b.lend(row, &mut None)?]),
        _ => call_with_many(function, operands, row),
    }
}

#[inline(never)]
fn call_with_many(function: &Function, operands: &[Expr], row: &[Value]) -> Result<Value> {
    if let [a, b, c] = operands {
        return apply(function, &[a.lend(row, &mut None)?, b.lend(row, &mut None)?, c.lend(row, &mut None)?]);
    }
    let mut values = Vec::with_capacity(operands.len());
    let mut size = 0;
    for operand in operands {
        let value = operand.eval(row)?;
        size += value.size();
        check_size(size)?;
        values.push(value);
    }
    apply(function, &values.iter().collect::<Vec<_>>())
}

fn until(decisive: bool, operands: &[Expr], row: &[Value]) -> Result<Option<bool>> {
    let mut is_known = true;
    for operand in operands {
        match operand.truth(row)? {
            Some(truth) if truth == decisive => return Ok(Some(decisive)),
            other => is_known &= other.is_some(),
        }
    }
    Ok(is_known.then_some(!decisive))
}

fn case(operands: &[Expr], row: &[Value]) -> Result<Value> {
    let (branches, default) = operands.as_chunks();
    for [condition, result] in branches {
        if condition.truth(row)? == Some(true) {
            return result.eval(row);
        }
    }
    default.first().ok_or_else(wrong_argument)?.eval(row)
}

fn search(wanted: &Value, list: &[Expr]) -> Value {
    let order =
        |item: &Expr| if let Expr::Literal(item) = item { item.compare(wanted) } else { Ordering::Less };
    if wanted.is_null() { Value::Null } else { Value::Bool(list.binary_search_by(order).is_ok()) }
}

#[inline]
fn apply(function: &Function, values: &[&Value]) -> Result<Value> {
    let has_null = values.iter().any(|value| value.is_null());
    let unless_null = |truth| Ok(if has_null { Value::Null } else { Value::Bool(truth) });
    match (function, values) {
        (Function::Builtin(_), _) if has_null => Ok(Value::Null),
        (Function::Builtin(builtin), _) => (builtin.run)(values),
        (_, [a, b]) if let Some(orders) = function.orders() => {
            Ok(compare(orders, a, b).map_or(Value::Null, Value::Bool))
        }
        (Function::NotEqual, [a, b]) => unless_null(a.compare(b).is_ne()),
        (Function::Not, [a]) => unless_null(matches!(a, Value::Bool(false))),
        (Function::IsNull, _) => Ok(Value::Bool(has_null)),
        (Function::Cast(ty), [a]) => a.cast(*ty),
        _ => apply_rare(function, values),
    }
}

#[inline(never)]
fn apply_rare(function: &Function, values: &[&Value]) -> Result<Value> {
    let present = values.iter().copied().filter(|value| !value.is_null());
    match (function, values) {
        (Function::Same, [a, b]) => Ok(Value::Bool(a.compare(b).is_eq())),
        // The first of equal values wins.
        (Function::Least, _) => Ok(present.min_by(|a, b| a.compare(b)).cloned().unwrap_or_default()),
        (Function::Greatest, _) => Ok(present.min_by(|a, b| b.compare(a)).cloned().unwrap_or_default()),
        (Function::Join | Function::ToJsonb, [Value::Null, ..]) => Ok(Value::Null),
        (Function::Join, [Value::Text(separator), ..]) => {
            let texts: Vec<_> = present.skip(1).map(Value::text).collect();
            check_size(texts.iter().fold(0, |size, text| size.saturating_add(text.len() + separator.len())))?;
            Ok(Value::Text(texts.join(separator).into()))
        }
        (Function::ToJsonb, [a]) => Value::parse(&documents::json_of(a), Type::Jsonb),
        (Function::JsonbArray, _) => Value::parse(&documents::array(values), Type::Jsonb),
        (Function::JsonbObject, _) => Value::parse(&documents::object(values)?, Type::Jsonb),
        (Function::Fail, [message]) => Err(failure(&message.text())),
        (Function::User(_), _) => Err(failure("a plugin's function can't be called here")),
        _ => Err(wrong_argument()),
    }
}
