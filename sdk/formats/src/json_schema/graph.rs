//! A schema with its references resolved, in one form for all drafts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::number::Number;
use super::strings::Matcher;
use crate::json::{Json, Style};

/// The node that accepts every value.
pub(super) const ANY: usize = 0;
/// The node that accepts no value.
pub(super) const NOTHING: usize = 1;

pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    pub(super) root: usize,
}

/// A set of types, as bits.
pub(super) type Types = u8;
pub(super) const NULL: Types = 1;
pub(super) const BOOLEAN: Types = 2;
pub(super) const INTEGER: Types = 4;
/// Numbers that are not whole.
pub(super) const FRACTION: Types = 8;
pub(super) const STRING: Types = 16;
pub(super) const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
pub(super) const ALL_TYPES: Types = 127;
pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("number", NUMBER),
    ("integer", INTEGER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

/// The position of a subschema in its graph. All links are equal, so that `==` compares only a node's own keywords.
#[derive(Clone, Copy)]
pub(super) struct Link(pub(super) usize);

impl PartialEq for Link {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) rules: Rules,
    /// All links of `rules`. Nodes with equal rules have them in the same order.
    pub(super) links: Vec<usize>,
    pub(super) has_default: bool,
    /// `format`, also if it is only a note.
    pub(super) format: Option<String>,
    /// The names of `properties`, in their written order.
    pub(super) names: Vec<String>,
    /// The size of the rules, as steps of work.
    pub(super) weight: usize,
}

impl Node {
    /// Sets `links` and `weight` from the rules.
    pub(super) fn measure(&mut self) {
        let rules = &self.rules;
        let single = [
            rules.other_items,
            rules.contains.map(|(link, _)| link),
            rules.unevaluated_items,
            rules.other_properties,
            rules.property_names,
            rules.unevaluated_properties,
        ];
        let parts = single.iter().flatten().chain(&rules.first_items).chain(rules.properties.values());
        let parts = parts.chain(rules.pattern_properties.iter().map(|(_, link)| link));
        self.links = parts.map(|link| link.0).chain(rules.in_place()).collect();
        let names = rules.values.iter().flatten().chain(&rules.required).chain(rules.properties.keys());
        let names = names.chain(rules.dependent_required.iter().flat_map(|(name, other)| [name, other]));
        self.weight = 1 + self.links.len() + names.map(|name| 1 + name.len() / 64).sum::<usize>();
    }
}

#[derive(Default, PartialEq)]
pub(super) struct Rules {
    pub(super) refused_types: Types,
    /// `enum` and `const`, in their canonical form.
    pub(super) values: Option<BTreeSet<String>>,

    pub(super) bounds: Vec<Bound>,
    pub(super) multiple_of: Option<Number>,

    pub(super) length: Count,
    /// `pattern` and `format`.
    pub(super) matchers: Vec<Arc<Matcher>>,

    pub(super) item_count: Count,
    pub(super) has_unique_items: bool,
    pub(super) first_items: Vec<Link>,
    pub(super) other_items: Option<Link>,
    pub(super) contains: Option<(Link, Count)>,
    pub(super) unevaluated_items: Option<Link>,

    pub(super) property_count: Count,
    pub(super) required: BTreeSet<String>,
    pub(super) properties: BTreeMap<String, Link>,
    pub(super) pattern_properties: Vec<(Arc<Matcher>, Link)>,
    pub(super) other_properties: Option<Link>,
    pub(super) property_names: Option<Link>,
    pub(super) dependent_required: BTreeSet<(String, String)>,
    pub(super) dependent_schemas: Vec<(String, Link)>,
    pub(super) unevaluated_properties: Option<Link>,

    /// `allOf` and the references.
    pub(super) all_of: Vec<Link>,
    pub(super) any_of: Vec<Link>,
    pub(super) one_of: Vec<Link>,
    pub(super) not: Option<Link>,
    /// `if`, `then` and `else`.
    pub(super) condition: Option<[Link; 3]>,
}

impl Rules {
    /// Returns the subschemas that apply to the value itself, not to a part of it.
    pub(super) fn in_place(&self) -> impl Iterator<Item = usize> {
        let lists = self.all_of.iter().chain(&self.any_of).chain(&self.one_of).chain(&self.not);
        let dependent = self.dependent_schemas.iter().map(|(_, link)| link);
        lists.chain(self.condition.iter().flatten()).chain(dependent).map(|link| link.0)
    }

    /// Returns the subschema of the item at a position.
    pub(super) fn item(&self, index: usize) -> Option<usize> {
        self.first_items.get(index).or(self.other_items.as_ref()).map(|link| link.0)
    }
}

/// The least and the most characters, items or properties.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Count {
    pub(super) min: usize,
    pub(super) max: usize,
}

impl Default for Count {
    fn default() -> Self {
        Self { min: 0, max: usize::MAX }
    }
}

impl Count {
    pub(super) fn exactly(count: usize) -> Self {
        Self { min: count, max: count }
    }

    /// Returns the limit that some count of `other` breaks, such as `at most 5`.
    pub(super) fn broken_by(self, other: Self) -> Option<String> {
        match (other.min < self.min, other.max > self.max) {
            (true, _) => Some(format!("at least {}", self.min)),
            (_, true) => Some(format!("at most {}", self.max)),
            _ => None,
        }
    }
}

/// A minimum or a maximum.
#[derive(PartialEq)]
pub(super) struct Bound {
    pub(super) number: Number,
    pub(super) is_maximum: bool,
    pub(super) is_exclusive: bool,
}

impl Bound {
    pub(super) fn admits(&self, number: &Number) -> bool {
        if *number == self.number { !self.is_exclusive } else { (*number < self.number) == self.is_maximum }
    }

    pub(super) fn describe(&self) -> String {
        let words = match (self.is_maximum, self.is_exclusive) {
            (true, true) => "less than",
            (true, false) => "at most",
            (false, true) => "more than",
            (false, false) => "at least",
        };
        format!("{words} {:.80}", self.number.to_string())
    }
}

pub(super) fn type_of(json: Json) -> Types {
    match json {
        Json::Null => NULL,
        Json::Bool(_) => BOOLEAN,
        Json::Number(text) if !text.contains(['.', 'e', 'E']) || Number::new(text).is_integer() => INTEGER,
        Json::Number(_) => FRACTION,
        Json::String(_) => STRING,
        Json::Array(_) => ARRAY,
        Json::Object(_) => OBJECT,
    }
}

/// Returns a text such as `null or string`.
pub(super) fn type_names(types: Types) -> String {
    let is_named = |bits: Types| match bits {
        NUMBER => types & FRACTION != 0,
        INTEGER => types & NUMBER == INTEGER,
        _ => types & bits != 0,
    };
    TYPE_NAMES
        .iter()
        .filter(|(_, bits)| is_named(*bits))
        .map(|(name, _)| *name)
        .collect::<Vec<_>>()
        .join(" or ")
}

/// Returns a text that is the same for equal values: members are sorted, and each number has one spelling.
pub(super) fn canonical(json: Json) -> String {
    let mut text = Vec::new();
    json.write_in(Style::Canonical(|number| Number::new(number).to_string()), &mut text);
    String::from_utf8(text).unwrap_or_default()
}
