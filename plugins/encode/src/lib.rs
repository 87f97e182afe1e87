//! Converts JSON records to Avro, Protobuf or JSON Schema records.
