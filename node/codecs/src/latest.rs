//! Decodes the keys or the values of a topic in the shape of their latest schema, as `builtin:decode` does for a stage. An older
//! record so gets the defaults and the names of newer fields.

use std::collections::HashMap;

use millstream_formats::{Counting, Decoder, Frame, Mismatch, Resolution, SchemaId};

use super::{Codecs, KNOWN_MAX, Part};

pub struct LatestShape {
    pub part: Part,
    /// The latest schema at the first record, with its id. It stays, as the columns of a query do.
    reader: Option<(u32, Decoder)>,
    /// By the id of the writer's schema.
    resolutions: HashMap<u32, Result<Resolution, String>>,
}

/// JSON, or the reason why the bytes can't be converted.
type Converted = Result<Vec<u8>, String>;

impl LatestShape {
    pub fn new(part: Part) -> Self {
        Self { part, reader: None, resolutions: HashMap::new() }
    }

    /// Returns none for bytes that name no known schema, and an error if the registry gives no answer.
    pub fn decode(
        &mut self,
        codecs: &mut Codecs,
        topic: &str,
        header: Option<&[u8]>,
        bytes: Option<&[u8]>,
    ) -> Result<Option<Converted>, String> {
        let Some((writer, frame)) = codecs.framed(topic, self.part, header, bytes)? else { return Ok(None) };
        if self.resolutions.is_empty()
            && let Some(id) = codecs.latest(topic, self.part)?
            && let Some(latest) = codecs.codec(SchemaId::Number(id))?
        {
            self.reader = latest.schema.as_ref().ok().map(|schema| (id, Decoder::from(schema)));
        }
        if self.resolutions.len() == KNOWN_MAX {
            self.resolutions.clear();
        }
        let resolution = self.resolutions.entry(writer.id).or_insert_with(|| {
            let written = Decoder::from(writer.schema.as_ref().map_err(String::clone)?);
            match &self.reader {
                Some((id, reader)) if *id != writer.id => reader
                    .resolve(&written, Mismatch::AsWritten)
                    .map_err(|why| format!("{why} (read as schema {id})")),
                _ => Ok(written.into()),
            }
        });
        let json =
            resolution.as_ref().map_err(String::clone).and_then(|resolution| convert(resolution, &frame));
        Ok(Some(
            json.map_err(|why| {
                format!("its {} does not match schema {}: {why}", self.part.name(), writer.id)
            }),
        ))
    }
}

fn convert(resolution: &Resolution, frame: &Frame<'_>) -> Converted {
    let mut json = Vec::new();
    let (message, payload) = frame.split(resolution.format()).map_err(|error| error.to_string())?;
    resolution.decode(&message, Counting::Unknown, payload, &mut json).map_err(|error| error.to_string())?;
    Ok(json)
}
