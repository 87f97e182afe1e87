//! Runs the pieces of a query in a seeded order. Records keep their order only between each pair of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millstream_sdk::testing::{Harness, Input, Outcome};
use millstream_sql::{Catalog, InputKind, Link, Options, Piece, PieceInput, Query, parse_columns, plan};
use serde_json::Value as Json;

use crate::Sql;

pub(super) const GRACE_MS: i64 = 20;
const STORES: &str = "meta queue failures deadlines rows groups values panes left right sessions";

pub(super) struct Cluster {
    query: Query,
    pieces: Vec<Harness<Sql>>,
    partitions: u32,
    seed: u64,
    /// By the piece and the partition that read them, and those that have written them.
    waiting: BTreeMap<[(usize, u32); 2], Vec<Input>>,
    rows: BTreeMap<Vec<u8>, Json>,
    pub(super) rejected: Vec<String>,
    /// Those of the results.
    pub(super) timestamps: Vec<i64>,
}

pub(super) fn sorted(mut rows: Vec<Json>) -> Vec<Json> {
    rows.sort_by_cached_key(Json::to_string);
    rows
}

/// `a` and `b` are tables, and `e` and `f` have events.
fn planned(text: &str, options: Options) -> Query {
    let input = |name: &str| {
        let columns =
            parse_columns("id int primary key, k int, n int, pad text, t timestamp, doc jsonb").unwrap();
        let kind = if name < "e" { InputKind::Table } else { InputKind::Events };
        (name.to_owned(), millstream_sql::Input { columns, kind, time: Some("t".to_owned()), lags: None })
    };
    let catalog = Catalog { inputs: ["a", "b", "e", "f"].map(input).into(), ..Catalog::default() };
    plan(text, &catalog, &Options { grace_ms: GRACE_MS, ..options }).unwrap().0
}

fn config(piece: &Piece) -> String {
    let [Link::Program { config, .. }] = &piece.links[..] else { panic!("it calls a function") };
    config.to_string()
}

impl Cluster {
    pub(super) fn new(text: &str, partitions: u32) -> Self {
        let query = planned(text, Options::default());
        let mut pieces: Vec<Harness<Sql>> =
            query.pieces.iter().map(|piece| Harness::new(&config(piece)).unwrap()).collect();
        pieces.iter_mut().for_each(|piece| _ = piece.hold_event_time());
        let seed = partitions.into();
        Self {
            query,
            pieces,
            partitions,
            seed,
            waiting: BTreeMap::new(),
            rows: BTreeMap::new(),
            rejected: Vec::new(),
            timestamps: Vec::new(),
        }
    }

    pub(super) fn edit(&mut self, text: &str) {
        self.replace(text, false);
    }

    /// Keeps the states for a query with more aggregates. Returns the columns that count from now on.
    pub(super) fn extend(&mut self, text: &str) -> Option<Vec<String>> {
        let before = self.query.state_id;
        self.replace(text, true);
        self.query.columns_added_since(before)
    }

    fn replace(&mut self, text: &str, may_extend_states: bool) {
        let applied = Some(self.query.clone());
        self.query = planned(text, Options { applied, may_extend_states, ..Options::default() });
        let pairs = self.pieces.drain(..).zip(&self.query.pieces);
        self.pieces = pairs.map(|(old, new)| old.upgrade(&config(new)).unwrap()).collect();
    }

