//! Apache Avro, by its specification 1.12.
//!
//! `parse` makes the `types` of a schema. From these, `encode` writes bytes while it reads the tokens of the JSON.
//! `resolve` makes the `steps` for a reader's and a writer's types, by which `decode` writes JSON while it reads bytes.
//! Neither builds a tree of values.

#[cfg(not(target_family = "wasm"))]
mod columns;
mod compatibility;
mod decode;
mod encode;
mod logical;
mod names;
mod parse;
mod print;
mod resolve;
mod steps;
mod types;
mod union;

use std::sync::OnceLock;

use crate::error::SchemaError;
use crate::json::Document;
#[cfg(not(target_family = "wasm"))]
pub(crate) use compatibility::check as incompatibilities;
pub(crate) use decode::{decode, validate};
pub(crate) use encode::encode;
pub(crate) use names::camel_case;
use resolve::Typed;
pub(crate) use resolve::resolve;
pub(crate) use steps::Plan;
use types::{Type, Types};

pub(crate) struct Schema {
    text: String,
    root: Type,
    types: Types,
    /// The first mistake that does not keep records from being read.
    flaw: Option<SchemaError>,
    plan: OnceLock<Plan>,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let (root, types, flaw) = parse::parse(text, references)?;
        Ok(Self { text: text.to_owned(), root, types, flaw, plan: OnceLock::new() })
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn text(&self) -> String {
        print::print(self.document().root(), None)
    }

    pub(crate) fn normal_form(&self) -> String {
        print::print(self.document().root(), Some(&self.types))
    }

    pub(crate) fn plan(&self) -> &Plan {
        self.plan.get_or_init(|| resolve::as_written(self.typed()))
    }

    pub(crate) fn typed(&self) -> Typed<'_> {
        Typed { ty: &self.root, types: &self.types }
    }

    fn document(&self) -> Document<'_> {
        Document::read(self.text.as_bytes()).expect("the text was parsed before")
    }
}

#[cfg(test)]
mod tests;
