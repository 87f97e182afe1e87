//! Writes steps as SQL, in their order. Neighbours of the same shape share a statement, and many statements share a
//! message to the server.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::rc::Rc;

use crate::batch::{Shape, Step, Verb};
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

/// One message to the server. Its answer has the index of each record whose row is missing for an update.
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
            let Shape { table, verb, columns } = &*first.shape;
            let sql = &mut request.sql;
            match verb {
                _ if copied.is_some() => {
                    // The client reads no rows before a COPY, so that gets a request of its own.
                    if !sql.is_empty() {
                        break;
                    }
                    _ = write!(sql, "COPY {} ({}) FROM STDIN", table.quoted, table.names(columns));
                    request.copied = Some(&self.lines[first.line.start..steps[steps.len() - 1].line.end]);
                    request.is_attempt = *verb == Verb::Upsert;
                }
                Verb::Insert if columns.is_empty() => {
                    _ = write!(sql, "INSERT INTO {} DEFAULT VALUES", table.quoted)
                }
                Verb::Insert | Verb::Upsert => self.insert(sql, steps),
                Verb::Merge | Verb::Update => self.update(sql, first),
                Verb::Delete => {
                    _ = write!(sql, "DELETE FROM {} WHERE ({}) IN (", table.quoted, table.names(columns));
                    self.rows(sql, steps);
                    sql.push(')');
                }
                Verb::Truncate if table.is_referenced || !table.takes_copy => {
                    _ = write!(sql, "DELETE FROM {}", table.quoted)
                }
                Verb::Truncate => _ = write!(sql, "TRUNCATE {}", table.quoted),
            }
            sql.push(';');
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
            Verb::Upsert if self.may_attempt => ATTEMPT_ROWS_MIN,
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
        let Shape { table, verb, columns } = &**shape;
        let alike = self.steps.iter().take_while(|step| Rc::ptr_eq(&step.shape, shape));
        match verb {
            _ if table.is_row_by_row || columns.is_empty() => 1,
            Verb::Merge | Verb::Update | Verb::Truncate => 1,
            Verb::Insert => alike.take(ROWS_MAX).count(),
            Verb::Delete => alike.take(if columns.len() == 1 { ROWS_MAX } else { CONDITIONS_MAX }).count(),
            // A statement can update a row only once.
            Verb::Upsert => {
                let mut keys = HashSet::new();
                let count =
                    columns.iter().rposition(|place| table.key.contains(place)).map_or(0, |last| last + 1);
                let key = |step| -> Vec<&str> {
                    let values = columns.iter().take(count).zip(self.values(step));
                    values.filter(|(place, _)| table.key.contains(place)).map(|(_, value)| value).collect()
                };
                alike.take(ROWS_MAX).take_while(|step| keys.insert(key(step))).count()
            }
        }
    }

    fn values(&self, step: &Step) -> impl Iterator<Item = &'b str> + use<'b> {
        self.lines[step.line.start..step.line.end - 1].split('\t')
    }

    /// Appends `(VALUE,…),(VALUE,…)`.
    fn rows(&self, sql: &mut String, steps: &[Step]) {
        for (index, step) in steps.iter().enumerate() {
            sql.push_str(if index == 0 { "(" } else { ",(" });
            push_list(sql, self.values(step));
            sql.push(')');
        }
    }

    fn insert(&self, sql: &mut String, steps: &[Step]) {
        let Shape { table, verb, columns } = &*steps[0].shape;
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
        let Shape { table, verb, columns } = &*step.shape;
        let values: Vec<&str> = self.values(step).collect();
        let (row, old_key) = values.split_at(columns.len());
        let pairs = || columns.iter().copied().zip(row.iter().copied());
        let old_key: Vec<_> = table.key.iter().copied().zip(old_key.iter().copied()).collect();
        let equations = |pairs: &mut dyn Iterator<Item = (usize, &str)>, separator| {
            let equation = |(place, value): (usize, &str)| {
                let mut equation = format!("{} = ", table.columns[place].quoted);
                push_literal(&mut equation, value);
                equation
            };
            pairs.map(equation).collect::<Vec<_>>().join(separator)
        };
        let set = equations(&mut pairs().filter(|pair| !old_key.contains(pair)), ", ");
        if !set.is_empty() {
            _ = write!(
                sql,
                "UPDATE {} SET {set} WHERE {};",
                table.quoted,
                equations(&mut old_key.into_iter(), " AND ")
            );
        }
        match verb {
            Verb::Merge => {
                _ = write!(
                    sql,
                    "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT ",
                    table.quoted,
                    table.names(columns)
                );
                push_list(sql, row.iter().copied());
            }
            _ => _ = write!(sql, "SELECT {}", step.record),
        }
        let key = equations(&mut pairs().filter(|(place, _)| table.key.contains(place)), " AND ");
        _ = write!(sql, " WHERE NOT EXISTS (SELECT FROM {} WHERE {key})", table.quoted);
    }
}

fn push_list<'v>(sql: &mut String, values: impl Iterator<Item = &'v str>) {
    for (index, value) in values.enumerate() {
        if index > 0 {
            sql.push(',');
        }
        push_literal(sql, value);
    }
}
