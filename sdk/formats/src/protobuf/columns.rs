//! The fields of a message as columns of SQL.

use super::layout::{Field, Form, Shape, Type};
use super::{Counting, Schema};

impl Schema {
    pub(crate) fn columns(&self, path: &[u32], within: Option<&str>) -> Option<Vec<(String, String)>> {
        let mut message = &self.layout.messages[self.message_at(path, Counting::Unknown).ok()?];
        if let Some(name) = within {
            let field = message.fields.iter().find(|field| field.name == name && !is_repeated(field))?;
            let Type::Message(inner) = field.kind else { return None };
            message = &self.layout.messages[inner];
        }
        let column = |field: &Field| (field.name.clone(), self.sql_type(field).to_owned());
        (message.form == Form::Object).then(|| message.fields.iter().map(column).collect())
    }

    fn sql_type(&self, field: &Field) -> &'static str {
        let message = match field.kind {
            _ if is_repeated(field) => return "jsonb",
            Type::Message(message) => &self.layout.messages[message],
            scalar => return scalar_type(scalar),
        };
        match (message.form, message.fields.first()) {
            (Form::Wrapper, Some(only)) => scalar_type(only.kind),
            (Form::Timestamp, _) => "timestamptz",
            (Form::Duration, _) => "interval",
            (Form::Date, _) => "date",
            (Form::TimeOfDay, _) => "time",
            (Form::Decimal, _) => "numeric",
            _ => "jsonb",
        }
    }
}

fn is_repeated(field: &Field) -> bool {
    matches!(field.shape, Shape::List | Shape::Packed | Shape::Map)
}

fn scalar_type(kind: Type) -> &'static str {
    match kind {
        Type::Double => "double precision",
        Type::Float => "real",
        Type::Int32 | Type::Sint32 | Type::Sfixed32 => "integer",
        Type::Int64 | Type::Sint64 | Type::Sfixed64 | Type::Uint32 | Type::Fixed32 => "bigint",
        Type::Uint64 | Type::Fixed64 => "numeric(20,0)",
        Type::Bool => "boolean",
        Type::String | Type::Enum(_) => "text",
        Type::Bytes => "bytea",
        Type::Message(_) | Type::Group(_) => "jsonb",
    }
}
