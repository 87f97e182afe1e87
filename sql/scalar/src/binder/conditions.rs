//! AND, OR, IS, BETWEEN, IN, LIKE and CASE.

use millstream_sql_value::{Expr, Function, Type, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::{Binder, at_literal};
use crate::error::{Place, Result, place_of};
use crate::overloads::compared_as;
use crate::session::{Typed, constant};

impl Binder<'_> {
    /// Makes one call of `a AND b AND c`, without recursion.
    pub(super) fn chain(
        &mut self,
        mut first: &ast::Expr,
        operator: &BinaryOperator,
        last: &ast::Expr,
    ) -> Result<Typed> {
        let mut pending = vec![last];
        let start = loop {
            match first {
                ast::Expr::BinaryOp { left, op, right } if op == operator => {
                    if let Some(known) = self.scope.special(first)? {
                        break self.session.coerce(known, Type::Bool, self.place)?;
                    }
                    pending.push(right);
                    first = left;
                }
                _ => break self.condition(first)?,
            }
        };
        self.session.is_conditional = true;
        let mut operands = vec![start];
        while let Some(next) = pending.pop() {
            operands.push(self.condition(next)?);
        }
        self.truth(
            if *operator == BinaryOperator::And { Function::And } else { Function::Or },
            operands,
            false,
        )
    }

    pub(super) fn is_null(&mut self, expr: &ast::Expr, is_negated: bool) -> Result<Typed> {
        let operand = self.bind(expr)?.expr;
        self.truth(Function::IsNull, vec![operand], is_negated)
    }

    pub(super) fn is(&mut self, expr: &ast::Expr, wanted: Option<bool>, is_negated: bool) -> Result<Typed> {
        let operands = vec![self.condition(expr)?, Expr::Literal(wanted.map_or(Value::Null, Value::Bool))];
        self.truth(Function::Same, operands, is_negated)
    }

    pub(super) fn same(&mut self, a: &ast::Expr, b: &ast::Expr, is_negated: bool) -> Result<Typed> {
        let operands = self.all(&[a, b])?;
        let same = self.session.compare(Function::Same, "=", operands, self.place);
        self.session.not_if(is_negated, same.map_err(|error| at_literal(error, &[a, b]))?, self.place)
    }

    fn compare_copy(&mut self, operand: &Typed, operator: &str, other: Typed, place: Place) -> Result<Expr> {
        self.count_copy(operand)?;
        Ok(self.session.call(operator, vec![operand.clone(), other], place)?.expr)
    }

    pub(super) fn between(
        &mut self,
        expr: &ast::Expr,
        bounds: [&ast::Expr; 2],
        is_negated: bool,
    ) -> Result<Typed> {
        let operand = self.bind(expr)?;
        let mut tests = Vec::new();
        for (operator, bound) in [">=", "<="].into_iter().zip(bounds) {
            let typed = self.bind(bound)?;
            tests.push(self.compare_copy(&operand, operator, typed, place_of(bound))?);
        }
        self.truth(Function::And, tests, is_negated)
    }

    /// As in PostgreSQL, several constants get one type, and other items are compared one by one.
    pub(super) fn in_list(
        &mut self,
        expr: &ast::Expr,
        list: &[ast::Expr],
        is_negated: bool,
    ) -> Result<Typed> {
        let operand = self.bind(expr)?;
        let mut items = Vec::new();
        for item in list {
            items.push((self.bind(item)?, place_of(item)));
        }
        let mut types = vec![operand.ty];
        types.extend(items.iter().filter_map(|(item, _)| constant(&item.expr).map(|_| item.ty)));
        let mut tests = Vec::new();
        if types.len() > 2
            && let Ok(common) = self.session.common_type(&types, self.place)
        {
            let ty = compared_as(operand.ty, common).unwrap_or(common);
            let mut values = Vec::new();
            for (item, place) in std::mem::take(&mut items) {
                let is_constant = constant(&item.expr).is_some();
                let item = if is_constant {
                    self.session.cast(self.session.cast(item, common.base(), place)?, ty, place)?
                } else {
                    item
                };
                match item.expr {
                    Expr::Literal(value) if !value.is_null() => values.push(value),
                    _ => items.push((item, place)),
                }
            }
            values.sort_by(Value::compare);
            let mut operands = vec![self.session.coerce(operand.clone(), ty, self.place)?];
            operands.extend(values.into_iter().map(Expr::Literal));
            tests.push(self.truth(Function::In, operands, false)?.expr);
        }
        for (item, place) in items {
            tests.push(self.compare_copy(&operand, "=", item, place)?);
        }
        match <[Expr; 1]>::try_from(tests) {
            Ok([expr]) => self.session.not_if(is_negated, Typed { expr, ty: Type::Bool }, self.place),
            Err(tests) => self.truth(Function::Or, tests, is_negated),
        }
    }

    pub(super) fn like(
        &mut self,
        operator: &str,
        [text, pattern]: [&ast::Expr; 2],
        escape: Option<&ast::Expr>,
        is_negated: bool,
    ) -> Result<Typed> {
        let text = self.bind(text)?;
        let pattern = match escape {
            Some(escape) => self.call("like_escape", &[pattern, escape])?,
            None => self.bind(pattern)?,
        };
        self.session.not_if(
            is_negated,
            self.session.builtin(operator, vec![text, pattern], self.place)?,
            self.place,
        )
    }

    pub(super) fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        default: Option<&ast::Expr>,
    ) -> Result<Typed> {
        let mut operand = operand.map(|operand| self.bind(operand)).transpose()?;
        if let Some(Typed { ty: ty @ Type::Unknown, .. }) = &mut operand {
            *ty = Type::Text;
        }
        self.session.is_conditional = true;
        let mut bound = Vec::new();
        for ast::CaseWhen { condition, result } in branches {
            let test = match &operand {
                Some(operand) => self
                    .bind(condition)
                    .and_then(|other| self.compare_copy(operand, "=", other, place_of(condition))),
                None => self.condition(condition),
            };
            bound.push((Some(test?), self.bind(result)?, place_of(result)));
        }
        bound.push(match default {
            Some(default) => (None, self.bind(default)?, place_of(default)),
            None => (None, Typed::null(), self.place),
        });
        let mut types: Vec<_> = bound.iter().map(|(_, result, _)| result.ty).collect();
        // PostgreSQL looks at the default first.
        types.rotate_right(1);
        let ty = self.session.common_type(&types, self.place)?;
        let mut operands = Vec::new();
        for (test, result, place) in bound {
            operands.extend(test);
            operands.push(self.session.coerce(result, ty, place)?);
        }
        self.session.node(Function::Case, operands, ty, self.place)
    }
}
