//! Encodes lines of JSON with the latest schemas of their topic.

use std::borrow::Cow;

use millstream_codecs::{Codecs, Encoder, EncoderError, Part};

use crate::input::lines::Line;
use crate::terminal::failure::Failure;

#[derive(Default)]
pub(super) struct Encoding {
    key: Option<Encoder>,
    pub(super) value: Option<Encoder>,
}

/// A key and a value.
type Fields<'a> = (Option<Cow<'a, [u8]>>, Option<Cow<'a, [u8]>>);

impl Encoding {
    /// Fails if the registry does not answer: plain JSON would break the readers of a topic that has a schema.
    pub(super) fn of_topic(
        codecs: Option<Codecs>,
        topic: &str,
        has_keys: bool,
        message: Option<&str>,
    ) -> Result<Self, Failure> {
        let Some(mut codecs) = codecs else { return Ok(Self::default()) };
        let mut encoder = |part: Part, message| -> Result<_, EncoderError> {
            let id = codecs.latest(topic, part).map_err(EncoderError::Unavailable)?;
            id.map(|id| codecs.encoder(id, message, Some(&part.subject(topic)))).transpose()
        };
        let encoders = encoder(Part::Value, message)
            .and_then(|value| Ok((if has_keys { encoder(Part::Key, None)? } else { None }, value)));
        match encoders {
            Ok((_, None)) if message.is_some() => Err(Failure::Usage(format!(
                "--message needs a schema, but there is no subject {topic}-value"
            ))),
            Ok((key, value)) => Ok(Self { key, value }),
            Err(EncoderError::Rule(reason)) => {
                Err(Failure::client(format!("encode records for {topic}"), reason))
            }
            Err(why) => Err(Failure::client(
                format!("get the schema of {topic}"),
                format!("{why}; nothing was sent: --raw sends the lines as they are"),
            )),
        }
    }

    /// Returns none for a blank line among those that are encoded. A key with an empty value is a tombstone then.
    pub(super) fn encode<'a>(&self, line: &Line<'a>) -> Result<Option<Fields<'a>>, String> {
        let key = match (&self.key, line.key) {
            (Some(encoder), Some(key)) => Some(encoder.encode(Part::Key, key)?.into()),
            (_, key) => key.map(Cow::Borrowed),
        };
        let value = match &self.value {
            None => Some(line.value.into()),
            Some(_) if line.value.trim_ascii().is_empty() => None,
            Some(encoder) => Some(encoder.encode(Part::Value, line.value)?.into()),
        };
        Ok((key.is_some() || value.is_some()).then_some((key, value)))
    }
}
