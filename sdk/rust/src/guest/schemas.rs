//! The schema registry in a component.

use super::bindings::schema_user::millstream::schemas::schemas as host;
use crate::registry::{Destinations, Format, Schema, Version};
use crate::{Error, Result};

fn failed(error: host::Error) -> Error {
    match error {
        host::Error::NotFound(text) => Error::Reject(text),
        host::Error::NotGranted(text) => Error::Stop(text),
        host::Error::Unavailable(text) => Error::Retry(text),
    }
}

fn converted(host::Schema { id, format, text, references }: host::Schema) -> Schema {
    let format = match format {
        host::Format::Avro => Format::Avro,
        host::Format::Protobuf => Format::Protobuf,
        host::Format::Json => Format::Json,
    };
    let references = references.into_iter().map(|reference| (reference.name, reference.text)).collect();
    Schema { id, format, text, references }
}

pub(crate) fn by_id(id: u32) -> Result<Schema> {
    host::by_id(id).map(converted).map_err(failed)
}

pub(crate) fn by_guid(guid: &[u8; 16]) -> Result<Schema> {
    host::by_guid(guid).map(converted).map_err(failed)
}

pub(crate) fn version(subject: &str, number: Option<u32>) -> Result<Option<Version>> {
    match host::get_version(subject, number) {
        Ok(host::Version { number, id }) => Ok(Some(Version { number, id })),
        Err(host::Error::NotFound(_)) => Ok(None),
        Err(error) => Err(failed(error)),
    }
}

pub(crate) fn contains(subject: &str, id: u32) -> Result<bool> {
    host::contains(subject, id).map_err(failed)
}

pub(crate) fn destinations() -> Destinations {
    let host::Destinations { topics, records } = host::get_destinations();
    Destinations { topics, records }
}
