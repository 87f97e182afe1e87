//! Finds columns by their names.

use millstream_sql_program::Formula;
use millstream_sql_scalar::{Place, SqlError, Typed, did_you_mean, folded};
use millstream_sql_value::{Expr, Type};
use sqlparser::ast::{self, Ident};

use crate::syntax::{Result, dotted, refuse};
use crate::tree::Id;

#[derive(Clone)]
pub(super) struct Item {
    /// Its alias, or the name of its topic.
    pub(super) table: String,
    pub(super) name: String,
    pub(super) id: Id,
    pub(super) ty: Type,
    pub(super) visibility: Visibility,
    /// A literal without a type, which a UNION can still give one.
    pub(super) literal: Option<Expr>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    Shown,
    /// USING has merged it, so it needs the name of its table.
    Merged,
    /// `*` leaves it out.
    Hidden,
}

impl Item {
    pub(super) fn new(name: &str, id: Id, ty: Type) -> Self {
        Self {
            table: String::new(),
            name: name.to_owned(),
            id,
            ty,
            visibility: Visibility::Shown,
            literal: None,
        }
    }

    pub(super) fn typed(&self) -> Typed {
        Typed { expr: Expr::Column(self.id), ty: self.ty }
    }

    /// The topic `shop.orders` is also called `orders`.
    pub(super) fn is_of(&self, table: &str) -> bool {
        self.table.strip_suffix(table).is_some_and(|start| start.is_empty() || start.ends_with('.'))
    }
}

pub(super) fn formula(expr: Expr, text: &dyn std::fmt::Display) -> Formula {
    Formula { expr, label: format!("{:.100}", text.to_string()) }
}

/// A name without quotes also finds a column that differs in case, as the fields of JSON often do.
pub(super) fn find<'i>(items: &'i [Item], parts: &[Ident]) -> Result<Option<&'i Item>> {
    let Some((last, table)) = parts.split_last() else { return Ok(None) };
    let name = folded(last);
    let (table, _) = dotted(table);
    let is_visible = |item: &&Item| {
        if table.is_empty() { item.visibility != Visibility::Merged } else { item.is_of(&table) }
    };
    let mut found: Vec<&Item> =
        items.iter().filter(|item| item.name.eq_ignore_ascii_case(&name)).filter(is_visible).collect();
    if last.quote_style.is_some() || found.iter().any(|item| item.name == name) {
        found.retain(|item| item.name == name);
    }
    if found.iter().any(|item| item.id != found[0].id) {
        let (whole, place) = dotted(parts);
        let error = SqlError::new(place, format!("column {whole:?} is ambiguous"));
        return Err(error.remedy("put the name or alias of its table before it, or rename it with AS"));
    }
    Ok(found.first().copied())
}

pub(super) fn require<'i>(items: &'i [Item], parts: &[Ident]) -> Result<&'i Item> {
    find(items, parts)?.ok_or_else(|| missing(items, parts))
}

pub(super) fn missing(items: &[Item], parts: &[Ident]) -> SqlError {
    const LISTED_MAX: usize = 20;
    let (whole, place) = dotted(parts);
    let (table, _) = dotted(&parts[..parts.len() - 1]);
    let name = folded(&parts[parts.len() - 1]);
    let items_of_table = || items.iter().filter(|item| table.is_empty() || item.is_of(&table));
    if items.iter().any(|item| item.name == table && item.ty == Type::Jsonb) {
        return missing_table(items, &table, place)
            .remedy(format!("for a field of that column, write {table}->>'{name}'"));
    }
    if !table.is_empty() && items_of_table().next().is_none() {
        return missing_table(items, &table, place);
    }
    let shown = items_of_table().filter(|item| item.visibility != Visibility::Hidden).take(LISTED_MAX);
    let shown: Vec<&str> = shown.map(|item| item.name.as_str()).collect();
    let remedy = did_you_mean(&name, items_of_table().map(|item| item.name.as_str()))
        .or_else(|| (!shown.is_empty()).then(|| format!("the columns are {}", shown.join(", "))));
    SqlError { place, message: format!("column {whole:?} does not exist"), remedy }
}

pub(super) fn missing_table(items: &[Item], table: &str, place: Place) -> SqlError {
    let remedy = did_you_mean(table, items.iter().map(|item| item.table.as_str()));
    SqlError { place, message: format!("FROM has no table {table:?}"), remedy }
}

pub(super) fn rename(items: &mut Vec<Item>, alias: &ast::TableAlias) -> Result<()> {
    let (table, place) = dotted([&alias.name]);
    let has_types = alias.columns.iter().any(|column| column.data_type.is_some());
    refuse(place, &[(alias.at.is_some(), "AT"), (has_types, "a type in an alias")])?;
    items.retain(|item| item.visibility != Visibility::Merged);
    let mut names = alias.columns.iter();
    for item in items {
        item.table.clone_from(&table);
        if item.visibility == Visibility::Shown
            && let Some(column) = names.next()
        {
            item.name = folded(&column.name);
        }
    }
    names
        .next()
        .map_or(Ok(()), |_| Err(SqlError::new(place, format!("{table:?} has fewer columns than its alias"))))
}
