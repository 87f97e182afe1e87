//! JSON Schema, drafts 4 to 2020-12: schemas, their compatibility, and the validation of records.
//!
//! boon checks a schema against its draft, and strings against `pattern` and `format`. The other keywords become a
//! graph of our own, which compatibility needs anyway. Records are validated on that graph too, because boon has no
//! limit on its work, and compares numbers as floats: for it, 19.99 is no multiple of 0.01.

mod build;
#[cfg(not(target_family = "wasm"))]
mod columns;
mod compatibility;
mod draft;
mod graph;
mod number;
mod places;
mod strings;
#[cfg(test)]
mod tests;
mod validate;

use crate::error::{Result, SchemaError};
use crate::json::{Document, Json, without_bom};
use graph::Graph;

pub(crate) struct Schema {
    /// The text as it was given, which is valid JSON.
    source: String,
    graph: Graph,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let invalid = |name: &str, error| SchemaError::new(format!("{name} is not valid JSON: {error}"));
        let document = Document::read(text.as_bytes()).map_err(|error| invalid("the schema", error))?;
        let mut referenced = Vec::new();
        for (name, text) in references {
            let document = Document::read(without_bom(text.as_bytes()));
            referenced.push((
                name.as_str(),
                document.map_err(|error| invalid(&format!("reference {name:?}"), error))?,
            ));
        }
        let referenced: Vec<_> = referenced.iter().map(|(name, document)| (*name, document.root())).collect();
        let graph = build::build(document.root(), &referenced).map_err(SchemaError::new)?;
        Ok(Self { source: text.to_owned(), graph })
    }

    fn with_root<T>(&self, convert: impl FnOnce(Json) -> T) -> T {
        convert(Document::read(self.source.as_bytes()).expect("`parse` has read it").root())
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        self.with_root(draft::check_name).map_err(SchemaError::new)
    }

    pub(crate) fn text(&self) -> String {
        let mut text = Vec::new();
        self.with_root(|root| root.write(&mut text));
        String::from_utf8_lossy(&text).into_owned()
    }

    pub(crate) fn normal_form(&self) -> String {
        self.with_root(graph::canonical)
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::check(&self.graph, &writer.graph)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result {
        validate::validate(&self.graph, Document::read(payload)?.root(), payload.len())
    }
}
