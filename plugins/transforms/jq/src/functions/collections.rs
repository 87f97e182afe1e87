//! Functions of arrays and objects.

use std::cmp::Ordering;

use jaq_core::ValT;

use super::{Function, functions};
use crate::value::{Error, Result, Value};

pub(super) const ALL: &[Function] = functions! {
    "null" / 0 => |_, _| Ok(Value::Null),
    "true" / 0 => |_, _| Ok(true.into()),
    "false" / 0 => |_, _| Ok(false.into()),
    "not" / 0 => |input, _| Ok((!input.is_true()).into()),
    "type" / 0 => |input, _| Ok(input.type_name().into()),
    "length" / 0 => |input, _| length(&input),
    "keys" / 0 => |input, _| sorted_by(&keys(&input)?, None).map(values),
    "keys_unsorted" / 0 => |input, _| keys(&input),
    "has" / 1 => |input, arguments| has(&input, &arguments[0]),
    "contains" / 1 => |input, arguments| contains(&input, &arguments[0]),
    "inside" / 1 => |input, arguments| contains(&arguments[0], &input),
    "to_entries" / 0 => |input, _| to_entries(input),
    "from_entries" / 0 => |input, _| from_entries(&input),
    "add" / 0 => |input, _| add(input.contents()?),
    "reverse" / 0 => |input, _| reverse(&input),
    "flatten" / 0 => |input, _| flatten(&input, f64::INFINITY),
    "flatten" / 1 => |input, arguments| flatten(&input, arguments[0].as_number().unwrap_or(-1.0)),
    "sort" / 0 => |input, _| sorted_by(&input, None).map(values),
    "_sort_by" / 1 => |input, arguments| sorted_by(&input, arguments.first()).map(values),
    "_group_by" / 1 => |input, arguments| group_by(&input, &arguments[0]),
    "_min_by" / 1 => |input, arguments| Ok(keyed(&input, arguments.first())?.min_by(by_key).map(|pair| pair.1).into()),
    "_max_by" / 1 => |input, arguments| Ok(keyed(&input, arguments.first())?.max_by(by_key).map(|pair| pair.1).into()),
    "bsearch" / 1 => |input, arguments| bsearch(&input, &arguments[0]),
    "setpath" / 2 => |mut input, arguments| input.set_path(path(&arguments[0])?, arguments[1].clone()).map(|()| input),
    "delpaths" / 1 => |mut input, arguments| input.delete_paths(paths(&arguments[0])?).map(|()| input),
    "_assign" / 2 => |input, arguments| assign(input, &arguments[0], &arguments[1]),
    "emit" / 1 => |input, arguments| emit(input, &arguments[0]),
};

/// A key for sorting, and its element.
type Keyed = (Value, Value);

fn length(input: &Value) -> Result {
    Ok(Value::count(match input {
        Value::Null => 0,
        Value::String(text) => text.chars().count(),
        Value::Array(array) => array.items().len(),
        Value::Object(object) => object.items().len(),
        Value::Number(_) | Value::Digits(_) => return input.with_sign(false),
        _ => return Err(input.error("has no length")),
    }))
}

fn keys(input: &Value) -> Result {
    match input {
        Value::Array(array) => Ok((0..array.items().len()).map(Value::count).collect()),
        Value::Object(object) => {
            Ok(object.items().iter().map(|(name, _)| Value::String(name.clone())).collect())
        }
        _ => Err(input.error("has no keys")),
    }
}

fn has(input: &Value, key: &Value) -> Result {
    match (input, key, key.as_number()) {
        (Value::Null, ..) => Ok(false.into()),
        (Value::Object(object), Value::String(name), _) => Ok(object.get(name).is_some().into()),
        (Value::Array(array), _, Some(at)) => {
            Ok((0.0..array.items().len() as f64).contains(&at.trunc()).into())
        }
        _ => Err(Error::str(format_args!(
            "Cannot check whether {} has a {} key",
            input.type_name(),
            key.type_name()
        ))),
    }
}

fn contains(whole: &Value, part: &Value) -> Result {
    if whole.type_name() != part.type_name() {
        return Err(whole.error_with(part, "cannot have their containment checked"));
    }
    Ok(is_contained(whole, part).into())
}

fn is_contained(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::String(whole), Value::String(part)) => whole.contains(&**part),
        (Value::Array(whole), Value::Array(part)) => {
            part.items().iter().all(|part| whole.items().iter().any(|whole| is_contained(whole, part)))
        }
        (Value::Object(whole), Value::Object(part)) => part
            .items()
            .iter()
            .all(|(name, part)| whole.get(name).is_some_and(|whole| is_contained(whole, part))),
        _ => whole == part,
    }
}

