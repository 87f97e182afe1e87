//! Turns the keywords of each draft into a graph.

use std::collections::{BTreeSet, HashMap};

use boon::Draft;

use super::graph::{ALL_TYPES, ANY, Bound, Count, Graph, Link, NOTHING, Node, Rules, TYPE_NAMES, canonical};
use super::number::Number;
use super::places::Places;
use super::strings::Matchers;
use crate::error::shortened;
use crate::json::Json;

/// Most subschemas of a schema with its references.
const NODES_MAX: usize = 50_000;
/// Most subschemas and names that `inherited_properties` visits in all. The remaining nodes stay as they are.
const INHERITED_STEPS_MAX: usize = 200_000;

pub(super) fn build<'a>(schema: Json<'a>, references: &[(&str, Json<'a>)]) -> Result<Graph, String> {
    let mut builder = Builder {
        places: Places::new(schema, references)?,
        matchers: Matchers::default(),
        ids: HashMap::new(),
        queue: Vec::new(),
        place: 0,
    };
    // Definitions that nothing uses are checked too.
    let own = std::mem::take(&mut builder.places.own);
    let root = builder.link(own[0])?.0;
    own.into_iter().try_for_each(|place| builder.link(place).map(drop))?;
    let nothing = Node { rules: Rules { refused_types: ALL_TYPES, ..Rules::default() }, ..Node::default() };
    let mut nodes = vec![Node::default(), nothing];
    while let Some(&place) = builder.queue.get(nodes.len() - 2) {
        nodes.push(builder.node(place).map_err(|error| format!("{}: {error}", builder.places.path(place)))?);
    }
    if has_circle(&nodes) {
        return Err("a $ref leads back to itself without a property or an item in between".to_owned());
    }
    let mut steps_left = INHERITED_STEPS_MAX;
    for id in NOTHING + 1..nodes.len() {
        if nodes[id].rules.unevaluated_properties.is_some()
            && let Some(names) = inherited_properties(&nodes, id, &mut steps_left)
        {
            // As `additionalProperties`, the keyword can be compared with that of another version.
            let rules = &mut nodes[id].rules;
            names.into_iter().for_each(|name| _ = rules.properties.entry(name).or_insert(Link(ANY)));
            rules.other_properties = rules.unevaluated_properties.take();
        }
        nodes[id].measure();
    }
    Ok(Graph { nodes, root })
}

/// Returns the properties that a node evaluates through `allOf` and `$ref`, if they are the same for every record.
fn inherited_properties(nodes: &[Node], id: usize, steps_left: &mut usize) -> Option<Vec<String>> {
    let (mut names, mut pending) = (Vec::new(), vec![id]);
    while let Some(next) = pending.pop() {
        let rules = &nodes[next].rules;
        let bytes: usize = rules.properties.keys().map(|name| 32 + name.len()).sum();
        *steps_left = steps_left.saturating_sub(1 + rules.in_place().count() + bytes / 32);
        let has_unnamed = rules.other_properties.or(rules.unevaluated_properties).is_some()
            || !rules.pattern_properties.is_empty();
        if *steps_left == 0 || rules.in_place().count() > rules.all_of.len() || (has_unnamed && next != id) {
            return None;
        }
        names.extend(rules.properties.keys().cloned());
        pending.extend(rules.all_of.iter().map(|link| link.0));
    }
    Some(names)
}

/// Finds a circle on which validation would never end, by removing the nodes that nothing else applies in place.
fn has_circle(nodes: &[Node]) -> bool {
    let mut users = vec![0_usize; nodes.len()];
    nodes.iter().flat_map(|node| node.rules.in_place()).for_each(|id| users[id] += 1);
    let mut unused: Vec<_> = (0..nodes.len()).filter(|id| users[*id] == 0).collect();
    while let Some(id) = unused.pop() {
        for inner in nodes[id].rules.in_place() {
            users[inner] -= 1;
            unused.extend((users[inner] == 0).then_some(inner));
        }
    }
    users.iter().any(|count| *count > 0)
}

struct Builder<'a> {
    places: Places<'a>,
    matchers: Matchers,
    /// The node of each place.
    ids: HashMap<usize, usize>,
    /// The place of each node after `ANY` and `NOTHING`.
    queue: Vec<usize>,
    /// The place of the node that is being built.
    place: usize,
}

impl<'a> Builder<'a> {
    fn node(&mut self, place: usize) -> Result<Node, String> {
        self.place = place;
        let mut rules = Rules::default();
        if let Some(reference) = self.text("$ref")? {
            let target = self.places.resolve(place, reference)?;
            rules.all_of.push(self.link(target)?);
        }
        // Before 2019-09, `$ref` hides the keywords beside it.
        if rules.all_of.is_empty() || self.places.draft(place) >= Draft::V2019_09 {
            self.read_values(&mut rules)?;
            self.read_scalars(&mut rules)?;
            self.read_arrays(&mut rules)?;
            self.read_objects(&mut rules)?;
            self.read_combinators(&mut rules)?;
        }
        let format = self.json("format").and_then(Json::as_str).map(str::to_owned);
        let names = match self.json("properties") {
            Some(Json::Object(members)) => members.map(|(name, _)| name.to_owned()).collect(),
            _ => Vec::new(),
        };
        Ok(Node { rules, format, names, has_default: self.json("default").is_some(), ..Node::default() })
    }

