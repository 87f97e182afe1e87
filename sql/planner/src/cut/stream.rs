//! Rows on their way through pieces that have no sink yet, and all that is known about them.

use std::collections::BTreeMap;

use millstream_sql_program::{Deadline, Formula, Program, Sort, Source, Step};
use millstream_sql_value::Expr;

use crate::query::PieceInput;
use crate::syntax::{Result, START, unsupported};
use crate::tree::{Id, IdSet, replace, used};

#[derive(Default)]
pub(super) struct Stream {
    /// A UNION ALL has several.
    pub(super) open: Vec<Open>,
    /// The columns that follow event time.
    pub(super) times: BTreeMap<Id, Time>,
    /// Each set of columns identifies a row, once the stages have caught up.
    pub(super) keys: Vec<IdSet>,
    /// Those that do so after each call, and whose rows only one task writes.
    pub(super) owned_keys: Vec<IdSet>,
    /// True if each row is made of one record, whose key is still known.
    pub(super) has_input_keys: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Time {
    /// Rows that are not late lie at most so far before the event time.
    pub(super) lag_ms: i64,
    /// For the start or the end of a window: the id of its start, and the distance to its last millisecond.
    pub(super) window: Option<(Id, i64)>,
}

/// The work of a piece, for people.
pub(super) struct Title {
    pub(super) name: String,
    pub(super) does: String,
    pub(super) grows_with: Option<&'static str>,
}

pub(super) struct Open {
    pub(super) title: Title,
    pub(super) reads: PieceInput,
    /// The indexes of the pieces that write its shuffle.
    pub(super) writers: Vec<usize>,
    /// The programs before the present one, each with the function that it calls.
    pub(super) calls: Vec<(Program, String)>,
    pub(super) source: Source,
    /// The columns of the source.
    pub(super) columns: Vec<Id>,
    pub(super) steps: Vec<Step>,
    pub(super) layout: Layout,
    pub(super) flow: Flow,
    /// The most rows that its steps make of one.
    pub(super) fan_out: i64,
    pub(super) delay_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// Rows are only added.
    Events,
    /// Rows are added and retracted.
    Weights,
    /// Rows replace those with their records' keys. Only a state can take them back.
    Upserts { has_versions: bool },
}

/// The index of each column in a row.
#[derive(Default)]
pub(super) struct Layout {
    pub(super) indexes: BTreeMap<Id, usize>,
    width: usize,
}

impl Stream {
    pub(super) fn of(open: Open) -> Self {
        Self { open: vec![open], ..Self::default() }
    }

    pub(super) fn changes(&self) -> bool {
        self.open.iter().any(|open| open.flow != Flow::Events)
    }

    pub(super) fn carried(&self, needed: &IdSet) -> Vec<Id> {
        self.open[0].layout.carried(needed)
    }

    /// Returns a column that follows event time, if rows never change.
    pub(super) fn time(&self, id: Id) -> Option<Time> {
        self.times.get(&id).copied().filter(|_| !self.changes())
    }

    /// Returns the times behind an operator that holds rows until this column has the given lag. Only the bounds of one window
    /// keep their distance.
    pub(super) fn held(&self, id: Id, lag_ms: i64) -> BTreeMap<Id, Time> {
        let Some(own) = self.time(id) else { return BTreeMap::new() };
        let is_tied = |time: &Time| time.window.zip(own.window).is_some_and(|(one, other)| one.0 == other.0);
        let tied = self.times.iter().filter(|(other, time)| **other == id || is_tied(time));
        tied.map(|(id, time)| (*id, Time { lag_ms: time.lag_ms + (lag_ms - own.lag_ms).max(0), ..*time }))
            .collect()
    }
}

impl Time {
    /// For a window, returns the event time from its last millisecond until it closes.
    pub(super) fn delay_ms(self) -> Option<i64> {
        self.window.map(|(_, to_last_ms)| (self.lag_ms + 1 - to_last_ms).max(0))
    }
}

impl Title {
    pub(super) fn new(name: &str, does: String, grows_with: Option<&'static str>) -> Self {
        Self { name: name.to_owned(), does, grows_with }
    }
}

impl Open {
    /// Begins a piece that reads the shuffle of these writers.
    pub(super) fn new(
        title: Title,
        writers: Vec<usize>,
        source: Source,
        columns: Vec<Id>,
        changes: bool,
    ) -> Self {
        Self {
            title,
            reads: PieceInput::Shuffle { is_single: false },
            writers,
            calls: Vec::new(),
            source,
            layout: Layout::of(&columns),
            columns,
            steps: Vec::new(),
            flow: if changes { Flow::Weights } else { Flow::Events },
            fan_out: 1,
            delay_ms: 0,
        }
    }

    /// Without a key, all rows meet in one partition.
    pub(super) fn keyed_by(self, key: &[Id]) -> Self {
        Self { reads: PieceInput::Shuffle { is_single: key.is_empty() }, ..self }
    }
}

impl Layout {
    pub(super) fn of(ids: &[Id]) -> Self {
        Self { indexes: ids.iter().copied().zip(0..).collect(), width: ids.len() }
    }

    pub(super) fn push(&mut self, id: Id) {
        self.indexes.insert(id, self.width);
        self.width += 1;
    }

    pub(super) fn carried(&self, needed: &IdSet) -> Vec<Id> {
        self.indexes.keys().copied().filter(|id| needed.contains(id)).collect()
    }

    pub(super) fn index(&self, id: Id) -> Result<usize> {
        self.indexes.get(&id).copied().ok_or_else(|| unsupported(START, "this use of a subquery's column"))
    }

    pub(super) fn all(&self, ids: &[Id]) -> Result<Vec<usize>> {
        ids.iter().map(|id| self.index(*id)).collect()
    }

    pub(super) fn expr(&self, expr: &Expr) -> Result<Expr> {
        used(expr).into_iter().try_for_each(|id| self.index(id).map(drop))?;
        let mut expr = expr.clone();
        replace(&mut expr, &mut |part| {
            if let Expr::Column(id) = part { Some(Expr::Column(self.indexes[id])) } else { None }
        });
        Ok(expr)
    }

    pub(super) fn formula(&self, formula: &Formula) -> Result<Formula> {
        Ok(Formula { expr: self.expr(&formula.expr)?, label: formula.label.clone() })
    }

    pub(super) fn order(&self, order: &[Sort]) -> Result<Vec<Sort>> {
        order.iter().map(|by| Ok(Sort { column: self.index(by.column)?, ..*by })).collect()
    }

    pub(super) fn deadline(&self, (id, time): (Id, Time)) -> Result<Deadline> {
        Ok(Deadline { column: self.index(id)?, lag_ms: time.lag_ms })
    }
}

/// Returns the needed columns, and some more.
pub(super) fn with(needed: &IdSet, more: impl IntoIterator<Item = Id>) -> IdSet {
    needed.iter().copied().chain(more).collect()
}
