//! The schema registries that pipelines use: the one in the topic `_schemas`, or one behind a URL.

mod http;
mod topic;

use millstream_pipelines::backend::NewSchema;
use millstream_pipelines::parsed_format;
use millstream_registry::{Reference, Schema, SchemaType};
use millstream_runtime::schemas::SchemaFormat;

pub(crate) use self::http::HttpSchemas;
pub(crate) use self::topic::{Place, TopicSchemas};

fn format_of(schema_type: SchemaType) -> SchemaFormat {
    match schema_type {
        SchemaType::Avro => SchemaFormat::Avro,
        SchemaType::Protobuf => SchemaFormat::Protobuf,
        SchemaType::Json => SchemaFormat::Json,
    }
}

/// Returns a schema in the types of the registry's API.
fn body_of(NewSchema { format, text, references }: &NewSchema) -> Schema {
    let references = references.iter().map(|to| Reference {
        name: to.name.clone(),
        subject: to.subject.clone(),
        version: to.version.cast_signed(),
    });
    Schema { references: references.collect(), ..Schema::new(parsed_format(*format).into(), text) }
}
