//! Walks the syntax of an expression.

mod conditions;
mod functions;
mod literals;

use millstream_sql_value::{Expr, Function, Type};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use crate::error::{Place, Result, SqlError, not_supported, place_of};
use crate::names::own_name;
use crate::precedence;
use crate::session::{Session, Typed, constant};

const DEPTH_MAX: usize = 200;
/// BETWEEN, IN, NULLIF and a simple CASE repeat an operand. This limits the size of all copies, in about bytes.
const COPIED_MAX: usize = 1 << 20;

/// The query around an expression.
pub trait Scope {
    /// Is asked once for each node, before its children. Answers for columns, aggregates, subqueries and the like.
    fn special(&mut self, expr: &ast::Expr) -> Result<Option<Typed>>;
}

/// Resolves the types and functions of an expression.
pub fn bind(expr: &ast::Expr, session: &Session, scope: &mut dyn Scope) -> Result<Typed> {
    Binder {
        session: session.clone(),
        scope,
        depth: 0,
        copied: 0,
        collations: 0,
        place: Place { line: 1, column: 1 },
    }
    .bind(expr)
}

struct Binder<'a> {
    session: Session,
    scope: &'a mut dyn Scope,
    depth: usize,
    copied: usize,
    /// The number of COLLATE clauses so far.
    collations: usize,
    /// The place of the current node.
    place: Place,
}

impl Binder<'_> {
    fn bind(&mut self, expr: &ast::Expr) -> Result<Typed> {
        let outer_place = self.place;
        let was_conditional = self.session.is_conditional;
        self.place = outer_place.max(place_of(expr));
        let collations = self.collations;
        self.depth += 1;
        self.check_depth(self.depth > DEPTH_MAX)?;
        let typed = self.scope.special(expr).transpose().unwrap_or_else(|| self.ordinary(expr))?;
        self.check_depth(depth(&typed.expr) > Expr::DEPTH_MAX / 2)?;
        if self.collations > collations && knows_letters(expr) {
            return Err(not_supported(self.place, "COLLATE in an operand of this function"));
        }
        self.depth -= 1;
        self.place = outer_place;
        self.session.is_conditional = was_conditional;
        Ok(typed)
    }

    fn check_depth(&self, is_too_deep: bool) -> Result<()> {
        if is_too_deep {
            return Err(SqlError::new(
                self.place,
                format!("the expression is nested more than {DEPTH_MAX} levels deep"),
            ));
        }
        Ok(())
    }

    fn ordinary(&mut self, expr: &ast::Expr) -> Result<Typed> {
        use ast::Expr as Ast;
        precedence::check(expr, self.place)?;
        match expr {
            Ast::Nested(inner) => self.bind(inner),
            Ast::Value(value) => literals::literal(&value.value, self.place),
            Ast::TypedString(typed) if !typed.uses_odbc_syntax => self.typed_string(typed),
            Ast::Interval(interval) => self.interval(interval),
            Ast::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => self.bind(expr).and_then(|from| self.cast(from, data_type)),
            Ast::Collate { expr, collation } => self.collate(expr, collation),
            Ast::UnaryOp { op, expr } => self.unary(op, expr),
            Ast::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                self.chain(left, op, right)
            }
            Ast::BinaryOp { left, op, right } => self.call(&op.to_string(), &[left, right]),
            Ast::IsNull(inner) => self.is_null(inner, false),
            Ast::IsNotNull(inner) => self.is_null(inner, true),
            Ast::IsTrue(inner) => self.is(inner, Some(true), false),
            Ast::IsNotTrue(inner) => self.is(inner, Some(true), true),
            Ast::IsFalse(inner) => self.is(inner, Some(false), false),
            Ast::IsNotFalse(inner) => self.is(inner, Some(false), true),
            Ast::IsUnknown(inner) => self.is(inner, None, false),
            Ast::IsNotUnknown(inner) => self.is(inner, None, true),
            Ast::IsDistinctFrom(a, b) => self.same(a, b, true),
            Ast::IsNotDistinctFrom(a, b) => self.same(a, b, false),
            Ast::Between { expr, negated, low, high } => self.between(expr, [low, high], *negated),
            Ast::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated)
            }
            Ast::Like { negated, any: false, expr, pattern, escape_char } => {
                self.like("~~", [expr, pattern], escape_char.as_deref(), *negated)
            }
            Ast::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.like("~~*", [expr, pattern], escape_char.as_deref(), *negated)
            }
            Ast::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Ast::Function(function) => self.function(function),
            Ast::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain),
            _ => self.keyword_function(expr),
        }
    }

    fn all(&mut self, exprs: &[&ast::Expr]) -> Result<Vec<Typed>> {
        let mut all = Vec::new();
        for expr in exprs {
            all.push(self.bind(expr)?);
        }
        Ok(all)
    }

    fn call(&mut self, name: &str, exprs: &[&ast::Expr]) -> Result<Typed> {
        let arguments = self.all(exprs)?;
        self.session.call(name, arguments, self.place).map_err(|error| at_literal(error, exprs))
    }

    fn condition(&mut self, expr: &ast::Expr) -> Result<Expr> {
        let typed = self.bind(expr)?;
        self.session.coerce(typed, Type::Bool, place_of(expr))
    }

    fn truth(&self, function: Function, operands: Vec<Expr>, is_negated: bool) -> Result<Typed> {
        self.session.not_if(
            is_negated,
            self.session.node(function, operands, Type::Bool, self.place)?,
            self.place,
        )
    }

    fn count_copy(&mut self, operand: &Typed) -> Result<()> {
        self.copied += size(&operand.expr);
        if self.copied > COPIED_MAX {
            return Err(SqlError::new(self.place, "the expression is too large")
                .remedy("nest BETWEEN, IN, NULLIF and CASE less deeply"));
        }
        Ok(())
    }

    fn unary(&mut self, operator: &UnaryOperator, expr: &ast::Expr) -> Result<Typed> {
        if *operator == UnaryOperator::Not {
            let operand = self.condition(expr)?;
            return self.truth(Function::Not, vec![operand], false);
        }
        let operand = self.bind(expr)?;
        match constant(&operand.expr) {
            // The sign is part of the literal: -2147483648 is an integer, although 2147483648 is a bigint.
            Some(number) if *operator == UnaryOperator::Minus && literals::is_integer(expr) => {
                literals::number(format!("-{}", number.text()).trim_start_matches("--"), self.place)
            }
            _ => self.session.call(&operator.to_string(), vec![operand], self.place),
        }
    }

    fn collate(&mut self, expr: &ast::Expr, collation: &ast::ObjectName) -> Result<Typed> {
        if !matches!(collation.to_string().as_str(), "\"C\"" | "\"POSIX\"") {
            return Err(not_supported(self.place, format!("the collation {collation}"))
                .remedy("text sorts as with COLLATE \"C\""));
        }
        self.collations += 1;
        let typed = self.bind(expr)?;
        if !typed.ty.is_string() && typed.ty != Type::Unknown {
            return Err(not_supported(self.place, format!("a collation for the type {}", typed.ty)));
        }
        Ok(typed)
    }
}

