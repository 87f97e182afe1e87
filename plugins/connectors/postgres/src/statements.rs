//! Writes steps as SQL, in their order. Neighbours of the same shape share a statement, and many statements share a
//! message to the server.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::rc::Rc;

use postgres_client::literal;

use crate::batch::{Pairs, Shape, Step, Verb};
use crate::epochs::key_hash;
use crate::spellings::Shelf;
use crate::table::Table;
use crate::ties::{AS_REPLICA, AS_USUAL};
use crate::value::push_literal;

/// Fewer rows are inserted without COPY, which needs two round trips.
const COPY_ROWS_MIN: usize = 32;
/// Fewer rows are upserted without an attempt to COPY them, which saves little and may leave an error in the server's log.
const ATTEMPT_ROWS_MIN: usize = 500;
/// The most rows of a statement other than COPY.
const ROWS_MAX: usize = 1000;
/// The same for a DELETE with a key of several columns, which the server plans as one condition for each row.
const CONDITIONS_MAX: usize = 50;
/// A message ends after the statement that reaches this size.
const SQL_BYTES: usize = 128 * 1024;

/// One message to the server. Its answer has the index of each record whose row is missing for an update. With a
/// second column, the row exists, but its identity column can't be changed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request<'b> {
    pub(crate) sql: String,
    /// The data, if the statement is a COPY.
    pub(crate) copied: Option<&'b str>,
    /// True if the COPY stands for upserts. It fails if one of their rows exists.
    pub(crate) is_attempt: bool,
}

/// The requests for some steps of a batch.
pub(crate) struct Requests<'b> {
    pub(crate) steps: &'b [Step],
    pub(crate) lines: &'b str,
    /// True if upserts may be attempted as a COPY, which is some times faster.
    pub(crate) may_attempt: bool,
}

impl<'b> Iterator for Requests<'b> {
    type Item = Request<'b>;

    fn next(&mut self) -> Option<Request<'b>> {
        let mut request = Request { sql: String::new(), copied: None, is_attempt: false };
        while let Some(first) =
            self.steps.first().filter(|_| request.sql.len() < SQL_BYTES && request.copied.is_none())
        {
            let copied = self.copied_steps(&first.shape);
            let (steps, rest) =
                self.steps.split_at(copied.unwrap_or_else(|| self.shared_steps(&first.shape)));
            let Shape { table, verb, columns, sets_role, shelf, .. } = &*first.shape;
            let sql = &mut request.sql;
            // The client reads no rows before a COPY, so that gets a request of its own.
            if copied.is_some() && !sql.is_empty() {
                break;
            }
            if *sets_role {
                sql.push_str(AS_REPLICA);
            }
            if copied.is_none() {
                steps.iter().for_each(|step| self.check_pinned(sql, step));
            }
            sql.push_str(&self.shelve(steps, Shelf::before));
            match verb {
                _ if copied.is_some() => {
                    _ = write!(sql, "COPY {} ({}) FROM STDIN", table.quoted, table.names(columns));
                    request.copied = Some(&self.lines[first.line.start..steps[steps.len() - 1].line.end]);
                    request.is_attempt = *verb == Verb::Upsert;
                }
                Verb::Insert if columns.is_empty() => {
                    _ = write!(sql, "INSERT INTO {} DEFAULT VALUES", table.quoted)
                }
                Verb::Upsert if sets_fixed_column(&first.shape) => self.update(sql, first),
                Verb::Insert | Verb::Upsert => self.insert(sql, steps),
                Verb::Merge | Verb::Update => self.update(sql, first),
                Verb::Delete if shelf.is_some() => sql.push_str(&self.shelve(steps, Shelf::delete)),
                Verb::Delete => {
                    _ = write!(
                        sql,
                        "DELETE FROM {} WHERE ({}) IN (",
                        first.shape.target(),
                        table.names(columns)
                    );
                    self.rows(sql, steps);
                    sql.push(')');
                }
                Verb::Truncate => truncate(sql, steps),
            }
            sql.push(';');
            self.keep_journal(sql, steps);
            sql.push_str(&self.shelve(steps, Shelf::after));
            if *sets_role {
                sql.push_str(AS_USUAL);
            }
            self.steps = rest;
        }
        (!request.sql.is_empty()).then_some(request)
    }
}

impl<'b> Requests<'b> {
    /// Returns the number of steps in the next statement, if that is a COPY.
    fn copied_steps(&self, shape: &Rc<Shape>) -> Option<usize> {
        let rows_min = match shape.verb {
            _ if !shape.table.takes_copy || shape.table.is_row_by_row || shape.columns.is_empty() => {
                return None;
            }
            Verb::Insert => COPY_ROWS_MIN,
            Verb::Upsert if self.may_attempt && shape.shelf.is_none() => ATTEMPT_ROWS_MIN,
            _ => return None,
        };
        // The lines of a COPY must follow each other.
        let mut end = self.steps[0].line.start;
        let alike = self.steps.iter().take_while(|step| Rc::ptr_eq(&step.shape, shape) && !step.is_update);
        let count =
            alike.take_while(|step| std::mem::replace(&mut end, step.line.end) == step.line.start).count();
        (count >= rows_min).then_some(count)
    }

