//! The places in a schema and in its references, and the place that a `$ref` means. Nothing is ever loaded.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use boon::Draft;
use percent_encoding::percent_decode_str;

use super::draft;
use crate::error::shortened;
use crate::json::Json;

const URL_BYTES_MAX: usize = 2048;

#[derive(Default)]
pub(super) struct Places<'a> {
    places: Vec<Place<'a>>,
    resources: Vec<Resource<'a>>,
    by_url: HashMap<String, usize>,
    /// The places with each `$dynamicAnchor`. `$recursiveAnchor` has the empty name.
    dynamic_anchors: HashMap<&'a str, Vec<usize>>,
    /// The subschemas of the schema's own text, the root first.
    pub(super) own: Vec<usize>,
}

struct Place<'a> {
    json: Json<'a>,
    parent: Option<usize>,
    resource: usize,
    /// Filled on first use.
    children: Option<BTreeMap<Cow<'a, str>, usize>>,
}

/// A text, or a subschema with an `$id`.
struct Resource<'a> {
    url: String,
    root: usize,
    draft: Draft,
    anchors: HashMap<&'a str, usize>,
    dynamic_anchors: HashMap<&'a str, usize>,
}

impl<'a> Places<'a> {
    pub(super) fn new(schema: Json<'a>, references: &[(&str, Json<'a>)]) -> Result<Self, String> {
        let mut places = Self::default();
        let (mut checker, own_draft) = (draft::Checker::new(), draft::of(schema, Draft::V7));
        places.own = places.add_text("", schema, own_draft, &mut checker)?;
        let base = places.resources[places.places[0].resource].url.clone();
        for (name, json) in references {
            let (draft, root) = (draft::of(*json, own_draft), places.places.len());
            places
                .add_text(&join(&base, name), *json, draft, &mut checker)
                .map_err(|error| format!("reference {:?}: {error}", shortened(name)))?;
            places.by_url.entry(name.trim_end_matches('#').to_owned()).or_insert(root);
        }
        Ok(places)
    }

    pub(super) fn json(&self, place: usize) -> Json<'a> {
        self.places[place].json
    }

    pub(super) fn draft(&self, place: usize) -> Draft {
        self.resources[self.places[place].resource].draft
    }

    /// Returns a text such as `#/properties/id`.
    pub(super) fn path(&self, place: usize) -> String {
        let Some(parent) = self.places[place].parent else { return "#".to_owned() };
        let found = self.places[parent].children.iter().flatten().find(|(_, child)| **child == place);
        format!("{}/{}", self.path(parent), shortened(found.map_or("", |(name, _)| name)))
    }

    /// Returns the members of an object by name, or the items of an array by their position as text.
    pub(super) fn children(&mut self, place: usize) -> &BTreeMap<Cow<'a, str>, usize> {
        let Place { json, resource, .. } = self.places[place];
        let children: Vec<(Cow<str>, _)> = match json {
            _ if self.places[place].children.is_some() => Vec::new(),
            Json::Object(members) => members.map(|(name, json)| (name.into(), json)).collect(),
            Json::Array(items) => {
                items.enumerate().map(|(index, json)| (index.to_string().into(), json)).collect()
            }
            _ => Vec::new(),
        };
        let first = self.places.len();
        self.places.extend(children.iter().map(|(_, json)| Place {
            json: *json,
            parent: Some(place),
            resource,
            children: None,
        }));
        let names = children.into_iter().map(|(name, _)| name);
        self.places[place].children.get_or_insert_with(|| names.zip(first..).collect())
    }

    pub(super) fn child(&mut self, place: usize, name: &str) -> Option<usize> {
        self.children(place).get(name).copied()
    }

    /// Returns the children in the order of the text.
    pub(super) fn items(&mut self, place: usize) -> Vec<usize> {
        let mut items: Vec<_> = self.children(place).values().copied().collect();
        items.sort_unstable();
        items
    }

    /// Returns the place that a reference means.
    pub(super) fn resolve(&mut self, from: usize, reference: &str) -> Result<usize, String> {
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let base = &self.resources[self.places[from].resource];
        let root = match address {
            "" => Some(&base.root),
            _ => self.by_url.get(&join(&base.url, address)).or_else(|| self.by_url.get(address)),
        };
        let Some(&root) = root else {
            return Err(format!(
                "$ref {:?} is not among the references: add one with this name, as no URL or file is loaded",
                shortened(address)
            ));
        };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let found = if fragment.is_empty() || fragment.starts_with('/') {
            let mut names =
                fragment.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"));
            names.try_fold(root, |place, name| self.child(place, &name))
        } else {
            self.resources[self.places[root].resource].anchors.get(&*fragment).copied()
        };
        found.ok_or_else(|| format!("$ref {:?} points to nothing", shortened(reference)))
    }

    /// Returns the place that a `$dynamicRef` or `$recursiveRef` means, if that is the same for every record.
    pub(super) fn resolve_dynamic(&mut self, from: usize, reference: &str) -> Result<usize, String> {
        let target = self.resolve(from, reference)?;
        let name = reference.split_once('#').map_or("", |(_, fragment)| fragment);
        let anchor_in =
            |place: usize| self.resources[self.places[place].resource].dynamic_anchors.get(name).copied();
        match anchor_in(0) {
            _ if anchor_in(target) != Some(target) => Ok(target),
            Some(outermost) => Ok(outermost),
            None if self.dynamic_anchors.get(name).is_some_and(|places| places.len() == 1) => Ok(target),
            None => Err(format!(
                "the dynamic reference {:?} has several targets: use $ref, or put the anchor in the top schema",
                shortened(reference)
            )),
        }
    }

    /// Checks a text, notes its ids and anchors, and returns its subschemas.
    fn add_text(
        &mut self,
        url: &str,
        json: Json<'a>,
        draft: Draft,
        checker: &mut draft::Checker,
    ) -> Result<Vec<usize>, String> {
        let root = self.places.len();
        self.places.push(Place { json, parent: None, resource: 0, children: None });
        self.add_resource(url.to_owned(), root, draft)?;
        let (mut subschemas, mut pending) = (Vec::new(), vec![root]);
        while let Some(place) = pending.pop() {
            checker.check(self.json(place), draft).map_err(|error| self.path(place) + &error)?;
            subschemas.push(place);
            self.add_names(place)?;
            let keywords: Vec<_> =
                self.children(place).iter().map(|(name, child)| (name.clone(), *child)).collect();
            for (keyword, child) in keywords {
                if draft::is_schema(&keyword, self.json(child)) {
                    pending.push(child);
                } else if draft::has_schemas(&keyword, self.json(child)) {
                    let has_keywords = |json| matches!(json, Json::Object(members) if members.len() > 0);
                    pending
                        .extend(self.items(child).into_iter().filter(|item| has_keywords(self.json(*item))));
                }
            }
        }
        Ok(subschemas)
    }

    fn add_resource(&mut self, url: String, root: usize, draft: Draft) -> Result<(), String> {
        if url.len() > URL_BYTES_MAX {
            return Err(format!("the id {:?} is longer than {URL_BYTES_MAX} bytes", shortened(&url)));
        }
        self.places[root].resource = self.resources.len();
        self.by_url.entry(url.clone()).or_insert(root);
        self.resources.push(Resource {
            url,
            root,
            draft,
            anchors: HashMap::new(),
            dynamic_anchors: HashMap::new(),
        });
        Ok(())
    }

    fn add_names(&mut self, place: usize) -> Result<(), String> {
        let Json::Object(members) = self.json(place) else { return Ok(()) };
        let text =
            |keyword| if let Some(Json::String(text)) = members.get(keyword) { Some(text) } else { None };
        let (draft, outer) = (self.draft(place), &self.resources[self.places[place].resource]);
        // Before 2019-09, `$ref` hides the keywords beside it.
        let is_hidden = draft < Draft::V2019_09 && text("$ref").is_some() && outer.root != place;
        let id =
            text(if draft == Draft::V4 { "id" } else { "$id" }).filter(|_| !is_hidden).unwrap_or_default();
        let (address, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !address.is_empty() {
            self.add_resource(join(&outer.url, address), place, draft)?;
        }
        let resource = &mut self.resources[self.places[place].resource];
        let anchors = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        resource.anchors.extend(anchors.into_iter().flatten().map(|name| (name, place)));
        let is_recursive =
            matches!(members.get("$recursiveAnchor"), Some(Json::Bool(true))) && resource.root == place;
        if let Some(name) = text("$dynamicAnchor").or(is_recursive.then_some("")) {
            resource.dynamic_anchors.insert(name, place);
            self.dynamic_anchors.entry(name).or_default().push(place);
        }
        Ok(())
    }
}

/// Resolves a relative URL. The base may be relative too, as the name of a reference is.
// By hand: the crates url and fluent-uri both refuse to resolve `item.json` against the base `shop/order.json`.
fn join(base: &str, relative: &str) -> String {
    let relative = relative.trim_end_matches('#');
    if relative.split('/').next().is_some_and(|first| first.contains(':')) {
        return relative.to_owned();
    }
    let host = base.find("://").map(|scheme| scheme + 3);
    let (origin, path) =
        base.split_at(host.map_or(0, |at| base[at..].find('/').map_or(base.len(), |end| at + end)));
    if let (Some(at), Some(rest)) = (host, relative.strip_prefix("//")) {
        return format!("{}{rest}", &base[..at]);
    }
    let mut names: Vec<_> = if relative.starts_with('/') { Vec::new() } else { path.split('/').collect() };
    names.pop();
    for name in relative.split('/').filter(|name| *name != ".") {
        match (name, names.last()) {
            ("..", Some(&last)) if last != ".." => _ = names.pop(),
            _ => names.push(name),
        }
    }
    let path = names.join("/");
    if origin.is_empty() { path } else { format!("{origin}/{}", path.trim_start_matches('/')) }
}
