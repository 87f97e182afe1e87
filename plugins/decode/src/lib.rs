//! Converts Avro, Protobuf and JSON Schema records to JSON.
