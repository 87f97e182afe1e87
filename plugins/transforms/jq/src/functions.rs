//! The functions that programs can call: those in Rust, and those in `functions/prelude.jq`.

mod classes;
mod collections;
mod control;
mod formats;
mod matcher;
mod math;
mod pattern;
mod regex;
mod strings;
mod strptime;
mod time;

use jaq_core::data::JustLut;
use jaq_core::load::parse::Def;
use jaq_core::native::{self, Fun};
use jaq_core::{Cv, RunPtr, ValXs};

pub(crate) use regex::check as check_regex;

use crate::value::{Result, Value};

pub(crate) type Data = JustLut<Value>;

/// Computes the one output of a function from its input and its arguments.
pub(crate) type Compute = fn(Value, &[Value]) -> Result;

pub(crate) const ARGUMENTS_MAX: usize = 3;

/// A function that takes values, and has exactly one output.
pub(crate) struct Function {
    name: &'static str,
    arity: usize,
    compute: Compute,
    /// Calls `compute`. jaq takes only function pointers, so each function needs its own.
    run: RunPtr<Data>,
}

/// Makes a list of [`Function`]s from lines like `"name" / ARITY => COMPUTE,`.
macro_rules! functions {
    ($($name:literal / $arity:literal => $compute:expr,)*) => {
        &[$({
            const COMPUTE: $crate::functions::Compute = $compute;
            $crate::functions::Function {
                name: $name,
                arity: $arity,
                compute: COMPUTE,
                run: |call| $crate::functions::run(call, $arity, COMPUTE),
            }
        }),*]
    };
}
use functions;

#[inline(never)]
fn run(call: Cv<'_, Data>, arity: usize, compute: Compute) -> ValXs<'_, Value> {
    let (mut context, input) = call;
    let mut arguments: [Value; ARGUMENTS_MAX] = Default::default();
    for argument in arguments[..arity].iter_mut().rev() {
        *argument = context.pop_var();
    }
    native::bome(compute(input, &arguments[..arity]))
}

fn all() -> impl Iterator<Item = &'static Function> {
    [collections::ALL, formats::ALL, math::ALL, regex::ALL, strings::ALL, time::ALL].into_iter().flatten()
}

/// Finds a function that takes values, and has exactly one output.
pub(crate) fn find(name: &str, arity: usize) -> Option<Compute> {
    all().find(|function| function.name == name && function.arity == arity).map(|function| function.compute)
}

/// Returns the functions that are written in Rust.
pub(crate) fn natives() -> impl Iterator<Item = Fun<Data>> {
    let plain =
        all().map(|function| native::run::<Data>((function.name, native::v(function.arity), function.run)));
    plain.chain(control::all())
}

/// Returns the functions that are written in jq.
pub(crate) fn prelude<'s>() -> Vec<Def<&'s str>> {
    jaq_core::load::parse(include_str!("functions/prelude.jq"), |parser| parser.defs())
        .expect("the prelude is valid")
}
