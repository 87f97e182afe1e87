//! Refuses the few mixes of operators that sqlparser groups differently than PostgreSQL does.

use sqlparser::ast::BinaryOperator::{
    self, Divide, Eq, Gt, GtEq, Lt, LtEq, Minus, Modulo, Multiply, NotEq, PGExp, Plus,
};
use sqlparser::ast::{Expr, UnaryOperator};

use crate::error::{Place, Result, SqlError};

pub(crate) fn check(expr: &Expr, place: Place) -> Result<()> {
    let is_unclear = match expr {
        // In PostgreSQL, `-a ^ b` is `(-a) ^ b`.
        Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, expr } => {
            matches!(**expr, Expr::BinaryOp { .. })
        }
        // `~a + b` is `~(a + b)`.
        Expr::BinaryOp { left, op: Plus | Minus, .. } => ends_with_tilde(left),
        // `a < b = c` is an error.
        Expr::BinaryOp { left, op, .. } if is_comparison(op) => {
            matches!(&**left, Expr::BinaryOp { op, .. } if is_comparison(op))
        }
        // `a ~ b || c` is `(a ~ b) || c`, and `a = b ~ c` is `a = (b ~ c)`.
        Expr::BinaryOp { left, op, right } if op.to_string().contains('~') => {
            matches!(&**right, Expr::BinaryOp { op, .. } if !is_arithmetic(op))
                || matches!(&**left, Expr::BinaryOp { op, .. } if is_comparison(op))
        }
        // `a IS DISTINCT FROM b IS NULL` is an error.
        Expr::IsNull(left)
        | Expr::IsNotNull(left)
        | Expr::IsUnknown(left)
        | Expr::IsNotUnknown(left)
        | Expr::IsTrue(left)
        | Expr::IsNotTrue(left)
        | Expr::IsFalse(left)
        | Expr::IsNotFalse(left)
        | Expr::IsDistinctFrom(left, _)
        | Expr::IsNotDistinctFrom(left, _) => {
            matches!(**left, Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..))
        }
        _ => false,
    };
    if is_unclear {
        return Err(SqlError::new(place, "the order of these operators is unclear").remedy("add parentheses"));
    }
    Ok(())
}

fn is_arithmetic(operator: &BinaryOperator) -> bool {
    matches!(operator, Plus | Minus | Multiply | Divide | Modulo | PGExp)
}

fn is_comparison(operator: &BinaryOperator) -> bool {
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

fn ends_with_tilde(mut expr: &Expr) -> bool {
    loop {
        expr = match expr {
            Expr::UnaryOp { op: UnaryOperator::BitwiseNot, .. } => return true,
            Expr::UnaryOp { expr, .. } | Expr::BinaryOp { right: expr, .. } => expr,
            _ => return false,
        };
    }
}
