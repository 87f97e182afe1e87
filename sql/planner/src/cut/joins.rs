//! Chooses the operator of a join, and derives the keys and times of its rows.

use std::collections::BTreeMap;
use std::mem::take;

use millstream_sql_program::{self as program, Formula, JoinKind, Operator, Source, Within};
use millstream_sql_scalar::SqlError;
use millstream_sql_value::{Expr, Function, Value};

use super::Cutter;
use super::pieces::Shuffled;
use super::stream::{Flow, Layout, Open, Stream, Time, Title, with};
use crate::catalog::Purpose;
use crate::syntax::Result;
use crate::tree::{Id, IdSet, Join, Node, Role, comparison, fixed_us, oriented, used};

const KEYS_MAX: usize = 16;

/// The least and the greatest difference between a left and a right time, in microseconds.
type Bounds = ([Id; 2], [i64; 2]);

/// A join with its inputs.
struct Joining<'j> {
    join: &'j Join,
    sides: [Stream; 2],
    columns: [Vec<Id>; 2],
    conditions: Vec<Formula>,
}

struct Choice {
    operator: Operator,
    grows_with: &'static str,
    changes: bool,
    is_netted: [bool; 2],
    times: BTreeMap<Id, Time>,
    delay_ms: i64,
}

impl Cutter<'_> {
    pub(super) fn join(&mut self, inputs: &[Node], join: &Join, needed: &IdSet) -> Result<Stream> {
        let mark = if let (Role::Test { mark, .. }, JoinKind::Mark) = (join.role, join.kind) {
            Some(mark)
        } else {
            None
        };
        if mark.is_some_and(|mark| !needed.contains(&mark)) {
            return self.stream(&inputs[0], needed);
        }
        let mut needed = with(needed, join.conditions.iter().flat_map(|condition| used(&condition.expr)));
        if let Role::AsOf { times, .. } = join.role {
            needed.extend(times);
        }
        let read = with(&needed, join.keys.iter().flatten().copied());
        let sides = [self.stream(&inputs[0], &read)?, self.stream(&inputs[1], &read)?];
        check_key(join, &sides)?;
        let bounds = self.bounds(join, &inputs[0].defined(), &sides);
        needed.extend(bounds.iter().flat_map(|(times, _)| times));
        let columns = sides.each_ref().map(|side| side.carried(&needed));
        let pair = Layout::of(&columns.concat());
        let conditions =
            join.conditions.iter().map(|condition| pair.formula(condition)).collect::<Result<_>>()?;
        let mut joining = Joining { join, sides, columns, conditions };
        let choice = match join.role {
            Role::AsOf { times, is_strict } => joining.as_of(times, is_strict)?,
            _ => joining.of_rows(bounds)?,
        };
        let keys = [0, 1].map(|side| Vec::from_iter(join.keys.iter().map(|pair| pair[side])));
        let mut writers = Vec::new();
        for (side, key) in keys.iter().enumerate() {
            let shuffled = Shuffled {
                key: Some(key),
                columns: &joining.columns[side],
                is_right: side == 1,
                is_netted: choice.is_netted[side],
            };
            writers.extend(self.shuffle(take(&mut joining.sides[side].open), shuffled)?);
        }
        let by = if join.keys.is_empty() {
            "all rows".to_owned()
        } else {
            format!("by {}", self.ids.listed(&keys[0]))
        };
        let title = Title::new("join", format!("joins {by}"), Some(choice.grows_with));
        let mut columns = joining.columns[..=usize::from(join.kind.has_pairs())].concat();
        columns.extend(mark);
        let open = Open::new(title, writers, Source::Operator(choice.operator), columns, choice.changes)
            .keyed_by(&keys[0]);
        Ok(Stream {
            times: choice.times,
            keys: joining.unique_keys(),
            ..Stream::of(Open { delay_ms: choice.delay_ms, ..open })
        })
    }

    /// Returns the bounds that a join sets on the difference of two event times.
    fn bounds(&mut self, join: &Join, left: &IdSet, sides: &[Stream; 2]) -> Option<Bounds> {
        let mut all: BTreeMap<[Id; 2], [i64; 2]> = join.keys.iter().map(|pair| (*pair, [0, 0])).collect();
        for (pair, is_upper, difference) in
            join.conditions.iter().filter_map(|condition| bound(&condition.expr, left))
        {
            let [least, most] = all.entry(pair).or_insert([i64::MIN, i64::MAX]);
            if is_upper {
                *most = difference.min(*most);
            } else {
                *least = difference.max(*least);
            }
        }
        all.retain(|_, [least, most]| *least > i64::MIN && *most < i64::MAX);
        let found =
            all.iter().find(|([left, right], _)| sides[0].time(*left).and(sides[1].time(*right)).is_some());
        let compared: IdSet = join.conditions.iter().flat_map(|condition| used(&condition.expr)).collect();
        let remedy = if sides.iter().all(|side| compared.iter().any(|id| side.time(*id).is_some())) {
            Some("bound the difference of its times on both sides, by intervals in hours or less".to_owned())
        } else {
            let bounded = all.iter().find(|(_, [least, most])| least < most);
            bounded.map(|(times, _)| {
                format!("if these are event times, name them in \"time\": {}", self.ids.listed(times))
            })
        };
        let is_of_events = self.options.purpose == Purpose::Stage && !sides.iter().any(Stream::changes);
        if let Some(remedy) =
            remedy.filter(|_| found.is_none() && is_of_events && !matches!(join.role, Role::AsOf { .. }))
        {
            self.warnings.push(SqlError::new(join.place, "this join keeps all rows for ever").remedy(remedy));
        }
        found.map(|(times, bounds)| (*times, *bounds))
    }
}

