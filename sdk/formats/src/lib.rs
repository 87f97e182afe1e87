//! Avro, Protobuf and JSON Schema: schemas, their compatibility, and records as JSON.
