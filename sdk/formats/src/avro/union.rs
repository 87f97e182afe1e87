//! Decides how the values of a union look in JSON, so that each one reads back as the same branch.

use std::collections::BTreeMap;

use super::logical::{Binary, Whole};
use super::names;
use super::types::{Branch, Shape, Type, Types, Union, kind};
use crate::error::shortened;

/// Prepares a union, or returns the reason why it is invalid.
pub(super) fn plan(branches: Vec<Type>, types: &Types) -> Result<Union, String> {
    let mut places = BTreeMap::new();
    for (place, ty) in branches.iter().enumerate() {
        if matches!(ty, Type::Union(_)) {
            return Err("a union can't have a union as a branch".to_owned());
        }
        if places.insert(types.name_of(ty).to_owned(), place).is_some() {
            return Err(format!("the union has {} twice", shortened(types.name_of(ty))));
        }
    }
    for (place, ty) in branches.iter().enumerate() {
        places.entry(names::split(types.name_of(ty)).1.to_owned()).or_insert(place);
    }
    let mut order: Vec<usize> = (0..branches.len()).collect();
    order.sort_by_key(|&place| rank(&branches[place], types));

    let (mut all, mut is_wrapped) = (0, false);
    for ty in &branches {
        is_wrapped |= all & kinds(ty, types) != 0;
        all |= kinds(ty, types);
    }
    let branch = |ty| Branch { kinds: kinds(&ty, types), wraps_rare: all & rare_kinds(&ty) != 0, ty };
    let branches: Vec<Branch> = branches.into_iter().map(branch).collect();
    // The wrapper of a rare value would look like a record or a map.
    is_wrapped |= all & kind::OBJECT != 0 && branches.iter().any(|branch| branch.wraps_rare);
    Ok(Union { branches, places, order, is_wrapped })
}

fn kinds(ty: &Type, types: &Types) -> u8 {
    let of_binary = |binary: &Binary| match binary {
        Binary::Decimal { .. } | Binary::BigDecimal => kind::NUMBER,
        Binary::Plain | Binary::Uuid | Binary::Duration => kind::STRING,
    };
    match ty {
        Type::Null => kind::NULL,
        Type::Boolean => kind::BOOL,
        Type::Int(Whole::Plain) | Type::Long(Whole::Plain) => kind::INTEGER,
        Type::Float | Type::Double => kind::FRACTION,
        Type::Int(_) | Type::Long(_) | Type::String { .. } => kind::STRING,
        Type::Bytes(binary) => of_binary(binary),
        Type::Array(_) => kind::ARRAY,
        Type::Map(_) | Type::Union(_) => kind::OBJECT,
        Type::Named(place) => match &types.named[*place].shape {
            Shape::Record(record) if record.is_decimal => kind::NUMBER,
            Shape::Record(_) => kind::OBJECT,
            Shape::Enum(_) => kind::STRING,
            Shape::Fixed(_, binary) => of_binary(binary),
        },
    }
}

/// NaN and the infinities are strings, and a time that is not within a day is an integer.
fn rare_kinds(ty: &Type) -> u8 {
    match ty {
        Type::Float | Type::Double => kind::STRING,
        Type::Int(Whole::Time { .. }) | Type::Long(Whole::Time { .. }) => kind::INTEGER,
        _ => 0,
    }
}

/// A type that would round a bare number, or take a word for base64, is tried late.
fn rank(ty: &Type, types: &Types) -> u8 {
    match (ty, types.shape_of(ty)) {
        (Type::Float | Type::Bytes(Binary::Plain), _) | (_, Some(Shape::Fixed(_, Binary::Plain))) => 2,
        (Type::Double, _) => 1,
        _ => 0,
    }
}
