//! Copies rows whose keys are equal for PostgreSQL but spelled differently, like 5 and 5.0, or `A` and `a` as `citext`.
//!
//! Each spelling has its own partition, so only its own changes are in order. The sink therefore keeps a row for each
//! spelling. The table has room for one of them, and the others wait on a shelf in the table of offsets. The source has
//! deleted all but one, so the right one remains when those deletes have arrived.

use std::collections::BTreeMap;
use std::rc::Rc;

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Failure, Kind, Row, literal};

use crate::batch::{Batch, Shape, Step, Verb, reshape};
use crate::change::Key;
use crate::epochs::{key_hash, scope};
use crate::progress::SHELVED_ROW;
use crate::statements::key_list;
use crate::table::{BASE_TYPE, Table};
use crate::ties::GRANT;
use crate::transaction::Database;

/// The first half of the advisory locks that let one member at a time write a table with such keys.
const LOCK_CLASS: i32 = 1_835_625_581;

/// How the server compares the values of a column.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The type and the collation, in SQL.
    cast: String,
    equals: String,
    has_spellings: bool,
    is_hashable: bool,
}

/// Writes the statements for the shelf of one table.
#[derive(Debug)]
pub(crate) struct Shelf {
    table: Rc<Table>,
    /// The table for statements on existing rows.
    target: String,
    offsets: String,
    /// The group and the table, as a literal.
    scope: String,
}

impl Comparison {
    /// Returns one for each column, or none if each key has only one spelling.
    pub(crate) fn load(connection: &mut Connection, oid: u32, table: &Table) -> Result<Vec<Self>, Failure> {
        let rows = connection.query(&format!(
            "SELECT pg_catalog.format_type(atttypid, atttypmod) \
                 || coalesce(' COLLATE ' || collnamespace::regnamespace || '.' || pg_catalog.quote_ident(collname), ''), \
               CASE WHEN b.typname = 'citext' AND t.typcategory <> 'A' \
                 THEN 'OPERATOR(' || b.typnamespace::regnamespace || '.=)' ELSE '=' END, \
               collisdeterministic IS FALSE OR b.typtype IN ('c', 'r', 'm') \
                 OR b.typname IN ('citext', 'float4', 'float8', 'interval', 'jsonb') \
                 OR b.typname IN ('numeric', 'bpchar') AND modifier < 0, \
               b.typtype = 'b' \
             FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = atttypid \
               LEFT JOIN pg_catalog.pg_collation c ON c.oid = attcollation, \
               LATERAL ({BASE_TYPE}) resolved JOIN pg_catalog.pg_type b ON b.oid = base \
             WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
        ))?;
        if rows.len() != table.columns.len() {
            return Err(Failure::new(Kind::Retry, format!("the table {} is being altered", table.quoted)));
        }
        let read = |row: &Row| Self {
            cast: row.text(0).to_owned(),
            equals: row.text(1).to_owned(),
            has_spellings: row.flag(2),
            is_hashable: row.flag(3),
        };
        let all: Vec<Self> = rows.iter().map(read).collect();
        Ok(if table.key.iter().any(|place| all[*place].has_spellings) { all } else { Vec::new() })
    }
}

/// Gives a shelf to the steps of each table in which two spellings meet. The locks are taken in the order of the names.
pub(crate) fn plan(database: &mut Database<'_>, batch: &mut Batch, messages: &[Message]) -> Result<()> {
    let Database { connection, offsets, .. } = database;
    let mut tables: BTreeMap<String, Vec<&mut [Step]>> = BTreeMap::new();
    for run in batch.steps.chunk_by_mut(Step::has_shape_of) {
        if is_concerned(&run[0].shape, &messages[run[0].record]) {
            tables.entry(run[0].shape.table.quoted.clone()).or_default().push(run);
        }
    }
    for (name, runs) in tables {
        let shape = &runs[0][0].shape;
        let shelf = Rc::new(Shelf {
            table: Rc::clone(&shape.table),
            target: shape.target(),
            offsets: offsets.table.clone(),
            scope: literal(&scope(offsets, &name)),
        });
        let steps = runs.iter().flat_map(|run| run.iter()).filter(|step| step.shape.verb != Verb::Truncate);
        let keys: Vec<String> = steps.map(|step| key_values(step, &batch.lines)).collect();
        if shelf.lock_and_look(connection, &keys)? {
            for run in runs {
                reshape(run, |shape| shape.shelf = Some(Rc::clone(&shelf)));
            }
        }
    }
    Ok(())
}

