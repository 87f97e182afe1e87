//! Lets a GROUP BY over events keep its states when it gains aggregates, or when later rows get other conditions or arguments.
//!
//! The stored totals keep their places, and the new ones follow. So a group or a shuffled record of an earlier query only lacks
//! its last totals. The query gets a new id, because no earlier query could continue its groups.
//!
//! **Invariant**: the totals of one call, like the sum and the count of `avg`, have begun together.

use std::collections::BTreeSet;

use millstream_sql_program::{Aggregate, Combine, Earlier, Operator, Program, Read, Sink, Source, Step};
use millstream_sql_value::{Expr, Value};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::cut::hash;
use crate::options::Options;
use crate::query::{Link, Query};
use crate::tree::{replace, used};

impl Query {
    /// Returns the ids of the states that it can continue beside its own, because an edit has kept them.
    pub fn earlier_state_ids(&self) -> Vec<u32> {
        let earlier = last_groups(self).map(|(_, groups)| groups.earlier).unwrap_or_default();
        earlier.iter().map(|earlier| earlier.id).collect()
    }

    /// If it continues one of the [earlier states](Self::earlier_state_ids), returns the columns of the result that lack the
    /// records in that state. There are none if only HAVING has gained an aggregate.
    pub fn columns_added_since(&self, state_id: u32) -> Option<Vec<String>> {
        let (last, groups) = last_groups(self)?;
        let kept = groups.earlier.iter().find(|earlier| earlier.id == state_id)?.totals;
        let mut width = last.names.len();
        let mut added = BTreeSet::from_iter(width - groups.totals.len() + kept..width);
        for step in &last.steps {
            if let Step::Append(formula) = step {
                added.extend((!used(&formula.expr).is_disjoint(&added)).then_some(width));
                width += 1;
            }
        }
        let Sink::Results(results) = last.sink else { return None };
        Some(results.columns.into_iter().filter(|of| added.contains(&of.column)).map(|of| of.name).collect())
    }
}

/// Returns `query` in a form that continues the states of `applied`. In `query`, only equal calls may share a total.
pub(crate) fn extend(mut query: Query, applied: &Query, options: &Options) -> Option<Query> {
    let (mut old, new) = (Meaning::of(applied)?, Meaning::of(&query)?);
    let (mut last, mut groups) = last_groups(&query)?;
    let mut amends = old.conditions != new.conditions;
    if options.may_amend_states && old.totals != new.totals && has_same_totals(&query, applied) {
        amends = true;
        old.totals.clone_from(&new.totals);
    }
    let width = last.names.len() - groups.totals.len();
    let calls = last.names.split_off(width);
    groups.earlier = last_groups(applied)?.1.earlier;
    let mut stored = old.totals.clone();
    let places = place_totals(&new.totals, &calls, &groups.earlier, &mut stored);
    let adds = stored.len() > old.totals.len();
    let is_allowed = (!adds || options.may_extend_states) && (!amends || options.may_amend_states);
    let is_changed = adds || amends;
    if old.rest != new.rest || !is_allowed || (!is_changed && groups.earlier.is_empty()) {
        return None;
    }
    // It fails for a stored total that is no longer used.
    let order = (0..stored.len()).map(|place| places.iter().position(|of| *of == place));
    let order: Vec<usize> = order.collect::<Option<_>>()?;
    groups.earlier.extend(is_changed.then_some(Earlier { id: applied.state_id, totals: old.totals.len() }));
    query.state_id = if is_changed { hash(json!([applied.state_id, stored])) } else { applied.state_id };

    let first_id = groups.earlier.first()?.id;
    groups.totals = order.iter().map(|at| groups.totals[*at]).collect();
    last.source = Source::Operator(Operator::Aggregate(groups));
    last.names.extend(order.iter().map(|at| calls[*at].clone()));
    move_columns(&mut last, |column| match column.checked_sub(width) {
        None => column,
        Some(at) => places.get(at).map_or_else(|| column - places.len() + order.len(), |place| width + place),
    });
    (last.id, last.results_id) = (query.state_id, 0);
    last.results_id = hash(json!(last));

    let reader = query.pieces.len() - 1;
    for (index, piece) in query.pieces.iter_mut().enumerate() {
        for link in &mut piece.links {
            let Link::Program { config, .. } = link else { continue };
            let mut program = Program { id: first_id, ..Program::deserialize(&*config).ok()? };
            if let (Sink::Combine(combine), true) = (&mut program.sink, piece.writes == Some(reader)) {
                combine.totals = order.iter().map(|at| combine.totals[*at]).collect();
                combine.id = Some(query.state_id);
            }
            *config = json!(if index == reader { &last } else { &program });
        }
    }
    Some(query)
}

/// True if two queries make the same columns of the same kinds of totals, so that only the arguments of these can differ.
fn has_same_totals(query: &Query, applied: &Query) -> bool {
    let form = |query: &Query| {
        let (last, groups) = last_groups(query)?;
        let steps = last.steps.iter().map(|step| match step {
            Step::Filter(formula) | Step::Append(formula) => json!(formula.expr),
            Step::Hop(_) => Json::Null,
        });
        Some(json!([groups.totals, Vec::from_iter(steps), last.sink]))
    };
    form(query) == form(applied)
}

