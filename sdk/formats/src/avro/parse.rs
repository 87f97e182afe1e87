//! Reads the JSON of a schema and of its references.
//!
//! The first pass declares each named type, so that references may come in any order. The second pass reads the fields
//! of records. At last the defaults are encoded.
//!
//! Registries have accepted schemas with mistakes that don't keep a record from being read, such as a default of another
//! type. Such a mistake is a *flaw*: the schema works, but can't be registered as a new one.

use std::collections::{BTreeMap, BTreeSet};

use super::encode::{self, Defaults};
use super::logical::{self, Binary, Whole};
use super::names::{self, PRIMITIVES};
use super::types::{Enum, Field, Named, Record, Shape, Type, Types};
use super::union;
use crate::error::{SchemaError, shortened};
use crate::json::{self, Document, Json, Members};

/// The most bytes of all uses of names. Each use repeats a namespace, which the text has only once.
const NAMES_BYTES_MAX: usize = 32 << 20;

const DEBEZIUM_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";

/// A mistake, and the innermost field that has it.
struct Mistake {
    field: Option<String>,
    reason: String,
    lacks_reference: bool,
}

type Parsed<T> = Result<T, Mistake>;

#[derive(Default)]
struct Parser<'a> {
    types: Types,
    /// The named types that the second pass has reached.
    reached: BTreeSet<usize>,
    /// The full names that the first pass has found in the current text.
    declared: BTreeSet<String>,
    /// False for a reference, which was checked when it was registered.
    is_main: bool,
    defaults: Defaults<'a>,
    flaw: Option<Mistake>,
    names_bytes: usize,
}

/// Returns the type of the whole schema, the named types, and the first flaw.
pub(super) fn parse(
    text: &str,
    references: &[(String, String)],
) -> Result<(Type, Types, Option<SchemaError>), SchemaError> {
    let mut documents = Vec::new();
    let references = references.iter().map(|(name, text)| (Some(name.as_str()), text.as_str()));
    for (name, text) in references.chain([(None, text)]) {
        let document = Document::read(json::without_bom(text.as_bytes()));
        documents.push((name, document.map_err(|error| Mistake::from(error.to_string()).in_text(name))?));
    }
    let mut parser = Parser::default();
    for (name, document) in &documents {
        parser.is_main = name.is_none();
        parser.declared.clear();
        parser.declare(document.root(), "").map_err(|mistake| mistake.in_text(*name))?;
    }
    let mut root = Type::Null;
    for (name, document) in &documents {
        parser.is_main = name.is_none();
        root = parser.ty(document.root(), "").map_err(|mistake| mistake.in_text(*name))?;
    }
    let Parser { mut types, defaults, flaw, .. } = parser;
    let misfit = encode::prepare_defaults(&mut types, &defaults)?;
    Ok((root, types, flaw.map(|flaw| flaw.in_text(None)).or(misfit)))
}

impl<'a> Parser<'a> {
    fn declare(&mut self, json: Json<'a>, namespace: &str) -> Parsed<()> {
        let object = match json {
            Json::Array(mut branches) => return branches.try_for_each(|json| self.declare(json, namespace)),
            Json::Object(object) => object,
            _ => return Ok(()),
        };
        let inner = match object.get("type").and_then(Json::as_str) {
            Some("array") => object.get("items"),
            Some("map") => object.get("values"),
            Some(kind @ ("record" | "error" | "enum" | "fixed")) => {
                let name = self.declare_named(kind, object, namespace)?;
                let (Some(Json::Array(fields)), "record" | "error") = (object.get("fields"), kind) else {
                    return Ok(());
                };
                let mut types = fields.filter_map(|field| member(field, "type"));
                return types.try_for_each(|json| self.declare(json, names::split(&name).0));
            }
            _ => None,
        };
        inner.map_or(Ok(()), |json| self.declare(json, namespace))
    }

    /// Adds a named type, a record without its fields, and returns its full name.
    fn declare_named(&mut self, kind: &str, object: Members<'a>, namespace: &str) -> Parsed<String> {
        let name = names::defined(object, namespace).ok_or_else(|| format!("a type {kind} has no `name`"))?;
        self.count_name(&name)?;
        let shown = shortened(&name);
        if PRIMITIVES.contains(&name.as_str()) {
            return Err(
                format!("{shown} is a primitive type, so it can't be the name of a type {kind}").into()
            );
        }
        if !self.declared.insert(name.clone()) {
            return Err(format!("{shown} is defined twice: write only its name the second time").into());
        }
        let (namespace, short_name) = names::split(&name);
        self.check_name(short_name);
        let shape = match kind {
            "enum" => Shape::Enum(self.enumeration(object, &shown)?),
            "fixed" => {
                let size = object.get("size").and_then(|size| json::read_integer::<u32>(size, "").ok());
                let size = size.ok_or_else(|| format!("fixed {shown} has no `size` in bytes"))? as usize;
                Shape::Fixed(size, Binary::of(object, Some(size)))
            }
            _ => {
                Shape::Record(Record { is_decimal: is_debezium_decimal(&name, object), ..Record::default() })
            }
        };
        let mut aliases = Vec::new();
        for alias in self.aliases(object) {
            let alias = names::qualified(&alias, namespace);
            self.count_name(&alias)?;
            aliases.push(alias);
        }
        match self.types.places.get(&name) {
            Some(&place) if self.types.named[place].shape == shape => {}
            Some(_) => return Err(differs(&name)),
            None => {
                self.types.places.insert(name.clone(), self.types.named.len());
                self.types.named.push(Named { name: name.clone(), aliases, shape });
            }
        }
        Ok(name)
    }

