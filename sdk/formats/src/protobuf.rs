//! Protobuf: schemas as .proto text or descriptors, their compatibility, and records as JSON.

mod builtin;
#[cfg(not(target_family = "wasm"))]
mod columns;
mod compatibility;
mod compile;
mod decode;
mod encode;
mod guard;
mod indexes;
mod layout;
mod print;
mod resolve;
#[cfg(test)]
mod tests;
mod unresolved;
mod wire;

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::FileDescriptor;

use crate::error::{Result, SchemaError, shortened};
use crate::json::Document;
use crate::limits::SCHEMA_BYTES_MAX;
use compile::Compiled;
use indexes::Candidates;
pub use indexes::Counting;
use layout::Layout;
pub(crate) use resolve::Resolution;

pub(crate) struct Schema {
    text: String,
    file: FileDescriptor,
    layout: Layout,
    /// A mistake that only an imported schema may have.
    flaw: Option<SchemaError>,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let references: HashMap<_, _> = references.iter().map(|(name, text)| (&**name, &**text)).collect();
        let compile = |text: &str| compile::compile(text, &references);
        let Compiled { mut file, flaw } = compile(text)?;
        let mut text = text.to_owned();
        // The text is stored in place of a descriptor. So it has to compile, which checks more than a descriptor does.
        if compile::binary(&text).is_some() {
            text = print::print_descriptor(&file);
            if text.len() > SCHEMA_BYTES_MAX {
                return Err(SchemaError::new(format!(
                    "the schema has more than {SCHEMA_BYTES_MAX} bytes as text: move some types to referenced schemas"
                )));
            }
            file = match compile(&text)? {
                Compiled { flaw: Some(flaw), .. } => return Err(flaw),
                Compiled { file, flaw: None } => file,
            };
        }
        Ok(Self { layout: Layout::new(&file), text, file, flaw })
    }

    pub(crate) fn check_new(&self) -> Result<(), SchemaError> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn text(&self) -> String {
        self.text.clone()
    }

    pub(crate) fn normal_form(&self) -> String {
        // Two schemas may differ only in the options that a flawed file lacks.
        if self.flaw.is_some() { self.text() } else { print::print(&self.file) }
    }

    pub(crate) fn serialized(&self) -> String {
        STANDARD.encode(self.file.encode_to_vec())
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        compatibility::check(&self.file, &writer.file)
    }

    /// Finds a message by its full name, or by its name in the package.
    pub(crate) fn message_path(
        &self,
        name: Option<&str>,
        counting: Counting,
    ) -> Result<Vec<u32>, SchemaError> {
        let Some(name) = name else {
            return self
                .layout
                .at(&[], counting)
                .map(|_| vec![0])
                .map_err(|_| SchemaError::new("the schema has no message"));
        };
        let names = [name.trim_start_matches('.').to_owned(), format!("{}.{name}", self.file.package_name())];
        let mut found = names.iter().filter_map(|name| self.file.parent_pool().get_message_by_name(name));
        match found.find(|message| message.parent_file() == self.file && !message.is_map_entry()) {
            // The path of a descriptor has a field number before each position.
            Some(message) => {
                let path: Vec<_> =
                    message.path().iter().skip(1).step_by(2).map(|index| *index as u32).collect();
                let path = self.layout.recounted(&path, counting);
                self.message_at(&path, counting).map_err(|error| SchemaError::new(error.to_string()))?;
                Ok(path)
            }
            None => {
                let names: Vec<_> =
                    self.file.messages().take(20).map(|message| message.name().to_owned()).collect();
                let (name, names) = (shortened(name), names.join(", "));
                Err(SchemaError::new(format!("the schema has no message {name}: its messages are [{names}]")))
            }
        }
    }

    pub(crate) fn message_name(&self, path: &[u32], payload: Option<&[u8]>) -> Option<String> {
        let message = match payload {
            Some(payload) => self.message(path, Counting::Unknown, payload),
            None => self.message_at(path, Counting::Unknown),
        };
        message.ok().map(|message| self.layout.messages[message].name.clone())
    }

    pub(crate) fn decode(
        &self,
        path: &[u32],
        counting: Counting,
        payload: &[u8],
        out: &mut Vec<u8>,
    ) -> Result {
        decode::decode(&self.layout, self.message(path, counting, payload)?, payload, out)
    }

    pub(crate) fn encode(&self, path: &[u32], counting: Counting, json: &[u8], out: &mut Vec<u8>) -> Result {
        encode::encode(&self.layout, self.message_at(path, counting)?, Document::read(json)?.root(), out)
    }

    pub(crate) fn validate(&self, path: &[u32], payload: &[u8]) -> Result {
        match self.layout.fitting(path, Counting::Unknown, payload)? {
            Candidates::One(message) => decode::declares_all(&self.layout, message, payload).map(drop),
            // The payload is valid as either message.
            Candidates::Two(_) => Ok(()),
        }
    }

    fn message_at(&self, path: &[u32], counting: Counting) -> Result<usize> {
        self.layout.only(self.layout.at(path, counting)?)
    }

    fn message(&self, path: &[u32], counting: Counting, payload: &[u8]) -> Result<usize> {
        self.layout.only(self.layout.fitting(path, counting, payload)?)
    }
}