/// Returns the place of each total in `stored`, and appends those that are missing. A call takes the oldest totals that have
/// begun together.
fn place_totals(totals: &[u32], calls: &[String], earlier: &[Earlier], stored: &mut Vec<u32>) -> Vec<usize> {
    let kept = stored.len();
    let bounds = Vec::from_iter([0].into_iter().chain(earlier.iter().map(|of| of.totals)).chain([kept]));
    let place = |(total, call): (&u32, &String)| {
        let together = totals.iter().zip(calls).filter(|(_, other)| *other == call);
        let has_all = |age: &&[usize]| together.clone().all(|(of, _)| stored[age[0]..age[1]].contains(of));
        let start = bounds.windows(2).find(has_all).map_or(kept, |age| age[0]);
        (start..stored.len()).find(|place| stored[*place] == *total).unwrap_or_else(|| {
            stored.push(*total);
            stored.len() - 1
        })
    };
    totals.iter().zip(calls).map(place).collect()
}

/// The key of the results has only columns of the group, which stay.
fn move_columns(program: &mut Program, moved: impl Fn(usize) -> usize) {
    for step in &mut program.steps {
        if let Step::Filter(formula) | Step::Append(formula) = step {
            replace(&mut formula.expr, &mut |part| {
                if let Expr::Column(column) = part { Some(Expr::Column(moved(*column))) } else { None }
            });
        }
    }
    if let Sink::Results(results) = &mut program.sink {
        results.columns.iter_mut().for_each(|named| named.column = moved(named.column));
    }
}

/// Returns the last program and its operator, if it can write all results again from its groups, and makes no windows.
fn last_groups(query: &Query) -> Option<(Program, Aggregate)> {
    let [Link::Program { config, .. }] = &query.pieces.last()?.links[..] else { return None };
    let last = Program::deserialize(config).ok()?;
    let Source::Operator(Operator::Aggregate(groups)) = last.source.clone() else { return None };
    let has_windows = groups.closes.is_some() || last.steps.iter().any(|step| matches!(step, Step::Hop(_)));
    (last.results_id != 0 && !has_windows).then_some((last, groups))
}

/// All on which the states depend, whatever the places of the columns before the last shuffle.
struct Meaning {
    /// A hash of each total, with its argument.
    totals: Vec<u32>,
    /// A hash of each condition on the rows just before the totals.
    conditions: Vec<Vec<u32>>,
    rest: u32,
}

impl Meaning {
    /// Returns `None` unless the query ends with running totals of events.
    fn of(query: &Query) -> Option<Self> {
        let (last, groups) = last_groups(query)?;
        let Sink::Results(results) = &last.sink else { return None };
        let mut totals = vec![0; groups.totals.len()];
        let (mut conditions, mut rest) = (Vec::new(), vec![json!(results.key)]);
        let reader = query.pieces.len() - 1;
        for piece in &query.pieces[..reader] {
            rest.push(json!([piece.name, piece.reads, piece.writes]));
            for link in &piece.links {
                let Link::Program { config, .. } = link else {
                    rest.push(json!(link));
                    continue;
                };
                let program = Program { id: 0, ..Program::deserialize(config).ok()? };
                rest.push(match &program.sink {
                    Sink::Combine(_) if piece.writes == Some(reader) && program.patience_ms.is_some() => {
                        return None;
                    }
                    Sink::Combine(combine) if piece.writes == Some(reader) => {
                        let (meaning, own) = meaning_of_writer(&program, combine, &mut totals);
                        conditions.push(own);
                        meaning
                    }
                    _ => json!(program),
                });
            }
        }
        Some(Self { totals, conditions, rest: hash(rest.into()) })
    }
}

/// Returns the meaning of a program's rows and groups, and that of its conditions. Adds that of each total to its hash in
/// `totals`.
fn meaning_of_writer(program: &Program, combine: &Combine, totals: &mut [u32]) -> (Json, Vec<u32>) {
    let mut columns = Vec::from_iter((0..program.names.len()).map(|column| hash(json!(column))));
    let (mut meaning, mut conditions) = (vec![json!(program.source)], Vec::new());
    if let Source::Read(read) = &program.source {
        let field = |(column, field)| hash(json!([field, read.not_null.contains(&column)]));
        columns = read.fields.iter().enumerate().map(field).collect();
        let rest = Read { fields: Vec::new(), not_null: Vec::new(), time: None, ..read.clone() };
        meaning = vec![json!(rest), json!(read.time.as_ref().map(|time| hash_of(time, &columns)))];
    }
    for step in &program.steps {
        match step {
            Step::Filter(formula) => conditions.push(hash_of(&formula.expr, &columns)),
            Step::Append(formula) => columns.push(hash_of(&formula.expr, &columns)),
            Step::Hop(hop) => {
                let windows = json!([columns[hop.time], hop.slide_us, hop.size_us]);
                columns.extend(["start", "end"].map(|bound| hash(json!([windows, bound]))));
                meaning.push(windows);
            }
        }
    }
    for (known, (total, column)) in totals.iter_mut().zip(&combine.totals) {
        *known = hash(json!([*known, total, columns[*column]]));
    }
    (json!([meaning, Vec::from_iter(combine.key.iter().map(|column| columns[*column]))]), conditions)
}

/// A computed column has the hash of its formula, so it makes no difference where that is computed.
fn hash_of(expr: &Expr, columns: &[u32]) -> u32 {
    match expr {
        Expr::Column(column) => columns[*column],
        Expr::Literal(_) => hash(json!(expr)),
        Expr::Call(function, operands) => {
            let hashed = |operand| Expr::Literal(Value::Int(hash_of(operand, columns).into()));
            hash(json!(Expr::Call(function.clone(), operands.iter().map(hashed).collect())))
        }
    }
}