    fn enumeration(&mut self, object: Members<'a>, name: &str) -> Parsed<Enum> {
        let symbols = object.get("symbols").and_then(strings);
        let symbols = symbols.ok_or_else(|| format!("enum {name} has no `symbols`, an array of strings"))?;
        let mut places = BTreeMap::new();
        for (place, symbol) in symbols.iter().enumerate() {
            self.check_name(symbol);
            if places.insert(symbol.clone(), place).is_some() {
                return Err(format!("enum {name} has the symbol {} twice", shortened(symbol)).into());
            }
        }
        let default = object.get("default").and_then(|symbol| places.get(symbol.as_str()?).copied());
        if object.get("default").is_some() && default.is_none() {
            self.note_flaw(|| format!("the default of enum {name} is none of its symbols"));
        }
        Ok(Enum { symbols, places, default })
    }

    fn ty(&mut self, json: Json<'a>, namespace: &str) -> Parsed<Type> {
        match json {
            Json::String(name) => self.by_name(name, namespace),
            Json::Object(object) => self.by_object(object, namespace),
            Json::Array(branches) => {
                let branches = branches.map(|json| self.ty(json, namespace)).collect::<Parsed<_>>()?;
                Ok(Type::Union(Box::new(union::plan(branches, &self.types)?)))
            }
            Json::Null => Err(r#"null is not a type: write "null" in quotes"#.to_owned().into()),
            _ => Err(json::expected("a type", json).to_string().into()),
        }
    }

    fn by_name(&mut self, name: &str, namespace: &str) -> Parsed<Type> {
        Ok(match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int(Whole::Plain),
            "long" => Type::Long(Whole::Plain),
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes(Binary::Plain),
            "string" => Type::String { is_uuid: false },
            _ => {
                self.count_name(namespace)?;
                let place = names::resolved(name, namespace, &self.types).ok_or_else(|| unknown(name))?;
                if !self.reached.contains(&place) {
                    self.note_flaw(|| format!("{} is used before its definition", shortened(name)));
                }
                Type::Named(place)
            }
        })
    }

    fn by_object(&mut self, object: Members<'a>, namespace: &str) -> Parsed<Type> {
        let kind = object.get("type").and_then(Json::as_str);
        let kind =
            kind.ok_or_else(|| r#"a type needs a `type` that is a name, such as "record""#.to_owned())?;
        let mut inner = |key: &str| -> Parsed<Box<Type>> {
            let json = object.get(key).ok_or_else(|| format!("a type {kind} has no `{key}`"))?;
            self.ty(json, namespace).map(Box::new)
        };
        Ok(match kind {
            "array" => Type::Array(inner("items")?),
            "map" => Type::Map(inner("values")?),
            "int" => Type::Int(Whole::of_int(object)),
            "long" => Type::Long(Whole::of_long(object)),
            "bytes" => Type::Bytes(Binary::of(object, None)),
            "string" => Type::String { is_uuid: logical::name_in(object) == "uuid" },
            "record" | "error" | "enum" | "fixed" => {
                let name = names::defined(object, namespace).expect("the first pass has read the name");
                let place = self.types.places[&name];
                let is_first = self.reached.insert(place);
                if matches!(kind, "record" | "error") {
                    self.record(object, &name, place, is_first)?;
                }
                Type::Named(place)
            }
            _ => self.by_name(kind, namespace)?,
        })
    }

    /// Reads the fields. Several texts may define a record, if they agree.
    fn record(&mut self, object: Members<'a>, name: &str, place: usize, is_first: bool) -> Parsed<()> {
        let Some(Json::Array(items)) = object.get("fields") else {
            return Err(format!("record {} has no `fields`, an array of objects", shortened(name)).into());
        };
        let (mut fields, mut places) = (Vec::new(), BTreeMap::new());
        for (index, item) in items.enumerate() {
            let (Json::Object(item), Some(Json::String(field_name))) = (item, member(item, "name")) else {
                return Err(format!("field {} of record {} has no `name`", index + 1, shortened(name)).into());
            };
            if places.insert(field_name.to_owned(), index).is_some() {
                let (name, field) = (shortened(name), shortened(field_name));
                return Err(format!("record {name} has the field {field} twice").into());
            }
            let field = self.field(item, field_name, names::split(name).0);
            fields.push(field.map_err(|mistake| mistake.in_field(name, field_name))?);
            if let Some(default) = item.get("default") {
                self.defaults.insert((place, index), (default, self.is_main));
            }
        }
        let aliases = fields
            .iter()
            .enumerate()
            .flat_map(|(index, field)| field.aliases.iter().map(move |alias| (alias.clone(), index)));
        let camel = fields.iter().enumerate().map(|(index, field)| (names::camel_case(&field.name), index));
        for (name, index) in aliases.chain(camel) {
            places.entry(name).or_insert(index);
        }
        match &mut self.types.named[place].shape {
            Shape::Record(record) if is_first => (record.fields, record.places) = (fields, places),
            Shape::Record(record) if record.fields == fields => {}
            _ => return Err(differs(name)),
        }
        Ok(())
    }

    fn field(&mut self, object: Members<'a>, name: &str, namespace: &str) -> Parsed<Field> {
        self.check_name(name);
        let is_order = |order: Json<'_>| {
            let order = order.as_str().unwrap_or_default();
            ["ascending", "descending", "ignore"].iter().any(|known| known.eq_ignore_ascii_case(order))
        };
        if !object.get("order").is_none_or(is_order) {
            self.note_flaw(|| {
                format!("the `order` of {} is not ascending, descending or ignore", shortened(name))
            });
        }
        let ty = self.ty(object.get("type").ok_or_else(|| "it has no `type`".to_owned())?, namespace)?;
        let (aliases, has_default) = (self.aliases(object), object.get("default").is_some());
        let is_zoned = object.get("type").is_some_and(logical::is_zoned);
        Ok(Field { name: name.to_owned(), aliases, ty, is_zoned, has_default, default: None })
    }