    pub(super) fn random(&mut self, end: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.seed >> 33) % end
    }

    pub(super) fn write(&mut self, topic: &str, key: u64, value: Option<Json>) {
        for (index, piece) in self.query.pieces.iter().enumerate() {
            if matches!(&piece.reads, PieceInput::Topic { name, .. } if name == topic) {
                let record = value.as_ref().map_or_else(Input::null, |value| Input::value(value.to_string()));
                self.waiting
                    .entry([(index, key as u32 % self.partitions); 2])
                    .or_default()
                    .push(record.key(key.to_string()).timestamp(500));
            }
        }
    }

    fn deliver(&mut self, from: (usize, u32), outcome: Outcome) {
        self.rejected.extend(outcome.rejected.into_iter().map(|rejection| rejection.reason));
        for output in
            outcome.outputs.into_iter().filter(|output| output.key.is_some() || output.value.is_some())
        {
            self.timestamps.extend(self.query.pieces[from.0].writes.is_none().then_some(output.timestamp));
            let key = output.key.clone().unwrap_or_default();
            match (self.query.pieces[from.0].writes, &output.value) {
                (Some(reader), value) => {
                    let partition = key.iter().map(|byte| u32::from(*byte)).sum::<u32>() % self.partitions;
                    let record = Input::value(value.as_ref().unwrap()).key(key).timestamp(output.timestamp);
                    self.waiting.entry([(reader, partition), from]).or_default().push(record);
                }
                (None, None) => _ = self.rows.remove(&key),
                (None, _) if self.query.is_table => _ = self.rows.insert(key, output.json()),
                (None, _) => _ = self.rows.insert(self.rows.len().to_string().into(), output.json()),
            }
        }
    }

    fn places(&self) -> Vec<(usize, u32)> {
        (0..self.pieces.len())
            .flat_map(|piece| (0..self.partitions).map(move |partition| (piece, partition)))
            .collect()
    }

    fn settle(&mut self) {
        while !self.waiting.is_empty() {
            let index = self.random(self.waiting.len() as u64) as usize;
            let count = 1 + self.random(20) as usize;
            let (&[place, _], queue) = self.waiting.iter_mut().nth(index).unwrap();
            let piece = self.pieces[place.0].partition(place.1);
            let mut outcomes = vec![piece.run(queue.drain(..count.min(queue.len()))).unwrap()];
            while !piece.state("millstream.waiting").is_empty() {
                outcomes.push(piece.advance_clock(Duration::ZERO).unwrap());
                outcomes.push(piece.advance_event_time(0).unwrap());
            }
            self.waiting.retain(|_, queue| !queue.is_empty());
            outcomes.into_iter().for_each(|outcome| self.deliver(place, outcome));
        }
    }

    /// Runs only the first piece.
    pub(super) fn fill_shuffles(&mut self) {
        for place in (0..self.partitions).map(|partition| (0, partition)) {
            let records = self.waiting.remove(&[place; 2]).unwrap_or_default();
            let outcome = self.pieces[0].partition(place.1).run(records).unwrap();
            self.deliver(place, outcome);
        }
    }

    pub(super) fn first_piece(&mut self) -> &mut Harness<Sql> {
        &mut self.pieces[0]
    }

    /// Returns the timestamps of the records that the first piece writes to its shuffle in one call.
    pub(super) fn shuffled_timestamps(&mut self, records: impl IntoIterator<Item = Input>) -> Vec<i64> {
        let outputs = self.pieces[0].run(records).unwrap().outputs;
        outputs.iter().filter(|output| output.value.is_some()).map(|output| output.timestamp).collect()
    }

    pub(super) fn advance(&mut self, time_ms: i64) {
        for place in self.places() {
            self.settle();
            let outcome = self.pieces[place.0].partition(place.1).advance_event_time(time_ms).unwrap();
            self.deliver(place, outcome);
        }
    }

    pub(super) fn result(&mut self) -> Vec<Json> {
        self.settle();
        sorted(self.rows.values().cloned().collect())
    }

    pub(super) fn late(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.counter("late_records")).sum()
    }

    pub(super) fn used_stores(&mut self) -> Vec<&'static str> {
        let mut used = BTreeSet::new();
        for (piece, partition) in self.places() {
            let piece = self.pieces[piece].partition(partition);
            used.extend(
                STORES.split(' ').filter(|store| {
                    piece.state(store).len() + piece.state(&format!("{store}.pages")).len() > 0
                }),
            );
        }
        used.into_iter().collect()
    }
}
