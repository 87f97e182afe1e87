//! Mistakes in a query, and their places.

use std::fmt;

use sqlparser::ast::{self, Expr};
use sqlparser::tokenizer::Span;

/// A position in a query, in characters from 1. The default is no position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub line: u32,
    pub column: u32,
}

impl From<Span> for Place {
    fn from(span: Span) -> Self {
        Self { line: span.start.line as u32, column: span.start.column as u32 }
    }
}

/// A mistake in a query, or something that is not supported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    pub place: Place,
    pub message: String,
    pub remedy: Option<String>,
}

pub(crate) type Result<T> = std::result::Result<T, SqlError>;

impl SqlError {
    pub fn new(place: Place, message: impl Into<String>) -> Self {
        Self { place, message: message.into(), remedy: None }
    }

    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.place.line, self.place.column, self.message)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "; {remedy}"))
    }
}

impl std::error::Error for SqlError {}

pub(crate) fn not_supported(place: Place, what: impl fmt::Display) -> SqlError {
    SqlError::new(place, format!("{what} is not supported"))
}

/// Returns the remedy `did you mean "NAME"?` if one of the known names is similar.
pub fn did_you_mean<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let name = name.to_lowercase();
    let limit = (name.len() / 3).clamp(1, 3);
    let near = known.filter(|known| known.len().abs_diff(name.len()) <= limit && known.len() <= 256);
    let (distance, best) =
        near.map(|known| (strsim::osa_distance(&name, &known.to_lowercase()), known)).min()?;
    (distance <= limit).then(|| format!("did you mean {best:?}?"))
}

/// Returns the place of an expression's first name or literal. The parser keeps none for most keywords.
pub fn place_of(expr: &Expr) -> Place {
    first_span(expr).map(Place::from).unwrap_or_default()
}

fn first_span(mut expr: &Expr) -> Option<Span> {
    loop {
        expr = match expr {
            Expr::Identifier(name) | Expr::Prefixed { prefix: name, .. } => return Some(name.span),
            Expr::CompoundIdentifier(names) => return Some(names.first()?.span),
            Expr::Value(value) | Expr::TypedString(ast::TypedString { value, .. }) => {
                return Some(value.span);
            }
            Expr::Function(function) => return Some(function.name.0.first()?.as_ident()?.span),
            Expr::Case { case_token: token, .. }
            | Expr::Wildcard(token)
            | Expr::QualifiedWildcard(_, token) => return Some(token.0.span),
            Expr::Subquery(query) | Expr::Exists { subquery: query, .. } => return query_span(&query.body),
            Expr::Tuple(items) | Expr::Array(ast::Array { elem: items, .. }) => items.first()?,
            Expr::Cube(sets) | Expr::Rollup(sets) | Expr::GroupingSets(sets) => {
                sets.iter().flatten().next()?
            }
            Expr::Interval(interval) => &interval.value,
            Expr::BinaryOp { left, .. } | Expr::AnyOp { left, .. } | Expr::AllOp { left, .. } => left,
            Expr::IsDistinctFrom(left, _) | Expr::IsNotDistinctFrom(left, _) => left,
            Expr::IsNull(expr) | Expr::IsNotNull(expr) | Expr::IsUnknown(expr) | Expr::IsNotUnknown(expr) => {
                expr
            }
            Expr::IsTrue(expr) | Expr::IsNotTrue(expr) | Expr::IsFalse(expr) | Expr::IsNotFalse(expr) => expr,
            Expr::IsJson { expr, .. } | Expr::IsNormalized { expr, .. } | Expr::RLike { expr, .. } => expr,
            Expr::Like { expr, .. } | Expr::ILike { expr, .. } | Expr::SimilarTo { expr, .. } => expr,
            Expr::In { expr, .. } | Expr::Between { expr, .. } | Expr::UnaryOp { expr, .. } => expr,
            Expr::Cast { expr, .. } | Expr::Convert { expr, .. } | Expr::Collate { expr, .. } => expr,
            Expr::Extract { expr, .. } | Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } => expr,
            Expr::Position { expr, .. } | Expr::Substring { expr, .. } | Expr::Trim { expr, .. } => expr,
            Expr::Overlay { expr, .. } | Expr::Nested(expr) | Expr::AtTimeZone { timestamp: expr, .. } => {
                expr
            }
            Expr::CompoundFieldAccess { root, .. } | Expr::JsonAccess { value: root, .. } => root,
            _ => return None,
        };
    }
}

fn query_span(mut body: &ast::SetExpr) -> Option<Span> {
    loop {
        body = match body {
            ast::SetExpr::Select(select) => return Some(select.select_token.0.span),
            ast::SetExpr::Query(query) => &query.body,
            ast::SetExpr::SetOperation { left, .. } => left,
            _ => return None,
        };
    }
}
