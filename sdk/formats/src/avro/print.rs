//! Prints a valid schema without blanks, and `{"type": "string"}` as `"string"`. All other attributes stay.
//!
//! The normal form also has full names in the place of namespaces, attributes and aliases in a fixed order, and none
//! that only says what holds anyway.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{self, PRIMITIVES};
use super::types::Types;
use crate::json::{self, Json, Members};

/// The attributes that come first in the normal form. The others follow by name.
const FIRST: [&str; 7] = ["name", "type", "fields", "symbols", "items", "values", "size"];

/// Prints the normal form if it gets the schema's types.
pub(super) fn print(root: Json<'_>, normal: Option<&Types>) -> String {
    let mut printer = Printer { normal, out: Vec::new() };
    printer.ty(root, "");
    String::from_utf8(printer.out).expect("JSON is UTF-8")
}

struct Printer<'t> {
    normal: Option<&'t Types>,
    out: Vec<u8>,
}

impl Printer<'_> {
    fn ty(&mut self, json: Json<'_>, namespace: &str) {
        match json {
            Json::String(name) => self.reference(name, namespace),
            Json::Array(branches) => self.list(*b"[]", branches, |this, json| this.ty(json, namespace)),
            Json::Object(object) => match object.get("type").and_then(Json::as_str).unwrap_or_default() {
                kind @ ("record" | "error" | "enum" | "fixed") => self.named(kind, object, namespace),
                kind if object.len() == 1 => self.reference(kind, namespace),
                kind => self.object(object.collect(), |this, key, value| match (kind, key) {
                    ("array", "items") | ("map", "values") => this.ty(value, namespace),
                    (_, "type") if !matches!(kind, "array" | "map") => this.reference(kind, namespace),
                    _ => this.attribute(value),
                }),
            },
            _ => self.attribute(json),
        }
    }

    fn reference(&mut self, name: &str, namespace: &str) {
        let Some(types) = self.normal.filter(|_| !PRIMITIVES.contains(&name)) else {
            return json::write_string(name, &mut self.out);
        };
        let place = names::resolved(name, namespace, types);
        let name = place.map_or(name, |place| &types.named[place].name);
        // A type without a namespace needs a dot if one in this namespace has its name.
        let dot = if names::resolved(name, namespace, types) == place { "" } else { "." };
        json::write_string(&format!("{dot}{name}"), &mut self.out);
    }

    fn named(&mut self, kind: &str, object: Members<'_>, enclosing: &str) {
        let name = names::defined(object, enclosing).unwrap_or_default();
        let namespace = names::split(&name).0;
        let mut members: Vec<_> = object.collect();
        if self.normal.is_some() {
            members.retain(|(key, _)| *key != "namespace");
            members.push(("name", Json::String(&name)));
            members.extend(
                (namespace.is_empty() && !enclosing.is_empty()).then_some(("namespace", Json::String(""))),
            );
        }
        self.object(members, |this, key, value| match (kind, key, value) {
            ("record" | "error", "fields", Json::Array(fields)) => {
                this.list(*b"[]", fields, |this, field| this.field(field, namespace));
            }
            (_, "aliases", _) => this.aliases(value, namespace),
            _ => this.attribute(value),
        });
    }

    fn field(&mut self, field: Json<'_>, namespace: &str) {
        let Json::Object(object) = field else { return self.attribute(field) };
        let mut members: Vec<_> = object.collect();
        if self.normal.is_some() {
            members.retain(|member| !matches!(member, ("order", Json::String("ascending"))));
        }
        self.object(members, |this, key, value| match key {
            "type" => this.ty(value, namespace),
            "aliases" => this.aliases(value, ""),
            _ => this.attribute(value),
        });
    }

    fn aliases(&mut self, json: Json<'_>, namespace: &str) {
        let (Some(_), Json::Array(aliases)) = (self.normal, json) else { return self.attribute(json) };
        let full_name = |alias: Json<'_>| {
            let name = names::qualified(alias.as_str()?, namespace);
            Some(if namespace.is_empty() || name.contains('.') { name } else { format!(".{name}") })
        };
        match aliases.map(full_name).collect::<Option<BTreeSet<_>>>() {
            Some(names) => self.list(*b"[]", names, |this, name| json::write_string(&name, &mut this.out)),
            None => self.attribute(json),
        }
    }

    fn attribute(&mut self, json: Json<'_>) {
        if self.normal.is_some() {
            json.write_in(json::Style::Sorted, &mut self.out)
        } else {
            json.write(&mut self.out)
        }
    }

    /// Prints an object. If a name occurs more than once, only its last member is printed.
    fn object<'j>(
        &mut self,
        members: Vec<(&str, Json<'j>)>,
        mut value: impl FnMut(&mut Self, &str, Json<'j>),
    ) {
        let last: BTreeMap<_, _> =
            members.iter().enumerate().map(|(place, (key, _))| (*key, place)).collect();
        let mut places: Vec<usize> = last.into_values().collect();
        if self.normal.is_some() {
            places
                .retain(|&place| !matches!(members[place], ("aliases", Json::Array(all)) if all.len() == 0));
            let rank = |key| FIRST.iter().position(|first| *first == key).unwrap_or(FIRST.len());
            places.sort_by_key(|&place| rank(members[place].0));
        } else {
            places.sort_unstable();
        }
        self.list(*b"{}", places, |this, place| {
            let (key, json) = members[place];
            json::write_string(key, &mut this.out);
            this.out.push(b':');
            value(this, key, json);
        });
    }

    fn list<T>(
        &mut self,
        brackets: [u8; 2],
        items: impl IntoIterator<Item = T>,
        mut print: impl FnMut(&mut Self, T),
    ) {
        self.out.push(brackets[0]);
        for (index, item) in items.into_iter().enumerate() {
            self.out.extend((index > 0).then_some(b','));
            print(self, item);
        }
        self.out.push(brackets[1]);
    }
}
