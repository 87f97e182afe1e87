//! The JSON form of each type of PostgreSQL.

use std::collections::BTreeMap;

use crate::{Connection, Result};

/// The most domains and arrays that are followed to a base type. Beyond it, a value is text.
const LEVELS_MAX: u32 = 32;

/// The way in which the values of a type are written in JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// `true` or `false`.
    Boolean,
    /// A number with all of its digits. NaN and the infinities are strings.
    Number,
    /// A string in base64.
    Bytes,
    /// A string with the JSON text.
    Json,
    /// A string in ISO 8601. Infinities and years before Christ are PostgreSQL's text.
    Timestamp,
    /// A string with PostgreSQL's text.
    Text,
    /// Nested arrays. An array with a lower bound other than 1 is a string with PostgreSQL's text.
    Array {
        /// The form of the elements, which is never an array.
        element: Box<Form>,
        /// The byte between two elements in PostgreSQL's text.
        delimiter: u8,
    },
}

/// The forms of the types that a plugin has met.
#[derive(Debug, Default)]
pub struct Types(BTreeMap<u32, Form>);

impl Types {
    /// Returns the form of the type with this OID. A domain has that of its base type. A type that was dropped is text.
    pub fn form(&mut self, connection: &mut Connection, oid: u32) -> Result<Form> {
        self.resolve(connection, oid, 0)
    }

    fn resolve(&mut self, connection: &mut Connection, oid: u32, level: u32) -> Result<Form> {
        if let Some(form) = built_in(oid).or_else(|| self.0.get(&oid).cloned()) {
            return Ok(form);
        }
        let rows = connection.query(&format!(
            "SELECT typbasetype, typelem, typoutput = 'pg_catalog.array_out'::regproc, typdelim \
             FROM pg_catalog.pg_type WHERE oid = {oid}"
        ))?;
        let form = match rows.first().filter(|_| level < LEVELS_MAX) {
            Some(row) if row.text(0) != "0" => self.resolve(connection, row.number(0)?, level + 1)?,
            Some(row) if row.flag(2) => {
                let element = match self.resolve(connection, row.number(1)?, level + 1)? {
                    // Nested arrays would look like a further dimension.
                    Form::Array { .. } => Form::Text,
                    element => element,
                };
                Form::Array {
                    element: Box::new(element),
                    delimiter: row.text(3).bytes().next().unwrap_or(b','),
                }
            }
            _ => Form::Text,
        };
        self.0.insert(oid, form.clone());
        Ok(form)
    }
}

fn built_in(oid: u32) -> Option<Form> {
    Some(match oid {
        16 => Form::Boolean,
        17 => Form::Bytes,
        // bigint, smallint, integer, oid, real, double precision, numeric
        20 | 21 | 23 | 26 | 700 | 701 | 1700 => Form::Number,
        114 | 3802 => Form::Json,
        1114 | 1184 => Form::Timestamp,
        // text, character, varchar, date, uuid
        25 | 1042 | 1043 | 1082 | 2950 => Form::Text,
        _ => return None,
    })
}
