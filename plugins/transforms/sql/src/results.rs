//! Writes the rows of the result as JSON: events at once, and the rows of a table once for each call.

use millstream_sdk::RecordBuilder;
use millstream_sdk::prelude::*;
use millstream_sql_program::{JSON_NULL_HEADER, Named, ResultKey, Results, SORT_HEADER, Sort};
use millstream_sql_value::{Type, Value, append};

use crate::rows::{Map, Target, entry};

pub(crate) struct ResultWriter {
    columns: Object,
    key_columns: Option<Object>,
    keeps_key: bool,
    is_table: bool,
    sort: Vec<Sort>,
    json_columns: Vec<Named>,
    /// By key, the versions whose weights don't add up to 0.
    changes: Map<Vec<Version>>,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[derive(Default)]
struct Version {
    json: Vec<u8>,
    headers: Headers,
    weight: i64,
}

type Headers = Vec<(&'static str, Vec<u8>)>;

fn emit(output: RecordBuilder<'_, '_>, headers: Headers) -> Result<()> {
    headers.into_iter().fold(output, |output, (name, value)| output.header(name, value)).emit()
}

/// The columns of a JSON object, each with the text before its value.
struct Object(Vec<(Vec<u8>, Named)>);

impl Object {
    fn new(columns: &[Named]) -> Self {
        let member = |(index, named): (usize, &Named)| {
            let mut start = Vec::from_iter((index > 0).then_some(b','));
            Value::Text(named.name.as_str().into()).write_json(Type::Text, &mut start);
            start.push(b':');
            (start, named.clone())
        };
        Self(columns.iter().enumerate().map(member).collect())
    }

    /// With `is_key`, equal numbers get one spelling, and `jsonb` is a string, which keeps its null apart from NULL.
    fn write(&self, row: &[Value], is_key: bool, out: &mut Vec<u8>) {
        out.clear();
        out.push(b'{');
        for (start, named) in &self.0 {
            append(out, start);
            let first = out.len();
            match &row[named.column] {
                Value::Jsonb(json) if is_key => Value::Text(json.clone()).write_json(Type::Text, out),
                value => value.write_json(named.ty, out),
            }
            if is_key && named.ty == Type::Numeric(None) && out[first..].contains(&b'.') {
                while out.pop_if(|digit| *digit == b'0').is_some() {}
                out.pop_if(|point| *point == b'.');
            }
        }
        out.push(b'}');
    }
}

impl ResultWriter {
    pub(crate) fn new(results: &Results) -> Self {
        Self {
            columns: Object::new(&results.columns),
            key_columns: if let ResultKey::Columns(key) = &results.key {
                Some(Object::new(key))
            } else {
                None
            },
            keeps_key: matches!(results.key, ResultKey::Input),
            is_table: results.is_table,
            sort: results.sort.clone(),
            json_columns: results.columns.iter().filter(|named| named.ty == Type::Jsonb).cloned().collect(),
            changes: Map::default(),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    fn headers(&self, row: &[Value]) -> Headers {
        let mut headers = Headers::new();
        if !self.sort.is_empty() {
            let mut sort = Vec::new();
            self.sort.iter().for_each(|by| by.write(row, &mut sort));
            headers.push((SORT_HEADER, sort));
        }
        for named in &self.json_columns {
            if matches!(&row[named.column], Value::Jsonb(json) if json.as_bytes() == b"null") {
                headers.push((JSON_NULL_HEADER, named.name.clone().into_bytes()));
            }
        }
        headers
    }

    pub(crate) fn write(&mut self, row: &[Value], weight: i64, target: &mut Target<'_, '_>) -> Result<()> {
        self.columns.write(row, false, &mut self.value);
        self.key_columns.iter().for_each(|key| key.write(row, true, &mut self.key));
        let headers = self.headers(row);
        if !self.is_table {
            let output = match &self.key_columns {
                Some(_) => target.output().key(&self.key[..]),
                None if self.keeps_key => target.output(),
                None => target.output().null_key(),
            };
            return emit(output.value(&self.value[..]), headers);
        }
        let key = target.row_key.as_ref().filter(|_| self.keeps_key).unwrap_or(&self.key);
        let versions = entry(&mut self.changes, key, || Ok(Vec::new()))?;
        match versions.iter_mut().find(|version| version.json == self.value && version.headers == headers) {
            Some(version) => version.weight += weight,
            None => versions.push(Version { json: self.value.clone(), headers, weight }),
        }
        versions.retain(|version| version.weight != 0);
        Ok(())
    }

    /// Takes back the unknown row that an earlier query has written for a group.
    pub(crate) fn erase(&mut self, group: &[Value]) {
        self.key_columns.iter().for_each(|key| key.write(group, true, &mut self.key));
        self.changes.entry(self.key.clone()).or_default().push(Version { weight: -1, ..Version::default() });
    }

    pub(crate) fn flush(&mut self, target: &mut Target<'_, '_>) -> Result<()> {
        for (key, versions) in self.changes.drain(..).filter(|(_, versions)| !versions.is_empty()) {
            let output = target.output().key(key);
            match versions.into_iter().find(|version| version.weight > 0) {
                Some(Version { json, headers, .. }) => emit(output.value(json), headers)?,
                None => output.null_value().emit()?,
            }
        }
        Ok(())
    }
}