fn to_entries(input: Value) -> Result {
    if !matches!(input, Value::Array(_) | Value::Object(_)) {
        return Err(input.error("has no keys"));
    }
    input
        .key_values()
        .map(|entry| entry.map(|(key, value)| Value::object_of([("key", key), ("value", value)])))
        .collect()
}

fn from_entries(input: &Value) -> Result {
    let [key, value] = ["key", "value"].map(Value::from);
    let mut members = Vec::new();
    for entry in input.contents()? {
        let mut name = entry.get(&key)?;
        for other in ["Key", "name", "Name"] {
            if !name.is_true() {
                name = entry.get(&other.into())?;
            }
        }
        let has_value = has(&entry, &value)?.is_true();
        members.push((name, if has_value { entry.get(&value)? } else { entry.get(&"Value".into())? }));
    }
    Value::from_map(members)
}

/// Adds values. Strings, arrays and objects are copied once, not once for each of them.
fn add(mut values: Vec<Value>) -> Result {
    values.retain(|value| !value.is_null());
    let is_uniform = values.windows(2).all(|pair| pair[0].type_name() == pair[1].type_name());
    if is_uniform && values.len() > 2 && values[0].as_number().is_none() {
        let second_half = values.split_off(values.len() / 2);
        return add(values)? + add(second_half)?;
    }
    values.into_iter().try_fold(Value::Null, |sum, value| sum + value)
}

fn reverse(input: &Value) -> Result {
    match input.as_array() {
        Some(elements) => Ok(elements.iter().rev().cloned().collect()),
        None if length(input)? == Value::count(0) => Ok(Value::array(Vec::new())),
        None => input.get(&Value::count(0)),
    }
}

fn flatten(input: &Value, depth: f64) -> Result {
    fn append(elements: &[Value], depth: f64, flat: &mut Vec<Value>) {
        for element in elements {
            match element.as_array().filter(|_| depth != 0.0) {
                _ if !crate::limits::allow_elements(flat.len()) => return,
                Some(inner) => append(inner, depth - 1.0, flat),
                None => flat.push(element.clone()),
            }
        }
    }
    if depth < 0.0 {
        return Err(Error::str("flatten depth must not be negative"));
    }
    let mut flat = Vec::new();
    append(&input.contents()?, depth, &mut flat);
    Ok(Value::array(flat))
}

/// Pairs the elements with their keys. Without keys, each element is its own key.
fn keyed<'v>(input: &'v Value, keys: Option<&'v Value>) -> Result<impl Iterator<Item = Keyed> + 'v> {
    let elements = input.as_array().ok_or_else(|| input.error("cannot be sorted, as it is not an array"))?;
    let keys = keys.and_then(Value::as_array).unwrap_or(elements);
    Ok(keys.iter().cloned().zip(elements.iter().cloned()))
}

fn by_key(one: &Keyed, other: &Keyed) -> Ordering {
    one.0.order(&other.0)
}

fn sorted_by(input: &Value, keys: Option<&Value>) -> Result<Vec<Keyed>> {
    let mut pairs: Vec<_> = keyed(input, keys)?.collect();
    pairs.sort_by(by_key);
    Ok(pairs)
}

fn values(pairs: Vec<Keyed>) -> Value {
    pairs.into_iter().map(|(_, element)| element).collect()
}

fn group_by(input: &Value, keys: &Value) -> Result {
    let pairs = sorted_by(input, Some(keys))?;
    Ok(pairs.chunk_by(|one, other| by_key(one, other).is_eq()).map(|group| values(group.to_vec())).collect())
}

fn bsearch(input: &Value, target: &Value) -> Result {
    let elements = input.as_array().ok_or_else(|| input.error("cannot be searched from"))?;
    let found = elements.binary_search_by(|element| element.order(target));
    Ok(found.map_or_else(|at| Value::Number(-1.0 - at as f64), Value::count))
}

fn path(path: &Value) -> Result<&[Value]> {
    path.as_array().ok_or_else(|| Error::str("Path must be specified as an array"))
}

fn paths(paths: &Value) -> Result<Vec<&[Value]>> {
    paths
        .as_array()
        .ok_or_else(|| Error::str("Paths must be specified as an array"))?
        .iter()
        .map(path)
        .collect()
}

fn assign(mut input: Value, targets: &Value, new: &Value) -> Result {
    for path in paths(targets)? {
        input.set_path(path, new.clone())?;
    }
    Ok(input)
}

/// Marks the parts of a record as an output. Its value is the input, unless the parts have one.
fn emit(input: Value, parts: &Value) -> Result {
    let error = || parts.error("is not an object: write emit({key: …, value: …})");
    match matches!(parts, Value::Object(_)).then(|| Value::object_of([("value", input)]) + parts.clone()) {
        Some(Ok(Value::Object(parts))) => Ok(Value::Emitted(parts)),
        _ => Err(error()),
    }
}