    fn read_values(&mut self, rules: &mut Rules) -> Result<(), String> {
        if let Some(json) = self.json("type") {
            let names = if let Json::Array(items) = json { items.collect() } else { vec![json] };
            rules.refused_types = ALL_TYPES;
            for name in names {
                let found =
                    TYPE_NAMES.iter().find(|(known, _)| matches!(name, Json::String(name) if name == *known));
                rules.refused_types &= !found.ok_or_else(|| wrong("type", "the name of a type", name))?.1;
            }
        }
        rules.values = match self.json("enum") {
            Some(Json::Array(items)) => Some(items.map(canonical).collect()),
            Some(other) => return Err(wrong("enum", "an array", other)),
            None => None,
        };
        if let Some(value) = self.json("const").map(canonical) {
            let is_listed = rules.values.as_ref().is_none_or(|values| values.contains(&value));
            rules.values = Some(is_listed.then_some(value).into_iter().collect());
        }
        Ok(())
    }

    fn read_scalars(&mut self, rules: &mut Rules) -> Result<(), String> {
        for (inclusive, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")] {
            let bound = |is_exclusive| {
                move |number| Bound { number, is_maximum: inclusive == "maximum", is_exclusive }
            };
            if let Some(Json::Bool(is_exclusive)) = self.json(exclusive) {
                rules.bounds.extend(self.number(inclusive)?.map(bound(is_exclusive)));
            } else {
                rules.bounds.extend(self.number(inclusive)?.map(bound(false)));
                rules.bounds.extend(self.number(exclusive)?.map(bound(true)));
            }
        }
        rules.multiple_of = self.number("multipleOf")?;
        if rules.multiple_of.as_ref().is_some_and(|number| !number.is_divisor()) {
            return Err("multipleOf must be more than 0, and have at most 19 digits".to_owned());
        }
        rules.length = self.count("minLength", "maxLength", 0)?;
        if let Some(pattern) = self.text("pattern")? {
            rules.matchers.push(self.matchers.pattern(pattern)?);
        }
        // From 2019-09 on, a format is only a note.
        if let Some(format) = self.text("format")?.filter(|_| self.places.draft(self.place) < Draft::V2019_09)
        {
            rules.matchers.extend(self.matchers.format(format));
        }
        Ok(())
    }

    fn read_arrays(&mut self, rules: &mut Rules) -> Result<(), String> {
        rules.item_count = self.count("minItems", "maxItems", 0)?;
        rules.has_unique_items = matches!(self.json("uniqueItems"), Some(Json::Bool(true)));
        let (first, other) = match self.json("items") {
            Some(Json::Array(_)) => ("items", "additionalItems"),
            _ => ("prefixItems", "items"),
        };
        rules.first_items = self.schemas(first)?;
        rules.other_items = self.schema(other)?;
        let count = self.count("minContains", "maxContains", 1)?;
        rules.contains = self.schema("contains")?.map(|link| (link, count));
        Ok(())
    }