/// Reads a condition as a bound on a left time minus a right one. Returns their columns, true for an upper bound, and the bound.
fn bound(condition: &Expr, left: &IdSet) -> Option<([Id; 2], bool, i64)> {
    let (function, times, by_us) = match oriented(condition, &used(condition)) {
        Some((function, [difference, Expr::Literal(Value::Interval(by))])) => {
            (function, difference.as_time_difference()?, fixed_us(by)?)
        }
        _ => comparison(condition, left).map(|(function, times)| (function, times, 0))?,
    };
    let (one, one_us) = shifted(times[0])?;
    let (other, other_us) = shifted(times[1])?;
    let bound_us = by_us.checked_add(other_us)?.checked_sub(one_us)?;
    let is_upper = matches!(function, Function::Less | Function::LessOrEqual);
    match [one, other].map(|id| left.contains(&id)) {
        [true, false] => Some(([one, other], is_upper, bound_us)),
        [false, true] => Some(([other, one], !is_upper, bound_us.checked_neg()?)),
        _ => None,
    }
}

/// Returns the column and the microseconds of `time + interval`.
fn shifted(expr: &Expr) -> Option<(Id, i64)> {
    if let Expr::Column(id) = expr {
        return Some((*id, 0));
    }
    let (inner, by_us) = expr.as_shifted_time()?;
    shifted(inner).and_then(|(id, before_us)| Some((id, before_us.checked_add(by_us)?)))
}

fn check_key(join: &Join, sides: &[Stream; 2]) -> Result<()> {
    let has_one_row = |side: &Stream| side.keys.iter().any(IdSet::is_empty);
    match join.role {
        Role::Value if !has_one_row(&sides[1]) => {
            Err(SqlError::new(join.place, "this subquery can have several rows")
                .remedy("use an aggregate function, or LIMIT 1"))
        }
        Role::Test { is_small: false, .. } | Role::Written
            if join.keys.is_empty() && !sides.iter().any(has_one_row) =>
        {
            let error = SqlError::new(join.place, "this join has no key, so each row would meet all others");
            Err(error.remedy("compare a column of each side with =, outside of OR; tables are joined in their written order"))
        }
        _ => Ok(()),
    }
}