    /// Returns the number of steps in any other statement.
    fn shared_steps(&self, shape: &Rc<Shape>) -> usize {
        let Shape { table, verb, columns, .. } = &**shape;
        let alike = self.steps.iter().take_while(|step| Rc::ptr_eq(&step.shape, shape));
        match verb {
            // Foreign keys are checked at the end of a statement, so their tables are emptied together.
            Verb::Truncate => {
                let is_tied = |shape: &Shape| {
                    shape.verb == Verb::Truncate
                        && shape.table.ties.exist
                        && shape.table.takes_copy
                        && !shape.is_replica
                };
                self.steps.iter().take(ROWS_MAX).take_while(|step| is_tied(&step.shape)).count().max(1)
            }
            _ if table.is_row_by_row || shape.shelf.is_some() || columns.is_empty() => 1,
            Verb::Merge | Verb::Update => 1,
            Verb::Upsert if sets_fixed_column(shape) => 1,
            Verb::Insert => alike.take(ROWS_MAX).count(),
            Verb::Delete => alike.take(if columns.len() == 1 { ROWS_MAX } else { CONDITIONS_MAX }).count(),
            // A statement can update a row only once.
            Verb::Upsert => {
                let mut keys = HashSet::new();
                let count =
                    columns.iter().rposition(|place| table.key.contains(place)).map_or(0, |last| last + 1);
                let key = |step: &Step| -> Vec<&str> {
                    let values = columns.iter().take(count).zip(step.values(self.lines));
                    values.filter(|(place, _)| table.key.contains(place)).map(|(_, value)| value).collect()
                };
                alike.take(ROWS_MAX).take_while(|step| keys.insert(key(step))).count()
            }
        }
    }

    /// Appends a statement that stops the sink if the step would change a pinned column.
    fn check_pinned(&self, sql: &mut String, step: &Step) {
        let Shape { table, verb, pinned, .. } = &*step.shape;
        let (Some(pinned), Verb::Upsert | Verb::Merge | Verb::Update) = (pinned, verb) else { return };
        let [row, old_key, _] = step.parts(self.lines);
        for pair in row.iter().filter(|pair| pinned.columns.contains(&pair.0) && !old_key.contains(pair)) {
            let block = format!(
                "#variable_conflict use_column\n\
                 BEGIN IF EXISTS (SELECT FROM {} WHERE {} AND {} IS NOT NULL AND ({}) IS NOT TRUE) \
                 THEN RAISE SQLSTATE '42000' USING MESSAGE = {}; END IF; END",
                step.shape.target(),
                equations(table, &old_key, " AND "),
                table.columns[pair.0].quoted,
                equations(table, &[*pair], ""),
                literal(&pinned.reason)
            );
            _ = write!(sql, "DO {};", literal(&block));
        }
    }

    /// Returns the statements of the steps that have a shelf.
    fn shelve(&self, steps: &[Step], write: fn(&Shelf, &Step, &str) -> String) -> String {
        steps.iter().filter_map(|step| Some(write(step.shape.shelf.as_ref()?, step, self.lines))).collect()
    }

    /// Appends `(VALUE,…),(VALUE,…)`.
    fn rows(&self, sql: &mut String, steps: &[Step]) {
        for (index, step) in steps.iter().enumerate() {
            sql.push_str(if index == 0 { "(" } else { ",(" });
            push_list(sql, step.values(self.lines));
            sql.push(')');
        }
    }

    fn insert(&self, sql: &mut String, steps: &[Step]) {
        let Shape { table, verb, columns, .. } = &*steps[0].shape;
        _ = write!(
            sql,
            "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE VALUES ",
            table.quoted,
            table.names(columns)
        );
        self.rows(sql, steps);
        if *verb == Verb::Upsert {
            let others = columns.iter().filter(|place| !table.key.contains(place));
            let set: Vec<String> =
                others.map(|place| format!("{0} = excluded.{0}", table.columns[*place].quoted)).collect();
            let action = if set.is_empty() { "NOTHING" } else { "UPDATE SET " };
            _ = write!(sql, " ON CONFLICT ({}) DO {action}{}", table.names(&table.key), set.join(", "));
        }
    }

