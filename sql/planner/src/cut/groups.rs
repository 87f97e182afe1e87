//! The operators on groups of rows: totals, top lists and sessions.

use std::collections::BTreeMap;

use millstream_sql_program::{self as program, Combine, Deadline, Fold, Operator, Shortlist, Sink, Source};
use millstream_sql_scalar::SqlError;

use super::Cutter;
use super::panes::cut_into_panes;
use super::pieces::Shuffled;
use super::stream::{Layout, Open, Stream, Time, Title, with};
use crate::syntax::Result;
use crate::tree::{Aggregate, Id, IdSet, Node, Sessions, TOP_ROWS_MAX, Top};

/// The window that closes each group, if there is one.
#[derive(Default)]
struct Closing {
    deadline: Option<Deadline>,
    delay_ms: i64,
    times: BTreeMap<Id, Time>,
}

impl Closing {
    fn of(input: &Stream, groups: &[Id], layout: &Layout) -> Result<Self> {
        let window = groups.iter().find_map(|id| Some((*id, input.time(*id)?, input.time(*id)?.delay_ms()?)));
        let Some((id, time, delay_ms)) = window else { return Ok(Self::default()) };
        Ok(Self {
            deadline: Some(layout.deadline((id, time))?),
            delay_ms,
            times: input.held(id, time.lag_ms),
        })
    }

    fn stream(self, open: Open, keys: Vec<IdSet>, owned_keys: Vec<IdSet>) -> Stream {
        Stream { times: self.times, keys, owned_keys, ..Stream::of(Open { delay_ms: self.delay_ms, ..open }) }
    }
}