/// Returns true for operations that `COLLATE "C"` would limit to the letters of ASCII.
fn knows_letters(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::ILike { .. } | ast::Expr::CompoundFieldAccess { .. } => true,
        ast::Expr::BinaryOp { op, .. } => op.to_string().contains('~'),
        _ => own_name(expr).is_some_and(|name| {
            ["lower", "upper", "initcap", "substring", "regexp_"].iter().any(|start| name.starts_with(start))
        }),
    }
}

/// Moves an error to the string literal that it quotes, if that is one of the operands.
fn at_literal(error: SqlError, operands: &[&ast::Expr]) -> SqlError {
    let is_quoted = |expr: &ast::Expr| {
        literals::string(expr).is_some_and(|text| error.message.ends_with(&format!("{text:?}")))
    };
    let place = operands.iter().find(|expr| is_quoted(expr)).map_or(error.place, |expr| place_of(expr));
    SqlError { place, ..error }
}

fn depth(expr: &Expr) -> usize {
    if let Expr::Call(_, operands) = expr { 1 + operands.iter().map(depth).max().unwrap_or(0) } else { 1 }
}

fn size(expr: &Expr) -> usize {
    16 + match expr {
        Expr::Column(_) => 0,
        Expr::Literal(value) => value.size(),
        Expr::Call(_, operands) => operands.iter().map(size).sum(),
    }
}