impl Joining<'_> {
    fn deadlines(&self, ids: [Id; 2]) -> Result<[program::Deadline; 2]> {
        let of = |side: usize| {
            Layout::of(&self.columns[side]).deadline((ids[side], self.sides[side].times[&ids[side]]))
        };
        Ok([of(0)?, of(1)?])
    }

    /// True if the other input has the totals of closed windows, one row for each key, and no result of its own.
    fn may_wait(&self, side: usize) -> bool {
        let other = &self.sides[1 - side];
        let compared: IdSet = self.join.keys.iter().flatten().copied().collect();
        (self.join.kind == JoinKind::Inner || (side == 0 && self.join.kind != JoinKind::Full))
            && matches!(other.open[0].source, Source::Operator(Operator::Aggregate(_) | Operator::Panes(_)))
            && other.owned_keys.iter().any(|key| key.is_subset(&compared))
    }

    fn of_rows(&mut self, bounds: Option<Bounds>) -> Result<Choice> {
        let kind = self.join.kind;
        let [left, right] = &self.sides;
        let mut times = BTreeMap::new();
        let mut within = None;
        let mut delay_ms = 0;
        if let Some((ids, [least_us, most_us])) = bounds {
            let deadlines = self.deadlines(ids)?;
            let ceiling_ms = |time_us: i64| time_us.saturating_add(999).div_euclid(1000);
            let held_ms =
                [deadlines[1].lag_ms + ceiling_ms(-least_us), deadlines[0].lag_ms + ceiling_ms(most_us)];
            if kind != JoinKind::Full {
                times.extend(left.held(ids[0], held_ms[0]));
            }
            if kind == JoinKind::Inner {
                times.extend(right.held(ids[1], held_ms[1]));
            }
            let close_together = (least_us, most_us) == (0, 0) && deadlines[0].lag_ms == deadlines[1].lag_ms;
            let waiting = (0..2).find(|side| close_together && self.may_wait(*side));
            let of_window_ms = left.times[&ids[0]].delay_ms().filter(|_| close_together);
            let alone_ms = (0..2).filter(|side| kind.writes_alone(*side)).map(|side| held_ms[side]);
            let of_rows_ms = alone_ms.chain(deadlines.map(|time| time.lag_ms)).fold(0, i64::max) + 1;
            delay_ms = of_window_ms.unwrap_or(of_rows_ms);
            within = Some(Within {
                times: deadlines,
                least_us,
                most_us,
                waiting,
                keeps_times: of_window_ms.is_none(),
            });
        }
        let only_adds = within.is_some() || matches!(kind, JoinKind::Inner | JoinKind::Semi);
        let merges = [left.changes(), right.changes() || (!kind.has_pairs() && within.is_none())];
        let widths = self.columns.each_ref().map(Vec::len);
        Ok(Choice {
            changes: left.changes() || right.changes() || !only_adds,
            operator: Operator::Join(program::Join {
                kind,
                widths,
                merges,
                conditions: take(&mut self.conditions),
                within,
            }),
            grows_with: if within.is_some() { "recent rows" } else { "the rows of both inputs" },
            is_netted: merges,
            times,
            delay_ms,
        })
    }

    fn as_of(&mut self, ids: [Id; 2], is_strict: bool) -> Result<Choice> {
        let [left, right] = &self.sides;
        let has_versions = right.open[0].flow == Flow::Upserts { has_versions: true };
        if left.time(ids[0]).is_none() {
            let error = SqlError::new(
                self.join.place,
                "a join as of a time needs events and their event time on its left",
            );
            return Err(error.remedy("make it the first join, and use the column that \"time\" names"));
        }
        if right.time(ids[1]).is_none() && !has_versions {
            let error = SqlError::new(self.join.place, "LATERAL needs events and their event time");
            return Err(
                error.remedy("for the versions of a table, write JOIN topic FOR SYSTEM_TIME AS OF time")
            );
        }
        let times = self.deadlines(ids)?;
        let plan = program::AsOf {
            times,
            is_strict,
            is_outer: self.join.kind == JoinKind::Left,
            right_width: self.columns[1].len(),
            conditions: take(&mut self.conditions),
        };
        Ok(Choice {
            operator: Operator::AsOf(plan),
            grows_with: "versions of rows",
            changes: false,
            is_netted: [false; 2],
            times: left.held(ids[0], times[1].lag_ms),
            delay_ms: (times[1].lag_ms + 1).max(0),
        })
    }

    fn unique_keys(&self) -> Vec<IdSet> {
        let Join { kind, role, keys: pairs, .. } = self.join;
        let [left, right] = self.sides.each_ref().map(|side| &side.keys);
        let compared: IdSet = pairs.iter().flatten().copied().collect();
        let is_unique = |keys: &[IdSet]| keys.iter().any(|key| key.is_subset(&compared));
        if !kind.has_pairs() || matches!(role, Role::AsOf { .. }) {
            return left.clone();
        }
        // Two rows without partners can have nulls in all keys.
        if *kind == JoinKind::Full {
            return Vec::new();
        }
        let is_inner = *kind == JoinKind::Inner;
        let mut keys: Vec<IdSet> = left.iter().filter(|_| is_unique(right)).cloned().collect();
        keys.extend(right.iter().filter(|_| is_inner && is_unique(left)).cloned());
        keys.extend(left.iter().flat_map(|one| right.iter().map(move |other| one | other)));
        keys.truncate(KEYS_MAX);
        for side in [0, 1].into_iter().filter(|_| is_inner) {
            let equal =
                |id: &Id| pairs.iter().find(|pair| pair[side] == *id).map_or(*id, |pair| pair[1 - side]);
            let renamed = keys.iter().map(|key| key.iter().map(equal).collect());
            keys.extend(renamed.filter(|key| !keys.contains(key)).collect::<Vec<_>>());
        }
        keys
    }
}