impl Cutter<'_> {
    fn by(&self, groups: &[Id]) -> String {
        if groups.is_empty() { String::new() } else { format!(" by {}", self.ids.listed(groups)) }
    }

    pub(super) fn aggregate(
        &mut self,
        input: &Node,
        aggregate: &Aggregate,
        needed: &IdSet,
    ) -> Result<Stream> {
        let Aggregate { groups, key, totals } = aggregate;
        let totals: Vec<_> = totals.iter().filter(|total| needed.contains(&total.id)).collect();
        let read = groups.iter().copied().chain(totals.iter().map(|total| total.of)).collect();
        let mut input = self.stream(input, &read)?;
        let closing = Closing::of(&input, groups, &Layout::of(groups))?;
        let folds = Vec::from_iter(totals.iter().map(|total| program::Total {
            fold: total.fold,
            keeps_values: total.is_distinct
                || (input.changes() && matches!(total.fold, Fold::Min | Fold::Max)),
        }));
        let arguments: Vec<Id> = totals.iter().map(|total| total.of).collect();
        let grows_with = match closing.deadline {
            Some(_) => "open windows",
            None if folds.iter().any(|total| total.keeps_values) => "groups and their distinct values",
            None => "groups",
        };
        let title = Title::new("group", format!("adds up{}", self.by(groups)), Some(grows_with));
        let plan = program::Aggregate {
            totals: folds,
            is_global: groups.is_empty(),
            closes: closing.deadline,
            earlier: Vec::new(),
        };
        let panes = cut_into_panes(&mut input, &plan, groups, &arguments);
        let writers = self.close_all(input.open, &read, |layout| {
            let key = layout.all(groups)?;
            let shuffle_key = panes.as_ref().map(|panes| {
                let others =
                    (0..key.len()).filter(|at| !panes.starts.contains(at) && !panes.ends.contains(at));
                others.map(|at| key[at]).collect()
            });
            let totals = plan.totals.iter().copied().zip(layout.all(&arguments)?).collect();
            let closed_by = plan.closes.as_ref().map(|window| key[window.column]);
            Ok(Sink::Combine(Combine { key, shuffle_key, totals, closed_by, id: None }))
        })?;
        let columns = groups.iter().copied().chain(totals.iter().map(|total| total.id)).collect();
        let open = Open::new(
            title,
            writers,
            Source::Operator(panes.map_or(Operator::Aggregate(plan), Operator::Panes)),
            columns,
            closing.deadline.is_none(),
        );
        Ok(closing.stream(open.keyed_by(groups), vec![key.clone()], vec![groups.iter().copied().collect()]))
    }

    pub(super) fn top(&mut self, input: &Node, top: &Top, needed: &IdSet) -> Result<Stream> {
        let Top { groups, order, number, place, .. } = top;
        let is_numbered = needed.contains(number);
        let limit = match top.limit {
            None if !is_numbered => return self.stream(input, needed),
            Some(limit @ ..=TOP_ROWS_MAX) => limit as usize,
            Some(_) => {
                return Err(SqlError::new(
                    *place,
                    format!("a top list or LIMIT can have at most {TOP_ROWS_MAX} rows"),
                ));
            }
            None => {
                let error = SqlError::new(
                    *place,
                    "row_number() needs a limit, because one change could renumber all rows",
                );
                return Err(error.remedy("select it in a subquery AS n, and write WHERE n <= 10 outside"));
            }
        };
        let needed = with(needed, groups.iter().copied().chain(order.iter().map(|by| by.column)));
        let input = self.stream(input, &needed)?;
        let mut columns = input.carried(&needed);
        let layout = Layout::of(&columns);
        let closing = Closing::of(&input, groups, &layout)?;
        let keeps_all = input.changes();
        // A window must see each late row, to report it.
        let writers = if keeps_all || closing.deadline.is_some() {
            let shuffled =
                Shuffled { key: Some(groups), columns: &columns, is_right: false, is_netted: keeps_all };
            self.shuffle(input.open, shuffled)?
        } else {
            self.close_all(input.open, &needed, |layout| {
                Ok(Sink::Shortlist(Shortlist {
                    key: layout.all(groups)?,
                    columns: layout.all(&columns)?,
                    order: layout.order(order)?,
                    limit,
                }))
            })?
        };
        let plan = program::Top {
            order: layout.order(order)?,
            limit,
            is_numbered,
            keeps_all,
            is_unique: false,
            closes: closing.deadline,
        };
        let grows_with =
            closing.deadline.map_or(if keeps_all { "rows" } else { "groups" }, |_| "open windows");
        let title =
            Title::new("top", format!("takes the first {limit}{}", self.by(groups)), Some(grows_with));
        columns.extend(is_numbered.then_some(number));
        let open = Open::new(
            title,
            writers,
            Source::Operator(Operator::Top(plan)),
            columns,
            closing.deadline.is_none(),
        );
        let own = vec![groups.iter().chain((limit > 1).then_some(number)).copied().collect()];
        Ok(closing.stream(open.keyed_by(groups), [own.clone(), input.keys].concat(), own))
    }

    pub(super) fn sessions(&mut self, input: &Node, sessions: &Sessions, needed: &IdSet) -> Result<Stream> {
        let Sessions { time: id, gap_us, key, window: [start, end], place } = sessions;
        let needed = with(needed, [*id]);
        let input = self.stream(input, &with(&needed, key.iter().copied()))?;
        let Some(time) = input.time(*id) else {
            let error = SqlError::new(*place, "sessions need rows that never change, and their event time");
            return Err(error.remedy("join or group afterwards, or name an ordered column in \"time\""));
        };
        let mut columns = input.carried(&needed);
        let plan = program::Sessions { time: Layout::of(&columns).deadline((*id, time))?, gap_us: *gap_us };
        let writers = self.shuffle(
            input.open,
            Shuffled { key: Some(key), columns: &columns, is_right: false, is_netted: false },
        )?;
        let title = Title::new(
            "sessions",
            format!("finds sessions{}", self.by(key)),
            Some("the rows of open sessions"),
        );
        columns.extend([start, end]);
        let open = Open::new(title, writers, Source::Operator(Operator::Sessions(plan)), columns, false);
        let times = BTreeMap::from([(*end, Time { lag_ms: time.lag_ms, window: Some((*start, -1)) })]);
        Ok(Stream { times, ..Stream::of(Open { delay_ms: time.lag_ms + 1, ..open.keyed_by(key) }) })
    }
}
