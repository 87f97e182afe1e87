//! Apache Avro, by its specification 1.12.
//!
//! `parse` makes the `types` of a schema. They are also the plan of the codecs: a field has its name as JSON and its
//! default as bytes, and a union knows the order in which to try its branches. `decode` writes JSON while it reads, and
//! `encode` writes bytes from the tokens of the JSON. Neither builds a tree of values.

mod compatibility;
mod decode;
mod encode;
mod logical;
mod names;
mod parse;
mod print;
mod types;
mod union;

use crate::error::{SchemaError, ValueError};
use crate::json::Document;
use types::{Type, Types};

pub(crate) struct Schema {
    text: String,
    root: Type,
    types: Types,
    /// The first mistake that does not keep records from being read.
    flaw: Option<SchemaError>,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let (root, types, flaw) = parse::parse(text, references)?;
        Ok(Self { text: text.to_owned(), root, types, flaw })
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

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::check((&self.root, &self.types), (&writer.root, &writer.types))
    }

    pub(crate) fn decode(&self, payload: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        decode::decode(&self.root, &self.types, payload, out)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), ValueError> {
        decode::validate(&self.root, &self.types, payload)
    }

    pub(crate) fn encode(&self, json: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        encode::encode(&self.root, &self.types, json, out)
    }

    fn document(&self) -> Document<'_> {
        Document::read(self.text.as_bytes()).expect("the text was parsed before")
    }
}

#[cfg(test)]
mod tests;