    fn aliases(&mut self, object: Members<'a>) -> Vec<String> {
        object.get("aliases").map_or(Some(Vec::new()), strings).unwrap_or_else(|| {
            self.note_flaw(|| "`aliases` is not an array of strings".to_owned());
            Vec::new()
        })
    }

    fn check_name(&mut self, name: &str) {
        if !names::is_valid(name) {
            self.note_flaw(|| {
                let name = shortened(name);
                format!("{name:?} is not a valid name: use letters, digits and _, and no digit first")
            });
        }
    }

    fn note_flaw(&mut self, reason: impl FnOnce() -> String) {
        if self.is_main && self.flaw.is_none() {
            self.flaw = Some(reason().into());
        }
    }

    fn count_name(&mut self, name: &str) -> Parsed<()> {
        self.names_bytes += name.len();
        if self.names_bytes > NAMES_BYTES_MAX {
            return Err(
                format!("the full names exceed {NAMES_BYTES_MAX} bytes: use a shorter namespace").into()
            );
        }
        Ok(())
    }
}

impl From<String> for Mistake {
    fn from(reason: String) -> Self {
        Self { field: None, reason, lacks_reference: false }
    }
}

impl Mistake {
    fn in_field(mut self, record: &str, field: &str) -> Self {
        self.field.get_or_insert_with(|| format!("field {} of {}: ", shortened(field), shortened(record)));
        self
    }

    fn in_text(self, reference: Option<&str>) -> SchemaError {
        let reference = reference.map(|name| format!("reference {}: ", shortened(name))).unwrap_or_default();
        let message = format!("{reference}{}{}", self.field.unwrap_or_default(), self.reason);
        if self.lacks_reference { SchemaError::missing_reference(message) } else { SchemaError::new(message) }
    }
}

fn unknown(name: &str) -> Mistake {
    match name {
        "record" | "enum" | "fixed" | "array" | "map" => {
            format!(r#"a type {name} needs an object of its own: write "type": {{"type": "{name}", …}}"#)
                .into()
        }
        _ => Mistake {
            field: None,
            reason: format!(
                "unknown type {:?}: define it, add a reference to its schema, or use one of {}",
                shortened(name),
                PRIMITIVES.join(", ")
            ),
            lacks_reference: true,
        },
    }
}

fn differs(name: &str) -> Mistake {
    format!("{} has another definition in a referenced schema", shortened(name)).into()
}

fn member<'a>(json: Json<'a>, name: &str) -> Option<Json<'a>> {
    match json {
        Json::Object(object) => object.get(name),
        _ => None,
    }
}

fn strings(json: Json<'_>) -> Option<Vec<String>> {
    match json {
        Json::Array(items) => items.map(|item| item.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

fn is_debezium_decimal(name: &str, object: Members<'_>) -> bool {
    let (DEBEZIUM_DECIMAL, Some(Json::Array(fields))) = (name, object.get("fields")) else { return false };
    let described = |field| {
        let ty = member(field, "type")?;
        Some((member(field, "name")?.as_str()?, member(ty, "type").unwrap_or(ty).as_str()?))
    };
    fields.map(described).eq([Some(("scale", "int")), Some(("value", "bytes"))])
}
