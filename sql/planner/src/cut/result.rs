//! The last piece, and the key of the result.
//!
//! The two halves of an update can take different ways. So only the one task that has all rows of a key may write it as an upsert.

use millstream_sql_program::{Named, Operator, ResultKey, Results, Sink, Source, Top};
use millstream_sql_scalar::{SqlError, did_you_mean};
use millstream_sql_value::{Type, Value};

use super::Cutter;
use super::pieces::Shuffled;
use super::stream::{Open, Stream, Title};
use crate::catalog::{Column, Columns, Lags, Purpose};
use crate::query::{Finish, Query};
use crate::syntax::Result;
use crate::tree::{Id, IdSet, Node, Op, Tree};

impl Cutter<'_> {
    pub(super) fn query(&mut self, tree: &Tree) -> Result<Query> {
        let columns =
            tree.columns.iter().map(|named| Column { name: named.name.clone(), ty: named.ty }).collect();
        let mut columns = Columns { columns, key_has_nulls: true, ..Columns::default() };
        if self.options.purpose != Purpose::Stage
            && let Some(rows) = self.constant_rows(tree)
        {
            let finish = Finish { rows: rows?, is_sorted: false, ..tree.finish };
            return Ok(Query {
                pieces: Vec::new(),
                columns,
                is_table: false,
                lags: None,
                state_id: 0,
                finish,
            });
        }
        let needed = tree
            .columns
            .iter()
            .map(|named| named.column)
            .chain(tree.sort.iter().map(|by| by.column))
            .collect();
        let stream = self.stream(&tree.root, &needed)?;
        let is_table = stream.changes();
        let has_input_keys = stream.has_input_keys;
        // The event time of later stages is already held back by this much.
        let held_ms = stream.open.iter().map(|open| (open.delay_ms - 1).max(0)).min().unwrap_or(0);
        let lag = |named: &Named| Some((named.name.clone(), stream.time(named.column)?.lag_ms - held_ms));
        let lags: Lags = tree.columns.iter().filter_map(lag).collect();
        let mut key = self.key(&tree.columns, &stream)?;
        columns.key.extend(key.iter().flatten().map(|named| named.name.clone()));
        let key_ids: Option<IdSet> = key.as_ref().map(|key| key.iter().map(|named| named.column).collect());
        let is_by_group = key_ids.as_ref().is_some_and(|key| stream.owned_keys.contains(key));
        let open = self.last_piece(stream, key_ids, &needed)?;
        if matches!(open.source, Source::Operator(Operator::Copies)) {
            let named = |name: &str, ty, index| Named {
                name: name.to_owned(),
                ty,
                column: self.ids.names.len() + index,
            };
            key = Some(vec![named("row", Type::Text, 0), named("copy", Type::Int8, 1)]);
        }
        let placed = |columns: &[Named]| -> Result<Vec<Named>> {
            columns
                .iter()
                .map(|named| Ok(Named { column: open.layout.index(named.column)?, ..named.clone() }))
                .collect()
        };
        let key = match key {
            Some(key) => ResultKey::Columns(placed(&key)?),
            None if has_input_keys => ResultKey::Input,
            None => ResultKey::None,
        };
        let results =
            Results { columns: placed(&tree.columns)?, key, is_table, sort: open.layout.order(&tree.sort)? };
        let rewrites =
            is_table && is_by_group && matches!(open.source, Source::Operator(Operator::Aggregate(_)));
        self.close(open, Sink::Results(results))?;
        let (pieces, state_id) = self.pieces(rewrites);
        let decides_time = pieces.len() > 1
            || !lags.is_empty()
            || self.catalog.inputs.values().any(|input| input.lags.is_some());
        Ok(Query {
            pieces,
            columns,
            is_table,
            lags: decides_time.then_some(lags),
            state_id,
            finish: tree.finish.clone(),
        })
    }

    /// Returns the columns that the user has chosen, or else some that are unique.
    fn key(&self, columns: &[Named], stream: &Stream) -> Result<Option<Vec<Named>>> {
        let Some(names) = &self.options.key else {
            let named = |id: &Id| columns.iter().find(|named| named.column == *id).cloned();
            return Ok(stream.keys.iter().find_map(|key| key.iter().map(named).collect()));
        };
        let named = |name: &String| {
            columns.iter().find(|named| named.name == *name).cloned().ok_or_else(|| SqlError {
                place: self.place,
                message: format!("\"key\" names {name:?}, which is not a column of the result"),
                remedy: did_you_mean(name, columns.iter().map(|named| named.name.as_str())),
            })
        };
        names.iter().map(named).collect::<Result<_>>().map(Some)
    }

    fn last_piece(&mut self, mut stream: Stream, key: Option<IdSet>, needed: &IdSet) -> Result<Open> {
        let is_owned = key
            .as_ref()
            .map_or(stream.has_input_keys, |key| stream.owned_keys.iter().any(|own| own.is_subset(key)));
        if !stream.changes() && stream.open.len() > 1 {
            return self.gather(stream.open, needed, "");
        }
        if !stream.changes() || is_owned {
            return self.weighted(stream.open.remove(0), needed);
        }
        let columns = stream.carried(needed);
        let by = key.as_ref().map_or_else(|| columns.clone(), |key| key.iter().copied().collect());
        let writers = self.shuffle(
            stream.open,
            Shuffled { key: Some(&by), columns: &columns, is_right: false, is_netted: true },
        )?;
        let title = Title::new("", "keeps the rows of the result".to_owned(), Some("rows"));
        if key.is_some() {
            let plan = Top {
                order: Vec::new(),
                limit: 1,
                is_numbered: false,
                keeps_all: true,
                is_unique: true,
                closes: None,
            };
            return Ok(
                Open::new(title, writers, Source::Operator(Operator::Top(plan)), columns, true).keyed_by(&by)
            );
        }
        if self.options.purpose == Purpose::Stage {
            let warning = SqlError::new(
                self.place,
                "the result has no unique columns, so its keys are hashes of its rows",
            );
            self.warnings.push(
                warning.remedy("for a sink or a lookup, select unique columns, and name them in \"key\""),
            );
        }
        let mut open = Open::new(title, writers, Source::Operator(Operator::Copies), columns, true);
        (0..2).for_each(|index| open.layout.push(self.ids.names.len() + index));
        Ok(open)
    }

    /// Returns the result of a query without FROM.
    fn constant_rows(&self, tree: &Tree) -> Option<Result<Vec<String>>> {
        let nodes: Vec<&Node> = std::iter::successors(Some(&tree.root), |node| node.inputs.first()).collect();
        if !nodes.iter().all(|node| matches!(node.op, Op::Nothing | Op::Filter(_) | Op::Compute(..))) {
            return None;
        }
        let mut row = vec![Value::Null; self.ids.names.len()];
        for node in nodes.into_iter().rev() {
            let (Op::Filter(formula) | Op::Compute(_, formula)) = &node.op else { continue };
            match (formula.expr.eval(&row), &node.op) {
                (Err(failure), _) => return Some(Err(SqlError::new(self.place, failure.0))),
                (Ok(value), Op::Compute(id, _)) => row[*id] = value,
                (Ok(Value::Bool(true)), _) => {}
                (Ok(_), _) => return Some(Ok(Vec::new())),
            }
        }
        let field = |named: &Named| {
            let mut json = Vec::new();
            row[named.column].write_json(named.ty, &mut json);
            format!("{}:{}", serde_json::json!(named.name), String::from_utf8_lossy(&json))
        };
        Some(Ok(vec![format!("{{{}}}", tree.columns.iter().map(field).collect::<Vec<_>>().join(","))]))
    }
}
