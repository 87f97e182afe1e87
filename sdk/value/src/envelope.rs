//! The table of a change that Debezium has captured.

use crate::FieldPath;

/// Returns the database, schema and table that an envelope names.
#[must_use]
pub fn table_in_envelope(value: &[u8]) -> Option<String> {
    let json = str::from_utf8(value).ok().filter(|json| json.contains(r#""op""#))?;
    let source = field(json, "/source").or_else(|| field(json, "/payload/source"))?;
    let [database, schema, table] = ["/db", "/schema", "/table"].map(|path| field(source, path));
    Some([database.unwrap_or_default(), schema.unwrap_or_default(), table?].concat())
}

fn field<'j>(json: &'j str, path: &str) -> Option<&'j str> {
    FieldPath::new(path).ok()?.direct_field(json.as_bytes())
}
