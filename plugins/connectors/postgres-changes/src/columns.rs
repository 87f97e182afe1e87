//! The columns of a table's records, for SQL stages. Nothing here changes the database.

use millstream_sdk::run::copies::{self, Column};
use millstream_sdk::{Error, Result};
use postgres_client::{Connection, Row};

use crate::catalog::FIRST_USER_OID;
use crate::config::Config;
use crate::names;
use crate::table::Table;

pub(crate) fn columns(asked: &copies::Table, config: &Config) -> Result<Vec<Column>> {
    let place = names::captured(config).iter().position(|table| table == asked);
    let place = place.ok_or_else(|| Error::stop(format!("table {} is not captured", asked.name)))?;
    let mut sql = Connection::open(&config.connection)?;
    let table = Table::describe(&mut sql, config, &config.tables[place])?;
    // Domains lead to their base types. A user's type gets its schema, so that it can't pass for a built-in one.
    let rows = sql.query(&format!(
        "WITH RECURSIVE typed (place, name, oid, modifier) AS ( \
           SELECT attnum, attname, atttypid, atttypmod FROM pg_attribute \
           WHERE attrelid = {} AND attnum > 0 AND NOT attisdropped UNION ALL \
           SELECT place, name, typbasetype, typtypmod FROM typed JOIN pg_type USING (oid) WHERE typtype = 'd') \
         SELECT name, CASE WHEN typoutput = 'pg_catalog.array_out'::regproc THEN 'jsonb' \
           WHEN oid >= {FIRST_USER_OID} THEN format('%s.%I', typnamespace::regnamespace, typname) \
           WHEN typname = 'json' THEN 'jsonb' WHEN typname = 'oid' THEN 'bigint' WHEN typname = 'char' THEN 'text' \
           WHEN typname = 'bpchar' AND modifier < 0 THEN 'character without a length' \
           WHEN typname IN ('numeric', 'varchar', 'bpchar') THEN format_type(oid, modifier) \
           ELSE format_type(oid, NULL) END \
         FROM typed JOIN pg_type USING (oid) WHERE typtype <> 'd' ORDER BY place",
        table.oid
    ))?;
    let column = |row: &Row| {
        let found =
            table.columns.iter().find(|of| of.name == row.text(0) && !table.exclude.contains(&of.name))?;
        Some(Column { name: found.name.clone(), sql_type: row.text(1).to_owned(), is_key: found.is_key })
    };
    Ok(rows.iter().filter_map(column).collect())
}
