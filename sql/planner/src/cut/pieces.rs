//! Completes pieces: their sinks, their names, and the id of their states.

use std::mem::take;

use millstream_sql_program::{Operator, Program, Shuffle, Sink, Source};
use millstream_sql_scalar::SqlError;
use serde_json::{Value as Json, json};
use xxhash_rust::xxh64::xxh64;

use super::Cutter;
use super::stream::{Flow, Layout, Open, Title};
use crate::query::{Link, Piece, PieceInput};
use crate::syntax::Result;
use crate::tree::{Id, IdSet};

const PIECES_MAX: usize = 64;
const NAME_CHARS_MAX: usize = 32;

pub(super) struct Draft {
    open: Open,
    program: Program,
}

/// The rows of a shuffle.
pub(super) struct Shuffled<'s> {
    pub(super) key: Option<&'s [Id]>,
    pub(super) columns: &'s [Id],
    pub(super) is_right: bool,
    pub(super) is_netted: bool,
}

impl Cutter<'_> {
    /// Ends the present program of a piece.
    pub(super) fn program(&self, open: &mut Open, sink: Sink) -> Program {
        Program {
            id: 0,
            results_id: 0,
            source: std::mem::replace(&mut open.source, Source::Pass),
            names: open.columns.iter().map(|id| self.ids.names[*id].clone()).collect(),
            steps: take(&mut open.steps),
            delay_ms: 0,
            sink,
            patience_ms: (open.flow == Flow::Weights).then(|| self.patience_ms()),
            late: self.options.late,
        }
    }

    /// Returns the index of the piece.
    pub(super) fn close(&mut self, mut open: Open, sink: Sink) -> Result<usize> {
        if self.drafts.len() == PIECES_MAX {
            let error = SqlError::new(self.place, format!("the query needs more than {PIECES_MAX} stages"));
            return Err(error.remedy("split it into several queries"));
        }
        let first = open.calls.first_mut().map_or(&mut open.source, |(program, _)| &mut program.source);
        if let Source::Read(read) = first {
            read.is_last_piece = matches!(sink, Sink::Results(_));
        }
        let program = self.program(&mut open, sink);
        self.drafts.push(Draft { open, program });
        Ok(self.drafts.len() - 1)
    }

    /// Gives upserts their weights. That needs a shuffle, because a TRUNCATE must reach all partitions.
    pub(super) fn weighted(&mut self, open: Open, needed: &IdSet) -> Result<Open> {
        let (Flow::Upserts { has_versions }, PieceInput::Topic { name, .. }) = (open.flow, &open.reads)
        else {
            return Ok(open);
        };
        let title = Title::new(
            &format!("{}-rows", open.title.name),
            format!("keeps the rows of {name}"),
            Some("rows"),
        );
        let columns = open.layout.carried(needed);
        let sink = Sink::Upserts(open.layout.all(&columns)?);
        let writer = self.close(open, sink)?;
        Ok(Open::new(title, vec![writer], Source::Operator(Operator::Rows { has_versions }), columns, true))
    }

    /// Ends pieces with a sink that needs these columns. Returns their indexes.
    pub(super) fn close_all(
        &mut self,
        all: Vec<Open>,
        needed: &IdSet,
        sink: impl Fn(&Layout) -> Result<Sink>,
    ) -> Result<Vec<usize>> {
        let close = |open| {
            let open = self.weighted(open, needed)?;
            let sink = sink(&open.layout)?;
            self.close(open, sink)
        };
        all.into_iter().map(close).collect()
    }

    pub(super) fn shuffle(
        &mut self,
        all: Vec<Open>,
        Shuffled { key, columns, is_right, is_netted }: Shuffled<'_>,
    ) -> Result<Vec<usize>> {
        self.close_all(all, &key.into_iter().flatten().chain(columns).copied().collect(), |layout| {
            let key = key.map(|key| layout.all(key)).transpose()?;
            Ok(Sink::Shuffle(Shuffle {
                key,
                columns: layout.all(columns)?,
                is_right,
                is_netted,
                is_bundled: false,
            }))
        })
    }

    /// Continues in a piece without state, which gets a record for each row.
    pub(super) fn gather(&mut self, all: Vec<Open>, needed: &IdSet, name: &str) -> Result<Open> {
        let columns = all[0].layout.carried(needed);
        let changes = all[0].flow != Flow::Events;
        let delay_ms = all.iter().map(|open| open.delay_ms).min().unwrap_or(0);
        let key = changes.then_some(&columns[..]);
        let writers =
            self.shuffle(all, Shuffled { key, columns: &columns, is_right: false, is_netted: false })?;
        let title = Title::new(name, "gathers rows".to_owned(), None);
        Ok(Open { delay_ms, ..Open::new(title, writers, Source::Pass, columns, changes) })
    }

    /// Returns the pieces, and the id of their states. The last steps don't count if they make events, or if `rewrites` says that
    /// the last state can make all results again.
    pub(super) fn pieces(&mut self, rewrites: bool) -> (Vec<Piece>, u32) {
        let mut drafts = take(&mut self.drafts);
        bundle(&mut drafts);
        delay_results(&mut drafts);
        let mut meanings: Vec<Json> = drafts
            .iter()
            .map(|Draft { open, program }| json!([open.reads, open.writers, open.calls, program]))
            .collect();
        if let (Some(Draft { program, .. }), Some(meaning)) = (drafts.last_mut(), meanings.last_mut())
            && let Sink::Results(results) = &program.sink
            && (rewrites || !results.is_table)
        {
            let whole =
                std::mem::replace(&mut meaning[3], json!([program.source, rewrites.then_some(&results.key)]));
            program.results_id = if rewrites { hash(whole) } else { 0 };
        }
        let id = if drafts.len() > 1 { hash(meanings.into()) } else { 0 };
        let link = |program: Program| Link::Program {
            description: Box::new(program.description()),
            config: json!(Program { id, ..program }),
        };
        let mut pieces: Vec<Piece> = Vec::new();
        for (index, Draft { open, program }) in drafts.into_iter().enumerate() {
            open.writers.iter().for_each(|writer| pieces[*writer].writes = Some(index));
            let calls = open
                .calls
                .into_iter()
                .flat_map(|(program, function)| [link(program), Link::Function(function)]);
            pieces.push(Piece {
                name: if matches!(program.sink, Sink::Results(_)) {
                    String::new()
                } else {
                    free_name(&open.title.name, &pieces)
                },
                does: open.title.does,
                grows_with: open.title.grows_with.map(str::to_owned),
                reads: open.reads,
                writes: None,
                links: calls.chain([link(program)]).collect(),
            });
        }
        (pieces, id)
    }
}