/// A source deletes an old spelling only if it has the same key as the copy.
fn is_concerned(Shape { table, verb, is_captured, .. }: &Shape, message: &Message) -> bool {
    if table.comparisons.is_empty() || !is_captured || *verb == Verb::Insert {
        return false;
    }
    let Some(Key::Fields(fields, _)) = Key::read(message) else { return *verb == Verb::Truncate };
    fields.len() == table.key.len()
        && fields.iter().all(|(name, _)| table.place(name, 0).is_some_and(|place| table.key.contains(&place)))
}

/// Returns the key of the row that a step changes, as `(VALUE,…)`.
fn key_values(step: &Step, lines: &str) -> String {
    let [_, key, _] = step.parts(lines);
    key_list(&key)
}

impl Shelf {
    /// Returns true if the shelf has rows, or if one of these keys has a second spelling among them or in the table.
    fn lock_and_look(&self, connection: &mut Connection, keys: &[String]) -> Result<bool> {
        let Self { table, target, offsets, scope } = self;
        connection.execute(&format!(
            "SELECT pg_catalog.pg_advisory_xact_lock({LOCK_CLASS}, pg_catalog.hashtext({scope})); SAVEPOINT look"
        ))?;
        let mut sql = format!("SELECT EXISTS (SELECT FROM {offsets} WHERE {})", self.entries());
        if !keys.is_empty() {
            let names = table.names(&table.key);
            sql += &format!(
                " OR EXISTS (WITH millstream_keys AS {} SELECT FROM (TABLE millstream_keys UNION ALL \
                   SELECT found.* FROM millstream_keys other, \
                     LATERAL (SELECT {names} FROM {target} target WHERE {} LIMIT 1) found) spelled \
                 GROUP BY {names} HAVING min(ROW({names})::text COLLATE \"C\") <> max(ROW({names})::text COLLATE \"C\"))",
                self.typed(&keys.join(",")),
                self.has_equal_key()
            );
        }
        match connection.query(&sql) {
            Ok(rows) => Ok(rows.iter().any(|row| row.flag(0))),
            Err(failure) if failure.code.is_empty() => Err(failure.into()),
            // A key may be invalid, which its own step will show.
            Err(_) => Ok(connection.execute("ROLLBACK TO look").map(|_| true)?),
        }
    }

    /// Returns the statements after which a step finds the row with its own spelling, or none.
    pub(crate) fn before(&self, step: &Step, lines: &str) -> String {
        let Self { table, offsets, scope, .. } = self;
        if step.shape.verb == Verb::Truncate {
            let journal = step.shape.journal.as_ref();
            let is_older = journal.map_or("true".to_owned(), |journal| journal.is_older("shelf.topic"));
            return format!("DELETE FROM {offsets} shelf WHERE {} AND {is_older};", self.entries());
        }
        let key = self.typed(&key_values(step, lines));
        let hash = key_hash(table);
        let family = self.family();
        let own = format!("(progress_key, topic) = (SELECT {family}, {hash} FROM {key} target)");
        if step.shape.verb == Verb::Delete {
            return format!("DELETE FROM {offsets} WHERE {own};");
        }
        let rival = self.rows(&key, "<>");
        if table.ties.cascade && !step.shape.is_replica {
            let reason = literal(&format!(
                "the table {} has this key in another spelling, and ON DELETE of a foreign key could destroy other \
                 rows. Capture all tables to one topic with one partition, or set `replica: true`, and {GRANT}",
                table.quoted
            ));
            let block = format!(
                "BEGIN IF EXISTS (SELECT FROM {rival}) THEN RAISE SQLSTATE '42000' USING MESSAGE = {reason}; END IF; END"
            );
            return format!("DO {};", literal(&block));
        }
        // A cast to text would drop the spaces at the end of a `bpchar`.
        let fields = table.columns.iter().map(|column| {
            format!(
                "{}, CASE WHEN {1}::text IS NOT NULL THEN pg_catalog.format('%s', {1}) COLLATE \"C\" END",
                literal(&column.name),
                column.quoted
            )
        });
        format!(
            "WITH taken AS (DELETE FROM {rival} RETURNING *) \
             INSERT INTO {offsets} (progress_key, topic, partition, consumer_group, next_offset, refused) \
             SELECT {family}, {hash}, {SHELVED_ROW}, {scope}, 0, pg_catalog.jsonb_object(ARRAY[{}])::text \
             FROM taken target ON CONFLICT (progress_key, topic, partition) DO UPDATE SET refused = excluded.refused;{}",
            fields.collect::<Vec<_>>().join(", "),
            self.put_back(&own)
        )
    }

