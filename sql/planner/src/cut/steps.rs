//! The nodes that treat each row by itself.

use std::mem::take;

use millstream_sql_program::{Answer, Ask, Field, Hop, Operator, Read, ReadMode, Sink, Source, Step};
use millstream_sql_scalar::{Place, SqlError};
use millstream_sql_value::Expr;

use super::Cutter;
use super::stream::{Flow, Layout, Open, Stream, Time, Title, with};
use crate::catalog::Purpose;
use crate::query::PieceInput;
use crate::syntax::Result;
use crate::tree::{Id, IdSet, Node, Op, Scan, used};

const WINDOWS_OF_ROW_MAX: i64 = 2000;
/// A stage has 16 plugins. Each call takes two, and a decoder may come first.
const CALLS_OF_PIECE_MAX: usize = 7;

impl Cutter<'_> {
    pub(super) fn scan(&mut self, scan: &Scan, needed: &IdSet) -> Result<Stream> {
        let is_table = scan.mode == ReadMode::Table;
        let may_tick = !scan.follows_stages && !self.is_once() && (!is_table || scan.has_versions);
        let time = scan.time.as_ref().filter(|time| may_tick && !scan.is_timestamp(time));
        let needed = with(needed, time.into_iter().flat_map(used));
        let (columns, fields): (Vec<Id>, Vec<Field>) =
            scan.fields.iter().filter(|(id, _)| needed.contains(id)).cloned().unzip();
        let declared = &self.catalog.inputs[&scan.topic].columns;
        let is_not_null = |index: &usize| matches!(&fields[*index], Field::Json(name, _) if declared.not_null.contains(name));
        let read = Read {
            not_null: (0..fields.len()).filter(is_not_null).collect(),
            fields,
            mode: scan.mode,
            keeps_envelope: declared.are_of_envelope(),
            needs_op: declared.look_like_envelope(),
            names_in_doubt: if self.catalog.needs_whole_envelope {
                Vec::new()
            } else {
                declared.names_in_doubt()
            },
            time: time.map(|time| Layout::of(&columns).expr(time)).transpose()?,
            is_last_piece: false,
        };
        let title = Title::new(&scan.topic, format!("reads {}", scan.topic), None);
        let times = columns.iter().filter_map(|id| self.event_time(*id)).collect();
        let open = Open {
            reads: PieceInput::Topic { name: scan.topic.clone(), is_table },
            flow: if is_table { Flow::Upserts { has_versions: scan.has_versions } } else { Flow::Events },
            ..Open::new(title, Vec::new(), Source::Read(read), columns, false)
        };
        Ok(Stream { times, keys: scan.keys.clone(), has_input_keys: true, ..Stream::of(open) })
    }

    fn event_time(&self, id: Id) -> Option<(Id, Time)> {
        self.ids
            .event_times
            .get(&id)
            .map(|lag_ms| (id, Time { lag_ms: self.grace_ms().max(*lag_ms), window: None }))
    }

    /// Handles a run of filters and computed columns.
    pub(super) fn steps(&mut self, mut node: &Node, needed: &IdSet) -> Result<Stream> {
        let mut needed = needed.clone();
        let mut steps = Vec::new();
        while let Op::Filter(formula) | Op::Compute(_, formula) = &node.op {
            let computed = if let Op::Compute(id, _) = node.op { Some(id) } else { None };
            if computed.is_none_or(|id| needed.remove(&id)) {
                needed.extend(used(&formula.expr));
                steps.push((computed, formula));
            }
            node = &node.inputs[0];
        }
        let mut stream = self.stream(node, &needed)?;
        for (computed, formula) in steps.into_iter().rev() {
            stream.times.extend(computed.and_then(|id| self.event_time(id)));
            for open in &mut stream.open {
                let formula = open.layout.formula(formula)?;
                open.steps.push(if computed.is_some() {
                    Step::Append(formula)
                } else {
                    Step::Filter(formula)
                });
                computed.into_iter().for_each(|id| open.layout.push(id));
            }
        }
        Ok(stream)
    }

    pub(super) fn hop(
        &mut self,
        input: &Node,
        hop: Hop,
        ([start, end], place): ([Id; 2], Place),
        needed: &IdSet,
    ) -> Result<Stream> {
        let needed = with(needed, [hop.time]);
        let mut stream = self.stream(input, &needed)?;
        let windows = (hop.size_us - 1) / hop.slide_us + 1;
        for open in take(&mut stream.open) {
            let mut open = if windows > 1 { self.weighted(open, &needed)? } else { open };
            open.fan_out = open.fan_out.saturating_mul(windows);
            if open.fan_out > WINDOWS_OF_ROW_MAX {
                let error = SqlError::new(
                    place,
                    format!("each row would be in more than {WINDOWS_OF_ROW_MAX} windows"),
                );
                return Err(error.remedy("choose a longer slide"));
            }
            open.steps.push(Step::Hop(Hop { time: open.layout.index(hop.time)?, ..hop }));
            [start, end].into_iter().for_each(|id| open.layout.push(id));
            stream.open.push(open);
        }
        if windows > 1 {
            stream.keys = stream.keys.iter().flat_map(|key| [with(key, [start]), with(key, [end])]).collect();
            stream.owned_keys.clear();
            stream.has_input_keys &= !stream.changes();
        }
        let may_close = self.options.purpose == Purpose::Stage && !stream.changes();
        if may_close && stream.time(hop.time).is_none() {
            let warning =
                SqlError::new(place, "these windows never close, because their time is not the event time");
            self.warnings.push(warning.remedy("their totals are a table that keeps all windows"));
        }
        if let Some(time) = stream.time(hop.time).filter(|_| may_close) {
            for (id, to_last_ms) in [(start, hop.size_us / 1000 - 1), (end, -1)] {
                stream
                    .times
                    .insert(id, Time { lag_ms: time.lag_ms + to_last_ms, window: Some((start, to_last_ms)) });
            }
        }
        Ok(stream)
    }

    pub(super) fn union(
        &mut self,
        inputs: &[Node],
        columns: &[(Id, [Id; 2])],
        needed: &IdSet,
    ) -> Result<Stream> {
        let columns: Vec<_> = columns.iter().filter(|(id, _)| needed.contains(id)).collect();
        let mut side =
            |side: usize| self.stream(&inputs[side], &columns.iter().map(|(_, of)| of[side]).collect());
        let sides = [side(0)?, side(1)?];
        let mut union = Stream::default();
        for (id, [left, right]) in &columns {
            if let Some((left, right)) = sides[0].time(*left).zip(sides[1].time(*right)) {
                let window = left.window.zip(right.window).map(|(left, right)| (*id, left.1.max(right.1)));
                union.times.insert(*id, Time { lag_ms: left.lag_ms.max(right.lag_ms), window });
            }
        }
        for (side, stream) in sides.into_iter().enumerate() {
            for mut open in stream.open {
                let indexes = columns.iter().map(|(id, of)| Ok((*id, open.layout.index(of[side])?)));
                open.layout.indexes = indexes.collect::<Result<_>>()?;
                union.open.push(open);
            }
        }
        Ok(union)
    }

    /// A function needs a record for each row, and no state before it in its stage. Its answer for a table's row is stored with that
    /// row. For other changing rows, a state of its own has it.
    pub(super) fn call(
        &mut self,
        input: &Node,
        (function, arguments): (usize, &[Expr]),
        answer: [Id; 2],
        needed: &IdSet,
    ) -> Result<Stream> {
        let found = self.catalog.functions.iter().nth(function).filter(|_| needed.contains(&answer[0]));
        let Some((name, signature)) = found else { return self.stream(input, needed) };
        let before = with(needed, arguments.iter().flat_map(used));
        let mut stream = self.stream(input, &before)?;
        for mut open in take(&mut stream.open) {
            if matches!(open.source, Source::Operator(_))
                || open.fan_out > 1
                || open.calls.len() == CALLS_OF_PIECE_MAX
            {
                open = self.gather(vec![open], &before, name)?;
                stream.owned_keys.clear();
                stream.has_input_keys = false;
            }
            let remembers = open.flow == Flow::Weights;
            let carried = open.layout.carried(if remembers { &before } else { needed });
            let each = signature.takes.iter().zip(arguments);
            let arguments =
                each.map(|(column, expr)| Ok((column.name.clone(), column.ty, open.layout.expr(expr)?)));
            let ask =
                Ask { arguments: arguments.collect::<Result<_>>()?, columns: open.layout.all(&carried)? };
            let program = self.program(&mut open, Sink::Ask(ask));
            open.calls.push((program, name.clone()));
            open.columns = [&carried[..], &answer].concat();
            open.layout = Layout::of(&open.columns);
            open.title.does += &format!(", calls {name}");
            open.title.grows_with = remembers.then_some("rows");
            let answer = Answer { function: name.clone(), returns: signature.returns };
            open.source =
                if remembers { Source::Operator(Operator::Answers(answer)) } else { Source::Answer(answer) };
            stream.open.push(open);
        }
        Ok(stream)
    }
}
