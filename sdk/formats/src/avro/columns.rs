//! The fields of a record as columns of SQL.

use super::Schema;
use super::logical::{Binary, Whole};
use super::types::{Field, Shape, Type};

/// The highest precision that PostgreSQL can declare.
const PRECISION_MAX: u32 = 1000;

impl Schema {
    pub(crate) fn columns(&self, within: Option<&str>) -> Option<Vec<(String, String)>> {
        let mut fields = self.fields(&self.root)?;
        if let Some(name) = within {
            fields = self.fields(&fields.iter().find(|field| field.name == name)?.ty)?;
        }
        Some(fields.iter().map(|field| (field.name.clone(), self.sql_type(field))).collect())
    }

    fn fields(&self, ty: &Type) -> Option<&[Field]> {
        match self.types.shape_of(without_null(ty))? {
            Shape::Record(record) if !record.is_decimal => Some(&record.fields),
            _ => None,
        }
    }

    fn sql_type(&self, field: &Field) -> String {
        let ty = without_null(&field.ty);
        let name = match (ty, self.types.shape_of(ty)) {
            (Type::Boolean, _) => "boolean",
            (Type::Int(Whole::Plain), _) => "integer",
            (Type::Int(whole) | Type::Long(whole), _) => match whole {
                Whole::Plain => "bigint",
                Whole::Date | Whole::EndlessDate => "date",
                Whole::Time { .. } => "time",
                Whole::Timestamp { is_utc: true, .. } => "timestamptz",
                Whole::Timestamp { .. } | Whole::EndlessTimestamp { .. } => "timestamp",
                Whole::Microseconds => "interval",
            },
            (Type::Float, _) => "real",
            (Type::Double, _) => "double precision",
            (Type::String { is_uuid: true }, _) => "uuid",
            (Type::String { .. }, _) if field.is_zoned => "timestamptz",
            (Type::String { .. }, _) | (_, Some(Shape::Enum(_))) => "text",
            (Type::Bytes(binary), _) | (_, Some(Shape::Fixed(_, binary))) => match binary {
                Binary::Plain => "bytea",
                Binary::Decimal { precision, scale } if *precision <= PRECISION_MAX => {
                    return format!("numeric({precision},{scale})");
                }
                Binary::Decimal { .. } | Binary::BigDecimal => "numeric",
                Binary::Uuid => "uuid",
                Binary::Duration => "interval",
            },
            (_, Some(Shape::Record(record))) if record.is_decimal => "numeric",
            _ => "jsonb",
        };
        name.to_owned()
    }
}

/// Returns the only branch of a union that is not null, or else the type itself.
fn without_null(ty: &Type) -> &Type {
    let Type::Union(union) = ty else { return ty };
    let mut others = union.branches.iter().filter(|branch| branch.ty != Type::Null);
    match (others.next(), others.next()) {
        (Some(only), None) => &only.ty,
        _ => ty,
    }
}