    /// Returns the statement that deletes the step's row, and none with another spelling.
    pub(crate) fn delete(&self, step: &Step, lines: &str) -> String {
        format!("DELETE FROM {}", self.rows(&self.typed(&key_values(step, lines)), "="))
    }

    /// Returns the statement that fills the room that a step has left.
    pub(crate) fn after(&self, step: &Step, lines: &str) -> String {
        match step.shape.verb {
            Verb::Upsert => String::new(),
            Verb::Truncate => self.put_back(&self.entries()),
            _ => {
                let key = self.typed(&key_values(step, lines));
                self.put_back(&format!("progress_key = (SELECT {} FROM {key} target)", self.family()))
            }
        }
    }

    /// Returns the statement that moves the entries with this condition to the table, as far as it has room.
    fn put_back(&self, condition: &str) -> String {
        let Self { table, target, offsets, .. } = self;
        let fields = table.columns.iter().zip(&table.comparisons).map(|(column, Comparison { cast, .. })| {
            format!("(shelf.refused::jsonb ->> {})::{cast} AS {}", literal(&column.name), column.quoted)
        });
        let stored: Vec<usize> =
            (0..table.columns.len()).filter(|place| !table.columns[*place].is_generated).collect();
        format!(
            "WITH millstream_rows AS (SELECT DISTINCT ON ({}) * FROM (SELECT progress_key AS millstream_family, \
                 topic AS millstream_hash, {} FROM {offsets} shelf WHERE {condition} OFFSET 0) other \
               WHERE NOT EXISTS (SELECT FROM {target} target WHERE {})), \
             removed AS (DELETE FROM {offsets} \
               WHERE (progress_key, topic) IN (SELECT millstream_family, millstream_hash FROM millstream_rows)) \
             INSERT INTO {} ({names}) OVERRIDING SYSTEM VALUE SELECT {names} FROM millstream_rows;",
            table.names(&table.key),
            fields.collect::<Vec<_>>().join(", "),
            self.has_equal_key(),
            table.quoted,
            names = table.names(&stored)
        )
    }

    /// Returns the table and the condition for its row with an equal key, whose spelling is `=` or `<>`.
    fn rows(&self, key: &str, operator: &str) -> String {
        format!(
            "{} target WHERE EXISTS (SELECT FROM {key} other WHERE {}) \
             AND {hash} {operator} (SELECT {hash} FROM {key} target)",
            self.target,
            self.has_equal_key(),
            hash = key_hash(&self.table)
        )
    }

    fn entries(&self) -> String {
        format!("partition = {SHELVED_ROW} AND consumer_group = {}", self.scope)
    }

    /// Returns the SQL for a name that all spellings of the key of `target` share. Other keys may share it, too.
    fn family(&self) -> String {
        let parts = self.list_key(", ", |name, comparison| match comparison {
            Comparison { has_spellings: false, .. } => format!("pg_catalog.hashtext(target.{name}::text)"),
            Comparison { is_hashable: true, .. } => format!("pg_catalog.hash_array(ARRAY[target.{name}])"),
            _ => "0".to_owned(),
        });
        format!("{} || ARRAY[{parts}]::text", self.scope)
    }

    /// Returns a subquery that gives the names and the types of the key to a list of values.
    fn typed(&self, values: &str) -> String {
        let columns =
            self.list_key(", ", |name, Comparison { cast, .. }| format!("{name}::{cast} AS {name}"));
        format!("(SELECT {columns} FROM (VALUES {values}) given ({}))", self.table.names(&self.table.key))
    }

    fn has_equal_key(&self) -> String {
        self.list_key(" AND ", |name, Comparison { equals, .. }| {
            format!("target.{name} {equals} other.{name}")
        })
    }

    fn list_key(&self, separator: &str, item: impl Fn(&str, &Comparison) -> String) -> String {
        let Table { key, columns, comparisons, .. } = &*self.table;
        key.iter()
            .map(|place| item(&columns[*place].quoted, &comparisons[*place]))
            .collect::<Vec<_>>()
            .join(separator)
    }
}
