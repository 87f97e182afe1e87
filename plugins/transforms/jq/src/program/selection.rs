//! Decides programs like `select(.status >= 400 and .user.name != "x")` without jaq, and without parsing the record.
//!
//! It finds the fields of the condition in one pass, as `builtin:filter` does. If anything is unusual, such as an error,
//! it gives no answer, and the program runs in the normal way.

use jaq_core::load::parse::BinaryOp;
use jaq_core::ops::{Cmp, Math};
use jaq_core::path::{Opt, Part};
use millstream_sdk::{FieldPath, JsonFields};

use super::constants::constant;
use super::tree::{Term, listed, literal_text};
use crate::functions::{self, ARGUMENTS_MAX, Compute};
use crate::value::Value;

/// Most fields of a condition, with the objects that they lie in.
const FIELDS_MAX: usize = 48;
/// Most conditions have no more fields, so less memory is cleared for each record.
const FEW_FIELDS: usize = 4;

pub(crate) struct Selection {
    condition: Expression,
    fields: JsonFields,
    count: usize,
}

/// A filter with exactly one output.
enum Expression {
    Constant(Value),
    Variable(usize),
    /// A field of the record: its number, and those of the objects that it lies in.
    Field(usize, Vec<usize>),
    HasField(usize),
    /// The output of the left side of a pipe. It is never the record.
    Input,
    Binary(Box<Self>, Operation, Box<Self>),
    Call(Compute, Vec<Self>),
    In(Vec<Self>),
}

enum Operation {
    Pipe,
    Index,
    And,
    Or,
    Alternative,
    Compare(Cmp),
    Math(Math),
}

struct Builder<'b> {
    variables: &'b [&'b str],
    fields: JsonFields,
    count: usize,
}

/// The parts of a record that expressions read.
struct Scope<'r> {
    fields: &'r [Option<&'r str>],
    variables: &'r [Value],
}

impl Selection {
    /// Returns `None` unless the program consists of `select`s with simple conditions.
    pub(super) fn new(program: &Term<'_>, variables: &[&str]) -> Option<Self> {
        let mut builder = Builder { variables, fields: JsonFields::default(), count: 0 };
        let condition = builder.selects(program)?;
        if builder.count == 0 {
            // Without a field, the search would not check the JSON.
            builder.field(&["_".to_owned()])?;
        }
        Some(Self { condition, fields: builder.fields, count: builder.count })
    }

    /// Returns true if the program passes the record on, and false if it drops it.
    pub(crate) fn decide(&self, json: &[u8], variables: &[Value]) -> Option<bool> {
        if !json.trim_ascii_start().starts_with(b"{") || !is_utf8(json) {
            return None;
        }
        let fields: &mut [_] =
            if self.count <= FEW_FIELDS { &mut [None; FEW_FIELDS] } else { &mut [None; FIELDS_MAX] };
        let fields = &mut fields[..self.count];
        self.fields.find_into(Some(json), fields).ok()?;
        Some(Scope { fields, variables }.evaluate(&self.condition, &Value::Null)?.is_true())
    }
}

/// Checks ASCII in large blocks, because each round of a loop also checks the plugin's time limit.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn is_utf8(bytes: &[u8]) -> bool {
    let is_ascii = |block: &[u8; 64]| {
        block.as_chunks().0.iter().fold(0, |all, word| all | u64::from_le_bytes(*word))
            & 0x8080_8080_8080_8080
            == 0
    };
    (bytes.last_chunk().is_some_and(is_ascii) && bytes.as_chunks().0.iter().all(is_ascii))
        || str::from_utf8(bytes).is_ok()
}