/// Lets the last operators give their results the times of their windows or events, and not of their deadlines. Before
/// another operator, the lags of the columns include all delays.
fn delay_results(drafts: &mut [Draft]) {
    let mut last = Vec::from_iter(drafts.len().checked_sub(1));
    while let Some(index) = last.pop() {
        let Draft { open, program } = &mut drafts[index];
        match program.source {
            Source::Operator(_) => program.delay_ms = open.delay_ms,
            _ => last.extend(&open.writers),
        }
    }
}

/// Lets events share records wherever no result depends on their own timestamps.
fn bundle(drafts: &mut [Draft]) {
    for reader in 0..drafts.len() {
        let Draft { open, program } = &drafts[reader];
        let merges = matches!(program.sink, Sink::Combine(_) | Sink::Shortlist(_));
        let [of_left, of_right] = match &program.source {
            _ if !open.calls.is_empty() => continue,
            Source::Operator(Operator::Sessions(_)) => [true; 2],
            // A version may be a delete, whose time belongs to its record.
            Source::Operator(Operator::AsOf(_)) => [true, false],
            Source::Operator(Operator::Join(_)) => [merges; 2],
            _ => continue,
        };
        for writer in open.writers.clone() {
            if let Sink::Shuffle(shuffle) = &mut drafts[writer].program.sink {
                shuffle.is_bundled = if shuffle.is_right { of_right } else { of_left };
            }
        }
    }
}

fn free_name(wanted: &str, pieces: &[Piece]) -> String {
    let plain = wanted.replace(|next: char| !next.is_ascii_alphanumeric() && next != '_', "-");
    let plain = &plain[plain.len().saturating_sub(NAME_CHARS_MAX)..];
    let mut names = std::iter::once(plain.to_owned())
        .chain((2..=PIECES_MAX + 1).map(|number| format!("{plain}-{number}")));
    names.find(|name| name != "by" && pieces.iter().all(|piece| piece.name != *name)).unwrap_or_default()
}

/// Ignores the fields on which no state depends. It is never 0.
pub(crate) fn hash(mut meaning: Json) -> u32 {
    let mut rest = vec![&mut meaning];
    while let Some(next) = rest.pop() {
        match next {
            Json::Array(all) => rest.extend(all),
            Json::Object(fields) => {
                fields.retain(|name, _| {
                    !["label", "names", "late", "is_bundled", "closed_by", "is_last_piece"]
                        .contains(&name.as_str())
                });
                rest.extend(fields.values_mut());
            }
            _ => {}
        }
    }
    (xxh64(meaning.to_string().as_bytes(), 0) as u32).max(1)
}
