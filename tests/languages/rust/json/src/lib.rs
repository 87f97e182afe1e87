//! The job of the benchmark: parses JSON, adds a field, and writes it.

use millstream_sdk::prelude::*;
use serde_json::{Map, Value};

#[transform]
fn add_field(record: Record, out: &mut Output) -> Result<()> {
    let mut fields: Map<String, Value> = serde_json::from_str(record.text()?)?;
    fields.insert("seen".to_owned(), true.into());
    out.record(&record).value(serde_json::to_vec(&fields)?).emit()
}