impl Builder<'_> {
    fn selects(&mut self, term: &Term<'_>) -> Option<Expression> {
        match term {
            Term::Id => Some(Expression::Constant(true.into())),
            Term::Call("select", arguments) if arguments.len() == 1 => self.expression(&arguments[0], true),
            Term::BinOp(left, BinaryOp::Pipe(None), right) => {
                Some(binary(self.selects(left)?, Operation::And, self.selects(right)?))
            }
            _ => None,
        }
    }

    /// `on_record` is true if the input of the term is the record.
    fn expression(&mut self, term: &Term<'_>, on_record: bool) -> Option<Expression> {
        if let Some(value) = constant(term, &[]) {
            return Some(Expression::Constant(value));
        }
        Some(match term {
            Term::Id if !on_record => Expression::Input,
            Term::Var(name) => Expression::Variable(self.variables.iter().position(|other| other == name)?),
            Term::Call(name, arguments) => self.call(name, arguments, on_record)?,
            Term::Path(start, path) => self.path(start, &path.0, on_record)?,
            Term::BinOp(left, operator, right) => {
                let operation = match operator {
                    BinaryOp::Pipe(None) => Operation::Pipe,
                    BinaryOp::And => Operation::And,
                    BinaryOp::Or => Operation::Or,
                    BinaryOp::Alt => Operation::Alternative,
                    BinaryOp::Cmp(comparison) => Operation::Compare(*comparison),
                    BinaryOp::Math(math) => Operation::Math(*math),
                    _ => return None,
                };
                let left = self.expression(left, on_record)?;
                let right = self.expression(right, on_record && !matches!(operation, Operation::Pipe))?;
                binary(left, operation, right)
            }
            _ => return None,
        })
    }

    fn call(&mut self, name: &str, arguments: &[Term<'_>], on_record: bool) -> Option<Expression> {
        Some(match (name, arguments) {
            ("has", [name]) if on_record => Expression::HasField(self.field(&[literal_text(name)?])?),
            _ if on_record => return None,
            ("IN", [list]) => {
                let choices = listed(list).into_iter().map(|choice| self.expression(choice, false));
                Expression::In(choices.collect::<Option<_>>()?)
            }
            _ => {
                let compute = functions::find(name, arguments.len()).filter(|_| !name.starts_with('_'))?;
                let arguments = arguments.iter().map(|argument| self.expression(argument, false));
                Expression::Call(compute, arguments.collect::<Option<_>>()?)
            }
        })
    }

    /// A `?` changes nothing here, because an error leaves the record to the program.
    fn path(
        &mut self,
        start: &Term<'_>,
        parts: &[(Part<Term<'_>>, Opt)],
        on_record: bool,
    ) -> Option<Expression> {
        let steps =
            parts.iter().map(|(part, _)| if let Part::Index(step) = part { Some(step) } else { None });
        let mut steps = steps.collect::<Option<Vec<_>>>()?;
        let mut expression = if on_record && matches!(start, Term::Id) {
            // The search would take a name of digits for an index, too.
            let name = |step: &&Term<'_>| literal_text(step).filter(|name| name.parse::<usize>().is_err());
            let names: Vec<_> = steps.iter().map_while(name).collect();
            steps.drain(..names.len());
            let parents =
                (1..names.len()).map(|length| self.field(&names[..length])).collect::<Option<_>>()?;
            Expression::Field(self.field(&names)?, parents)
        } else {
            self.expression(start, on_record)?
        };
        for step in steps {
            expression = binary(expression, Operation::Index, self.expression(step, on_record)?);
        }
        Some(expression)
    }

    fn field(&mut self, names: &[String]) -> Option<usize> {
        let number = self.fields.add_path(FieldPath::direct(names.to_vec()).ok()?);
        self.count = self.count.max(number + 1);
        (self.count <= FIELDS_MAX).then_some(number)
    }
}

fn binary(left: Expression, operation: Operation, right: Expression) -> Expression {
    Expression::Binary(Box::new(left), operation, Box::new(right))
}

impl Scope<'_> {
    /// Returns true if a field is an object or null, or does not exist.
    fn is_object_or_null(&self, number: usize) -> bool {
        self.fields[number].is_none_or(|json| matches!(json.as_bytes(), [b'{' | b'n', ..]))
    }

    /// Evaluates a number without a call.
    #[inline(always)]
    fn operand(&self, expression: &Expression, input: &Value) -> Option<Value> {
        match expression {
            Expression::Constant(Value::Number(number)) => Some(Value::Number(*number)),
            _ => self.evaluate(expression, input),
        }
    }

    fn evaluate(&self, expression: &Expression, input: &Value) -> Option<Value> {
        Some(match expression {
            Expression::Constant(value) => value.clone(),
            Expression::Variable(at) => self.variables[*at].clone(),
            Expression::Input => input.clone(),
            Expression::HasField(number) => self.fields[*number].is_some().into(),
            Expression::Field(number, parents) => match self.fields[*number] {
                Some(json) => Value::from_valid(json, |part| part.into()),
                None if parents.iter().all(|parent| self.is_object_or_null(*parent)) => Value::Null,
                // A parent that is neither an object nor null is an error.
                None => return None,
            },
            Expression::Binary(left, operation, right) => {
                let left = self.evaluate(left, input)?;
                let right = |input: &Value| self.operand(right, input);
                match operation {
                    Operation::Pipe => right(&left)?,
                    Operation::Index => left.get(&right(input)?).ok()?,
                    Operation::And => (left.is_true() && right(input)?.is_true()).into(),
                    Operation::Or => (left.is_true() || right(input)?.is_true()).into(),
                    Operation::Alternative if left.is_true() => left,
                    Operation::Alternative => right(input)?,
                    Operation::Compare(comparison) => comparison.run(&left, &right(input)?).into(),
                    Operation::Math(math) => math.run(left, right(input)?).ok()?,
                }
            }
            Expression::Call(compute, arguments) => {
                let mut values: [Value; ARGUMENTS_MAX] = Default::default();
                for (value, argument) in values.iter_mut().zip(arguments) {
                    *value = self.evaluate(argument, input)?;
                }
                compute(input.clone(), &values[..arguments.len()]).ok()?
            }
            Expression::In(choices) => {
                let mut results = choices.iter().map(|choice| Some(self.evaluate(choice, input)? == *input));
                results.find(|result| *result != Some(false)).unwrap_or(Some(false))?.into()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_byte_that_is_not_utf8_is_found_at_each_place() {
        for length in 0..200 {
            assert!(super::is_utf8(format!("{:length$}é", "").as_bytes()));
            for at in 0..length {
                let mut bytes = vec![b'a'; length];
                bytes[at] = 0x80;
                assert!(!super::is_utf8(&bytes), "{at} of {length}");
            }
        }
    }
}
