//! The tables of a source and the refusal of a sink, in a component.

pub use super::bindings::copier as bindings;
pub use bindings::export_copier_world;
pub use bindings::exports::millstream::copies::tables::{Column, Feed, Guest, Table};

use crate::run::copies;

/// Converts the tables of a source for the host.
pub fn tables(tables: Vec<copies::Table>) -> Vec<Table> {
    tables.into_iter().map(|copies::Table { schema, name, topic }| Table { schema, name, topic }).collect()
}

/// Converts the host's table for a source.
pub fn table(Table { schema, name, topic }: Table) -> copies::Table {
    copies::Table { schema, name, topic }
}

/// Converts the columns of a table for the host.
pub fn columns(columns: Vec<copies::Column>) -> Vec<Column> {
    let converted = |copies::Column { name, sql_type, is_key }| Column { name, sql_type, is_key };
    columns.into_iter().map(converted).collect()
}

/// Converts the host's feeds for a sink.
pub fn feeds(feeds: Vec<Feed>) -> Vec<copies::Feed> {
    let converted = |Feed { table: Table { schema, name, topic }, sequence, other_sink }| copies::Feed {
        table: copies::Table { schema, name, topic },
        sequence,
        other_sink,
    };
    feeds.into_iter().map(converted).collect()
}
