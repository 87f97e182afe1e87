//! The stored form of an expression: a flat list in postfix order, because readers of JSON limit its depth.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::expr::{Expr, Function};
use crate::functions::builtins;
use crate::types::Type;
use crate::value::Value;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Item {
    Column(usize),
    Literal(Value),
    /// With the number of its operands.
    Call(Function, usize),
    Builtin(String, Vec<Type>),
}

fn flatten(expr: &Expr, items: &mut Vec<Item>) {
    if let Expr::Call(_, operands) = expr {
        operands.iter().for_each(|operand| flatten(operand, items));
    }
    items.push(match expr {
        Expr::Column(index) => Item::Column(*index),
        Expr::Literal(value) => Item::Literal(value.clone()),
        Expr::Call(Function::Builtin(builtin), _) => {
            Item::Builtin(builtin.name.to_owned(), builtin.takes.to_vec())
        }
        Expr::Call(function, operands) => Item::Call(function.clone(), operands.len()),
    });
}

/// Takes the operands from a stack of expressions with their depths.
fn pop_call(
    stack: &mut Vec<(Expr, usize)>,
    function: Function,
    count: usize,
) -> Result<(Expr, usize), String> {
    let start = stack.len().checked_sub(count).filter(|_| function.takes(count));
    let start = start.ok_or_else(|| format!("{function:?} has a wrong number of operands"))?;
    let depth = 1 + stack[start..].iter().map(|(_, depth)| *depth).max().unwrap_or(0);
    if depth > Expr::DEPTH_MAX {
        return Err("an expression is nested too deeply".to_owned());
    }
    Ok((Expr::Call(function, stack.drain(start..).map(|(operand, _)| operand).collect()), depth))
}

fn build(items: Vec<Item>) -> Result<Expr, String> {
    let mut stack = Vec::new();
    for item in items {
        let top = match item {
            Item::Column(index) => (Expr::Column(index), 1),
            Item::Literal(value) => (Expr::Literal(value), 1),
            Item::Call(function, count) => pop_call(&mut stack, function, count)?,
            Item::Builtin(name, takes) => {
                let builtin = builtins().find(|builtin| builtin.name == name && builtin.takes == takes);
                let builtin =
                    builtin.ok_or_else(|| format!("this version has no function {name}{takes:?}"))?;
                pop_call(&mut stack, Function::Builtin(builtin), takes.len())?
            }
        };
        stack.push(top);
    }
    let (expr, _) = stack.pop().filter(|_| stack.is_empty()).ok_or("an expression must have one result")?;
    Ok(expr)
}

impl Serialize for Expr {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut items = Vec::new();
        flatten(self, &mut items);
        items.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Expr {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        build(Vec::deserialize(deserializer)?).map_err(Error::custom)
    }
}

/// The binary form in hex digits, which no reader of JSON rounds or expands.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        serializer.serialize_str(&hex::encode(bytes))
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = hex::decode(String::deserialize(deserializer)?).map_err(Error::custom)?;
        let mut rest = &bytes[..];
        Self::read(&mut rest).filter(|_| rest.is_empty()).ok_or_else(|| Error::custom("a literal is invalid"))
    }
}
