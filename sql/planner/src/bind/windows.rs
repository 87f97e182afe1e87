//! The functions `tumble`, `hop` and `session` in FROM, and the choice of a topic's event time.

use millstream_sql_program::{Hop, ReadMode};
use millstream_sql_scalar::{Place, SqlError, place_of};
use millstream_sql_value::{Expr, Type, Value};
use sqlparser::ast;

use super::names::{Item, formula};
use super::{Binder, Relation};
use crate::syntax::{Result, input_name, plain_arguments};
use crate::tree::{DAY_US, Id, Node, Op, Sessions, fixed_us, inline};

const LENGTH_US_MAX: i64 = 36_500 * DAY_US;
const COLUMNS: [&str; 2] = ["window_start", "window_end"];
const FORMS: &str = "FROM has the functions tumble(topic, time, size), hop(topic, time, slide, size) and session(topic, time, gap, key, …)";

impl Binder<'_> {
    pub(super) fn windows(
        &mut self,
        function: &str,
        arguments: &[ast::FunctionArg],
        place: Place,
    ) -> Result<Relation> {
        let wrong =
            || SqlError::new(place, format!("this call of {function} is not supported")).remedy(FORMS);
        let arguments = plain_arguments(arguments).ok_or_else(wrong)?;
        let [input, time, length, rest @ ..] = &arguments[..] else { return Err(wrong()) };
        if !matches!((function, rest.len()), ("tumble", 0) | ("hop", 1) | ("session", _)) {
            return Err(wrong());
        }
        let mut relation = match (input, input_name(input)) {
            (ast::Expr::Subquery(query), _) => self.subquery(query)?,
            (_, Some((name, place))) => self.named(&name, place)?,
            _ => return Err(wrong()),
        };
        let (time, ty) = self.time_column(&mut relation, time)?;
        let length_us = self.length(length)?;
        let window = COLUMNS.map(|name| self.ids.add(name));
        if function == "session" {
            let mut key = Vec::new();
            for expr in rest {
                let typed = self.plain(expr, &relation.items)?;
                key.push(relation.node.column(formula(typed.expr, expr), &mut self.ids));
            }
            self.sessions.push((key.iter().copied().chain([window[0]]).collect(), window[1]));
            relation.node.push(Op::Sessions(Sessions { time, gap_us: length_us, key, window, place }));
        } else {
            let size_us = rest.first().map_or(Ok(length_us), |size| self.length(size))?;
            if size_us < length_us {
                return Err(SqlError::new(place, "the windows are shorter than their slide").remedy(FORMS));
            }
            relation.node.push(Op::Hop { hop: Hop { time, slide_us: length_us, size_us }, window, place });
        }
        let table = relation.items.first().map(|item| item.table.clone()).unwrap_or_default();
        relation.items.retain(|item| !COLUMNS.contains(&&*item.name));
        let item = |(name, id)| Item { table: table.clone(), ..Item::new(name, id, ty) };
        relation.items.extend(COLUMNS.into_iter().zip(window).map(item));
        Ok(relation)
    }

    fn length(&mut self, expr: &ast::Expr) -> Result<i64> {
        let length_us = match self.constant(expr, Type::Interval)? {
            Value::Interval(length) => fixed_us(&length).unwrap_or(0),
            _ => 0,
        };
        if (1..=LENGTH_US_MAX).contains(&length_us) && length_us % 1000 == 0 {
            return Ok(length_us);
        }
        let error = SqlError::new(
            place_of(expr),
            "the length of a window must be whole milliseconds, from 1 ms to 36,500 days",
        );
        Err(error.remedy("for months, group by date_trunc('month', time)"))
    }

    /// Returns the column for the time of a window or a join.
    pub(super) fn time_column(&mut self, relation: &mut Relation, expr: &ast::Expr) -> Result<(Id, Type)> {
        let typed = self.plain(expr, &relation.items)?;
        if !matches!(typed.ty, Type::Timestamp | Type::Timestamptz) {
            let error =
                SqlError::new(place_of(expr), format!("the time has the type {}, not timestamp", typed.ty));
            return Err(error.remedy("cast it, or use to_timestamp(seconds)"));
        }
        let id = relation.node.column(formula(typed.expr, expr), &mut self.ids);
        self.choose_event_time(&mut relation.node, id);
        Ok((id, typed.ty))
    }

    /// Makes a column the event time of its topic, if it follows from each record alone and the topic has no other one.
    pub(super) fn choose_event_time(&mut self, mut node: &mut Node, id: Id) {
        let mut time = Expr::Column(id);
        loop {
            match &mut node.op {
                Op::Filter(_) => {}
                Op::Scan(scan) if scan.follows_stages && !scan.is_timestamp(&time) => return,
                Op::Compute(computed, formula) if inline(&mut time, *computed, &formula.expr) => {}
                Op::Scan(scan)
                    if scan.mode != ReadMode::Table
                        && scan.time.as_ref().is_none_or(|known| *known == time) =>
                {
                    scan.time = Some(time);
                    self.ids.event_times.entry(id).or_default();
                    return;
                }
                Op::Union(columns) => {
                    let sides =
                        columns.iter().filter(|(column, _)| *column == id).flat_map(|(_, sides)| *sides);
                    return node
                        .inputs
                        .iter_mut()
                        .zip(sides)
                        .for_each(|(input, id)| self.choose_event_time(input, id));
                }
                _ => return,
            }
            node = &mut node.inputs[0];
        }
    }
}