    fn update(&self, sql: &mut String, step: &Step) {
        let Shape { table, verb, columns, is_replica, .. } = &*step.shape;
        let name = step.shape.target();
        let [row, old_key, key] = step.parts(self.lines);
        let changed = row.iter().copied().filter(|pair| !old_key.contains(pair));
        let (fixed, others): (Pairs<'_>, Pairs<'_>) =
            changed.partition(|(place, _)| table.columns[*place].is_fixed);
        let mut updated = equations(table, &old_key, " AND ");
        let mut existing = equations(table, &key, " AND ");
        if !fixed.is_empty() {
            let is_same = equations(table, &fixed, " AND ");
            let differing = format!("{updated} AND NOT ({is_same})");
            if *is_replica || !table.ties.cascade {
                replace(sql, &step.shape, &row, &differing);
            } else {
                _ = write!(sql, "SELECT {}, true FROM {name} WHERE {differing};", step.record);
                existing = format!("{existing} OR {updated}");
                updated = format!("{updated} AND {is_same}");
            }
        }
        if !others.is_empty() {
            _ = write!(sql, "UPDATE {name} SET {} WHERE {updated};", equations(table, &others, ", "));
        }
        if *verb == Verb::Update {
            _ = write!(sql, "SELECT {}", step.record);
        } else {
            _ = write!(
                sql,
                "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT ",
                table.quoted,
                table.names(columns)
            );
            push_list(sql, row.iter().map(|(_, value)| *value));
        }
        _ = write!(sql, " WHERE NOT EXISTS (SELECT FROM {name} WHERE {existing})");
    }

    /// Appends the statements that note the steps of one statement in their journal.
    fn keep_journal(&self, sql: &mut String, steps: &[Step]) {
        let Shape { table, verb, journal, .. } = &*steps[0].shape;
        match (verb, journal) {
            (Verb::Truncate, _) => {
                sql.extend(steps.iter().filter_map(|step| Some(step.shape.journal.as_ref()?.note_truncate())))
            }
            (_, None) => {}
            (Verb::Insert, Some(journal)) => sql.push_str(&journal.note_inserts()),
            (_, Some(journal)) => {
                let key = |step: &Step| {
                    let [.., key] = step.parts(self.lines);
                    key_list(&key)
                };
                for part in steps.chunks(if table.key.len() == 1 { ROWS_MAX } else { CONDITIONS_MAX }) {
                    sql.push_str(
                        &journal.note_keys(table, &part.iter().map(key).collect::<Vec<_>>().join(",")),
                    );
                }
            }
        }
    }
}

/// Returns true if ON CONFLICT would have to update a column that no UPDATE can set.
fn sets_fixed_column(Shape { table, columns, .. }: &Shape) -> bool {
    columns.iter().any(|place| table.columns[*place].is_fixed && !table.key.contains(place))
}

/// Deletes a row and inserts it with new values. Columns without a value keep theirs.
fn replace(sql: &mut String, shape: &Shape, row: &[(usize, &str)], condition: &str) {
    let table = &shape.table;
    let mut places: Vec<usize> = row.iter().map(|(place, _)| *place).collect();
    let is_kept = |place: &usize| !places.contains(place) && !table.columns[*place].is_generated;
    let kept: Vec<usize> = (0..table.columns.len()).filter(is_kept).collect();
    places.extend(&kept);
    _ = write!(
        sql,
        "WITH replaced AS (DELETE FROM {} WHERE {condition} RETURNING *) \
         INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT ",
        shape.target(),
        table.quoted,
        table.names(&places)
    );
    push_list(sql, row.iter().map(|(_, value)| *value));
    _ = write!(sql, "{}{} FROM replaced;", if kept.is_empty() { "" } else { "," }, table.names(&kept));
}

/// Empties the tables of these steps with one statement. A table without columns does not exist yet.
fn truncate(sql: &mut String, steps: &[Step]) {
    for (index, step) in steps.iter().enumerate() {
        let Shape { table, journal, .. } = &*step.shape;
        let name = step.shape.target();
        let statement = match journal {
            _ if table.columns.is_empty() => continue,
            Some(journal) if journal.has_entries => {
                format!("DELETE FROM {name} target WHERE {}", journal.is_older(&key_hash(table)))
            }
            _ if table.ties.exist || !table.takes_copy => format!("DELETE FROM {name}"),
            _ => format!("TRUNCATE {name}"),
        };
        if index + 1 == steps.len() {
            sql.push_str(&statement);
        } else {
            _ = write!(sql, "{} emptied_{index} AS ({statement}) ", if index == 0 { "WITH" } else { "," });
        }
    }
}

fn equations(table: &Table, pairs: &[(usize, &str)], separator: &str) -> String {
    let equation = |(place, value): &(usize, &str)| {
        let mut equation = format!("{} = ", table.columns[*place].quoted);
        push_literal(&mut equation, value);
        equation
    };
    pairs.iter().map(equation).collect::<Vec<_>>().join(separator)
}

fn push_list<'v>(sql: &mut String, values: impl Iterator<Item = &'v str>) {
    for (index, value) in values.enumerate() {
        if index > 0 {
            sql.push(',');
        }
        push_literal(sql, value);
    }
}

pub(crate) fn key_list(key: &Pairs<'_>) -> String {
    let mut list = String::from("(");
    push_list(&mut list, key.iter().map(|(_, value)| *value));
    list + ")"
}
