//! Finds the tables whose UPDATEs and DELETEs PostgreSQL refuses while a publication has them.

use millstream_sdk::Result;
use postgres_client::Connection;

use crate::table::IDENTITY_INDEX;

pub(crate) struct Hazard {
    /// The table's name in SQL. The cause may lie in one of its partitions.
    pub(crate) table: String,
    pub(crate) cause: String,
    pub(crate) remedy: String,
}

/// Returns the query for [`hazards`]. Its column `root` is the table.
pub(crate) fn query(tables: &str) -> String {
    format!(
        "WITH RECURSIVE tree (root, oid) AS (SELECT oid, oid FROM pg_class WHERE oid IN ({tables}) UNION ALL \
           SELECT root, inhrelid FROM tree JOIN pg_class c USING (oid) JOIN pg_inherits ON inhparent = c.oid \
           WHERE c.relkind = 'p') \
         SELECT DISTINCT ON (root) root::regclass, c.oid::regclass, c.relreplident FROM tree JOIN pg_class c USING (oid) \
         WHERE c.relkind = 'r' AND CASE c.relreplident WHEN 'n' THEN true \
           WHEN 'f' THEN EXISTS ( \
             SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated = 'v' AND NOT attisdropped) \
           ELSE NOT EXISTS (SELECT FROM pg_index i WHERE {IDENTITY_INDEX}) END"
    )
}

/// Returns at most one hazard for each table. `tables` is a list of OIDs, or a query for them. No table is locked.
pub(crate) fn hazards(sql: &mut Connection, tables: &str) -> Result<Vec<Hazard>> {
    let rows = sql.query(&query(tables))?;
    let mut found = Vec::new();
    for row in rows {
        let table = row.text(0).to_owned();
        let leaf = row.text(1);
        let subject = if leaf == table { "it".to_owned() } else { format!("its partition {leaf}") };
        let alter = format!("ALTER TABLE {leaf} REPLICA IDENTITY");
        let cause = match row.text(2) {
            "f" => "a virtual generated column and REPLICA IDENTITY FULL",
            "d" => "no primary key that identifies its rows",
            _ => "no replica identity",
        };
        let remedy = match row.text(2) {
            "f" => {
                format!("Replace the column with a stored one, or use a primary key and run: {alter} DEFAULT")
            }
            "d" => format!("Add a primary key that is not deferrable, or run: {alter} FULL"),
            _ => format!("Use a primary key and REPLICA IDENTITY DEFAULT, or run: {alter} FULL"),
        };
        found.push(Hazard { table, cause: format!("{subject} has {cause}"), remedy });
    }
    Ok(found)
}
