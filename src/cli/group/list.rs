//! `millstream group list`.

use serde::Serialize;

use crate::kafka::connection::Connection;
use crate::kafka::groups::groups;
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, or_dash};

#[derive(Serialize)]
struct Row {
    group: String,
    state: String,
    protocol_type: String,
    /// `classic` or `consumer`.
    group_type: String,
    /// None if the coordinator does not describe the group.
    members: Option<usize>,
}

pub(super) fn run(connection: &Connection, output: &mut Output) -> Result<(), Failure> {
    let groups = groups(connection, &Cluster::connect(connection)?, None)?;
    let rows = groups.into_iter().map(|group| Row {
        members: group.refusal.is_none().then_some(group.members.len()),
        group: group.name,
        group_type: group.group_type,
        state: group.state,
        protocol_type: group.protocol_type,
    });
    let rows: Vec<Row> = rows.collect();
    let mut table = Table::new(["GROUP", "STATE", "TYPE", "MEMBERS", "PROTOCOL"]);
    for row in &rows {
        table.row([&row.group, &row.state, &row.protocol_type, &or_dash(row.members), &row.group_type]);
    }
    output.result(&rows, table)
}