    fn read_objects(&mut self, rules: &mut Rules) -> Result<(), String> {
        rules.property_count = self.count("minProperties", "maxProperties", 0)?;
        rules.required =
            self.json("required").map(|json| names("required", json)).transpose()?.unwrap_or_default();
        for (name, place) in self.members("properties")? {
            rules.properties.insert(name, self.link(place)?);
        }
        for (pattern, place) in self.members("patternProperties")? {
            rules.pattern_properties.push((self.matchers.pattern(&pattern)?, self.link(place)?));
        }
        rules.other_properties = self.schema("additionalProperties")?;
        rules.property_names = self.schema("propertyNames")?;
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, place) in self.members(keyword)? {
                match self.places.json(place) {
                    Json::Array(_) if name.len() > 256 => {
                        return Err(format!("a name in {keyword} is too long"));
                    }
                    json @ Json::Array(_) => {
                        let others = names(keyword, json)?.into_iter();
                        rules.dependent_required.extend(others.map(|other| (name.clone(), other)));
                    }
                    _ => rules.dependent_schemas.push((name, self.link(place)?)),
                }
            }
        }
        Ok(())
    }

    fn read_combinators(&mut self, rules: &mut Rules) -> Result<(), String> {
        for keyword in ["$recursiveRef", "$dynamicRef"] {
            if let Some(reference) = self.text(keyword)? {
                let target = self.places.resolve_dynamic(self.place, reference)?;
                rules.all_of.push(self.link(target)?);
            }
        }
        rules.all_of.extend(self.schemas("allOf")?);
        rules.any_of = self.schemas("anyOf")?;
        rules.one_of = self.schemas("oneOf")?;
        rules.not = self.schema("not")?;
        if let Some(condition) = self.schema("if")? {
            let (then, otherwise) = (self.schema("then")?, self.schema("else")?);
            rules.condition = Some([condition, then.unwrap_or(Link(ANY)), otherwise.unwrap_or(Link(ANY))]);
        }
        // Without subschemas in place, the unevaluated parts are simply the other ones.
        let is_simple = rules.in_place().next().is_none();
        if rules.other_properties.is_none() {
            let target =
                if is_simple { &mut rules.other_properties } else { &mut rules.unevaluated_properties };
            *target = self.schema("unevaluatedProperties")?;
        }
        if rules.other_items.is_none() {
            let is_simple = is_simple && rules.contains.is_none();
            let target = if is_simple { &mut rules.other_items } else { &mut rules.unevaluated_items };
            *target = self.schema("unevaluatedItems")?;
        }
        Ok(())
    }

    fn link(&mut self, place: usize) -> Result<Link, String> {
        let id = match self.places.json(place) {
            Json::Bool(true) => ANY,
            Json::Bool(false) => NOTHING,
            Json::Object(members) if members.len() == 0 => ANY,
            Json::Object(_) => *self.ids.entry(place).or_insert_with(|| {
                self.queue.push(place);
                self.queue.len() + 1
            }),
            other => return Err(wrong("a schema", "an object or a boolean", other)),
        };
        if id > NODES_MAX {
            return Err(format!(
                "the schema has more than {NODES_MAX} subschemas: share equal ones with $ref"
            ));
        }
        Ok(Link(id))
    }

    /// Returns the place of a keyword, if the draft has it.
    fn keyword(&mut self, keyword: &str) -> Option<usize> {
        let draft = self.places.draft(self.place);
        let is_known = match keyword {
            "const" | "contains" | "propertyNames" => draft >= Draft::V6,
            "if" => draft >= Draft::V7,
            "dependencies" => draft <= Draft::V7,
            "$recursiveRef" => draft == Draft::V2019_09,
            "$dynamicRef" | "prefixItems" => draft >= Draft::V2020_12,
            "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => {
                draft >= Draft::V2019_09
            }
            "unevaluatedItems" | "unevaluatedProperties" => draft >= Draft::V2019_09,
            _ => true,
        };
        self.places.child(self.place, keyword).filter(|_| is_known)
    }

    fn json(&mut self, keyword: &str) -> Option<Json<'a>> {
        self.keyword(keyword).map(|place| self.places.json(place))
    }

    fn text(&mut self, keyword: &str) -> Result<Option<&'a str>, String> {
        match self.json(keyword) {
            Some(Json::String(text)) => Ok(Some(text)),
            Some(other) => Err(wrong(keyword, "a string", other)),
            None => Ok(None),
        }
    }

    fn number(&mut self, keyword: &str) -> Result<Option<Number>, String> {
        match self.json(keyword) {
            Some(Json::Number(text)) => Ok(Some(Number::new(text))),
            Some(other) => Err(wrong(keyword, "a number", other)),
            None => Ok(None),
        }
    }

    fn count(&mut self, min: &str, max: &str, default_min: usize) -> Result<Count, String> {
        let mut read = |keyword, default| match self.number(keyword)? {
            Some(number) => {
                number.to_count().ok_or_else(|| format!("{keyword} must be a whole number from 0 on"))
            }
            None => Ok(default),
        };
        Ok(Count { min: read(min, default_min)?, max: read(max, usize::MAX)? })
    }

    fn schema(&mut self, keyword: &str) -> Result<Option<Link>, String> {
        self.keyword(keyword).map(|place| self.link(place)).transpose()
    }

    fn schemas(&mut self, keyword: &str) -> Result<Vec<Link>, String> {
        let Some(place) = self.keyword(keyword) else { return Ok(Vec::new()) };
        match self.places.json(place) {
            Json::Array(_) => self.places.items(place).into_iter().map(|item| self.link(item)).collect(),
            other => Err(wrong(keyword, "an array", other)),
        }
    }

    /// Returns the members of an object, sorted by name.
    fn members(&mut self, keyword: &str) -> Result<Vec<(String, usize)>, String> {
        let Some(place) = self.keyword(keyword) else { return Ok(Vec::new()) };
        match self.places.json(place) {
            Json::Object(_) => Ok(self
                .places
                .children(place)
                .iter()
                .map(|(name, place)| (name.to_string(), *place))
                .collect()),
            other => Err(wrong(keyword, "an object", other)),
        }
    }
}

fn names(keyword: &str, json: Json) -> Result<BTreeSet<String>, String> {
    let name = |item: Json| if let Json::String(name) = item { Some(name.to_owned()) } else { None };
    let names = if let Json::Array(items) = json { items.map(name).collect() } else { None };
    names.ok_or_else(|| wrong(keyword, "an array of names", json))
}

fn wrong(keyword: &str, expectation: &str, found: Json) -> String {
    format!("{keyword} must be {expectation}, but is {}", shortened(&canonical(found)))
}
