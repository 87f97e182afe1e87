//! Functions that take filters, have any number of outputs, or end the program.

use std::iter;

use jaq_core::box_iter::box_once;
use jaq_core::native::{Fun, v};
use jaq_core::{Bind, Cv, Exn, Native, ValX, ValXs};

use super::Data;
use crate::value::{Error, Value};
use crate::{limits, mode};

pub(super) fn all() -> impl Iterator<Item = Fun<Data>> {
    let filter = || Box::from([Bind::Fun(())]);
    let new = Native::<Data>::new;
    let ours = [
        ("empty", v(0), new(|_| Box::new(iter::empty())).with_paths(|_| Box::new(iter::empty()))),
        ("error", v(0), new(|call| raise(call.1)).with_paths(|call| raise(call.1.0))),
        ("halt", v(0), new(|_| box_once(Err(Exn::halt(0))))),
        ("halt_error", v(0), new(halt_error)),
        ("_step", v(0), new(|call| box_once(step(call.1))).with_paths(|call| box_once(step(call.1)))),
        ("range", v(3), new(range)),
        ("_update", Box::from([Bind::Var(()), Bind::Fun(())]), new(|call| box_once(update(call)))),
        ("last", filter(), new(|call| box_once(last(call)))),
        ("_last", filter(), new(|call| box_once(last(call)))),
    ];
    // A program may define `path` anew, and its assignments must still work.
    let of_jaq =
        [("path", "path"), ("path", "_path"), ("first", "first"), ("limit", "_limit"), ("skip", "_skip")];
    let of_jaq = of_jaq.into_iter().filter_map(|(theirs, name)| {
        let (_, parameters, native) = jaq_core::funs::<Data>().find(|(name, ..)| *name == theirs)?;
        Some((name, parameters, native))
    });
    ours.into_iter().chain(of_jaq)
}

fn raise<'a, T: 'a>(value: Value) -> ValXs<'a, T, Value> {
    box_once(Err(Error::new(value).into()))
}

fn halt_error(call: Cv<'_, Data>) -> ValXs<'_, Value> {
    limits::fail(call.1.to_text().trim_end());
    box_once(Err(Exn::halt(1)))
}

/// Passes its input on, unless the program is beyond its limits.
fn step<'a, T>(input: T) -> ValX<'a, T, Value> {
    if limits::step() { Ok(input) } else { Err(Exn::halt(1)) }
}

fn range(mut call: Cv<'_, Data>) -> ValXs<'_, Value> {
    let arguments = [(); 3].map(|()| call.0.pop_var());
    let [Some(by), Some(end), Some(start)] = arguments.each_ref().map(Value::as_number) else {
        return raise("Range bounds must be numeric".into());
    };
    if mode::is_exact() && ![by, end, start].into_iter().any(f64::is_nan) {
        return exact_range(arguments);
    }
    let numbers = iter::successors(Some(start), move |number| Some(number + by));
    let numbers =
        numbers.take_while(move |number| (by > 0.0 && *number < end) || (by < 0.0 && *number > end));
    // The first number is not computed, so it keeps its digits.
    let [.., mut first] = arguments.map(Some);
    Box::new(numbers.map(move |number| step(first.take().unwrap_or(number.into()))))
}

fn exact_range<'a>([by, end, start]: [Value; 3]) -> ValXs<'a, Value> {
    let direction = by.order(&Value::count(0));
    let is_inside = move |number: &Value| direction.is_ne() && end.order(number) == direction;
    let numbers = iter::successors(Some(Ok(start)), move |number| Some(number.clone().ok()? + by.clone()));
    let numbers = numbers.take_while(move |number| number.as_ref().map_or(true, &is_inside));
    Box::new(numbers.map(|number| step(number?)))
}

/// Replaces the value at each path by the first output of a filter. Values without an output are deleted at the end.
fn update(call: Cv<'_, Data>) -> ValX<'_, Value> {
    let (mut context, mut value) = call;
    let (filter, its_context) = context.pop_fun();
    let paths = context.pop_var();
    let mut deleted = Vec::new();
    for path in paths.as_array().unwrap_or_default().iter().filter_map(Value::as_array) {
        match filter.run::<Data>((its_context.clone(), value.get_path(path)?)).next() {
            Some(new) => value.set_path(path, new?)?,
            None => deleted.push(path),
        }
    }
    if !deleted.is_empty() {
        value.delete_paths(deleted)?;
    }
    Ok(value)
}

/// Returns the last output of a filter, or null.
fn last(mut call: Cv<'_, Data>) -> ValX<'_, Value> {
    let (filter, context) = call.0.pop_fun();
    filter.run::<Data>((context, call.1)).try_fold(Value::Null, |_, output| output)
}
