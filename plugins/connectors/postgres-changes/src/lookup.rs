//! Asks the database about a change: whether the snapshot has reached its row, and for values that the change lacks.

use std::cmp::Ordering;

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, Kind, Row, identifier, literal};

use crate::layout::Layout;
use crate::pgoutput::Value;
use crate::position::{Bound, READ_AGAIN, Read};
use crate::replication::explain;
use crate::table::Table;

/// The most times that the source waits 10 ms for a commit to become visible, before it starts over.
const COMMIT_WAITS_MAX: u32 = 1000;
const UNDEFINED_COLUMN: &str = "42703";

/// Returns true if the snapshot has reached the row with this key.
pub(crate) fn is_reached(
    sql: &mut Connection,
    read: &Read,
    layout: &Layout,
    row: &[Value<'_>],
) -> Result<bool> {
    let Read::UpTo(bounds) = read else { return Ok(*read == Read::All) };
    let mut key = Vec::new();
    for bound in bounds {
        let at = layout.columns.iter().position(|column| column.name == bound.column);
        let Some(Value::Text(text)) = at.map(|at| row[at]) else {
            let label = &layout.label;
            return Err(Error::stop(format!(
                "table {label}: its key has changed during its snapshot. {READ_AGAIN}"
            )));
        };
        key.push(String::from_utf8_lossy(text));
    }
    // Only the server knows the order of other types, and that of a collation.
    let orders = bounds.iter().zip(&key).map(|(bound, text)| match bound.cast.as_str() {
        "smallint" | "integer" | "bigint" => Some(text.parse::<i64>().ok()?.cmp(&bound.value.parse().ok()?)),
        "uuid" => Some(str::cmp(text, &bound.value)),
        _ => None,
    });
    match orders.into_iter().find(|order| *order != Some(Ordering::Equal)) {
        None => Ok(true),
        Some(Some(order)) => Ok(order == Ordering::Less),
        Some(None) => {
            let left = constants(bounds, key.iter().map(|text| &**text));
            Ok(sql.row(&format!("SELECT {left} <= {}", last_key(bounds)))?.flag(0))
        }
    }
}

/// Returns the last key that was read, as a row in SQL.
pub(crate) fn last_key(bounds: &[Bound]) -> String {
    constants(bounds, bounds.iter().map(|bound| bound.value.as_str()))
}

/// Lets a session find the operators by which the table's index orders its key. Without them,
/// it would compare a type of an extension as text.
pub(crate) fn find_operators(sql: &mut Connection, table: &Table) -> Result<()> {
    if table.key.iter().all(|column| column.operators == "pg_catalog") {
        return Ok(());
    }
    let current = sql.query("SELECT quote_ident(unnest(current_schemas(false)))")?;
    let more = table.key.iter().map(|column| column.operators.as_str());
    let path: Vec<&str> = current.iter().map(|row| row.text(0)).chain(more).collect();
    Ok(sql.set(&[("search_path", &path.join(", "))])?)
}

/// Reads the current values of the columns at these places of a row. Returns `None` if the row is gone, or has another
/// key by now: a later change then says so. A column that was dropped or renamed since the change is NULL.
pub(crate) fn current_values(
    sql: &mut Connection,
    table: &Table,
    layout: &Layout,
    row: &[Value<'_>],
    places: &[usize],
) -> Result<Option<Row>> {
    let name = |at: usize| identifier(&layout.columns[at].name);
    let mut conditions = Vec::new();
    for field in &layout.key {
        let Value::Text(text) = row[field.at] else { return Ok(None) };
        conditions.push(format!("{} = {}", name(field.at), literal(&String::from_utf8_lossy(text))));
    }
    let rest = format!("FROM {} WHERE {}", table.in_sql(), conditions.join(" AND "));
    let mut columns: Vec<_> = places.iter().map(|at| name(*at)).collect();
    let mut found = sql.query(&format!("SELECT {} {rest}", columns.join(", ")));
    if found.as_ref().is_err_and(|failure| failure.code == UNDEFINED_COLUMN) {
        let left = sql.query(&format!("SELECT attname FROM pg_attribute WHERE attrelid = {}", table.oid))?;
        for column in
            columns.iter_mut().filter(|column| !left.iter().any(|row| identifier(row.text(0)) == **column))
        {
            "NULL".clone_into(column);
        }
        found = sql.query(&format!("SELECT {} {rest}", columns.join(", ")));
    }
    match found {
        Ok(mut rows) => Ok(rows.pop()),
        // The key was altered since the change, which the source finds in the catalog.
        Err(failure) if failure.code == UNDEFINED_COLUMN || failure.kind == Kind::BadRow => Ok(None),
        Err(failure) => {
            Err(explain(failure, &format!("can't read an unchanged value of {}", layout.label)).into())
        }
    }
}

/// Waits until queries see a transaction. The slot sends it as soon as its commit is in the WAL, which is earlier.
pub(crate) fn await_commit(sql: &mut Connection, id: u32) -> Result<()> {
    let query = format!("SELECT pg_sleep(0.01) FROM pg_stat_activity WHERE backend_xid = '{id}'");
    for _ in 0..COMMIT_WAITS_MAX {
        if sql.query(&query)?.is_empty() {
            return Ok(());
        }
    }
    Err(Error::retry(format!(
        "the transaction {id} is not visible yet: it may be waiting for a synchronous standby"
    )))
}

fn constants<'a>(bounds: &[Bound], values: impl Iterator<Item = &'a str>) -> String {
    let typed: Vec<_> =
        bounds.iter().zip(values).map(|(bound, text)| format!("{}::{}", literal(text), bound.cast)).collect();
    format!("({})", typed.join(", "))
}
