//! Follows the state and the results of both versions, and describes their difference.

use std::collections::BTreeMap;

use millstream_api::builds::{RowDifference, TableDifference};
use millstream_runtime::printable::printable;

use super::driver::Driver;
use crate::error::TransferError;
use crate::stored::rebuilds::{Rebuild, Role};
use crate::transfer::tables::{Content, Cursor, Log, Pair, Row, Side, Tables};

/// The rows that a held build shows of each table, and the bytes that it shows of each key and value.
const EXAMPLES_MAX: usize = 20;
const SHOWN_BYTES_MAX: usize = 200;

pub(super) struct Comparison {
    pub(super) tables: Tables,
    /// The usual topic of each table, with its role.
    pub(super) topics: Vec<(String, Role)>,
    /// The index of each log in `tables`, by its topic.
    logs: BTreeMap<String, usize>,
}

/// The differences of the results.
pub(super) struct Report {
    pub(super) tables: Vec<TableDifference>,
    /// The topics with a row of which the build has no record at all, not even a tombstone.
    pub(super) with_unknown_rows: Vec<String>,
}

impl Comparison {
    pub(super) fn new(driver: &Driver, build: &Rebuild) -> Self {
        let (snapshot, layout) = (driver.node.snapshot(), &build.layout);
        let tables = Tables::new(&driver.node, &driver.reader, &driver.pipeline);
        let mut own = Self { tables, topics: Vec::new(), logs: BTreeMap::new() };
        // The results come first, so that the switch writes them first.
        for content in [Content::Results, Content::State] {
            for (topic, output) in
                layout.topics.iter().filter(|(_, output)| content_of(output.role) == Some(content))
            {
                let table = u32::try_from(own.topics.len()).expect("a file has few topics");
                own.topics.push((topic.clone(), output.role));
                own.add(layout.hidden(topic), output.partitions, content, Some((table, Side::New)));
                // A changelog with other partitions is created again.
                let partitions = snapshot.partition_count(topic);
                if let Some(count) =
                    partitions.filter(|count| content == Content::Results || *count == output.partitions)
                {
                    own.add(topic, count, content, Some((table, Side::Old)));
                }
            }
        }
        for changelog in layout.old_stages.iter().map(|stage| stage.stored.changelog()) {
            if let Some(partitions) =
                snapshot.partition_count(&changelog).filter(|_| !own.logs.contains_key(&changelog))
            {
                own.add(&changelog, partitions, Content::State, None);
            }
        }
        own
    }

    fn add(&mut self, topic: &str, partitions: i32, content: Content, place: Option<(u32, Side)>) {
        self.logs.insert(topic.to_owned(), self.tables.logs.len());
        self.tables.logs.push(Log::new(topic, partitions, content, place));
    }

    /// Reads all that has been written to a topic by now. Returns none if it is not followed.
    pub(super) async fn follow(&mut self, topic: &str) -> Result<Option<&Log>, TransferError> {
        let Some(log) = self.logs.get(topic).copied() else { return Ok(None) };
        self.tables.follow_settled(log).await?;
        Ok(Some(&self.tables.logs[log]))
    }

    pub(super) async fn follow_settled(&mut self) -> Result<(), TransferError> {
        for log in 0..self.tables.logs.len() {
            self.tables.follow_settled(log).await?;
        }
        Ok(())
    }

    /// Returns the next rows that the switch may have to write; none at the end.
    pub(super) async fn next(&mut self, cursor: &mut Cursor) -> Result<Option<Vec<Pair>>, TransferError> {
        let Some(mut pairs) = self.tables.next(cursor).await? else { return Ok(None) };
        self.tables.remove_moved(&mut pairs).await?;
        Ok(Some(pairs))
    }

    /// While the versions still run, the rows that have changed in this round are set apart, and there are examples.
    pub(super) async fn report(&mut self, is_running: bool) -> Result<Report, TransferError> {
        let results = self.topics.iter().take_while(|(_, role)| *role != Role::State);
        let new = |(topic, _): &(String, Role)| TableDifference {
            topic: topic.clone(),
            ..TableDifference::default()
        };
        let mut report = Report { tables: results.map(new).collect(), with_unknown_rows: Vec::new() };
        let mut cursor = Cursor::marked_rows();
        while let Some(pairs) = self.next(&mut cursor).await? {
            for pair in pairs.iter().filter(|pair| pair.differs()) {
                let Some(table) = report.tables.get_mut(pair.table()) else { return Ok(report) };
                if is_running && pair.is_changing {
                    table.still_changing += 1;
                    continue;
                }
                match pair.present() {
                    [None, _] => table.added += 1,
                    [_, None] => table.deleted += 1,
                    _ => table.changed += 1,
                }
                if pair.new.is_none() && !report.with_unknown_rows.contains(&table.topic) {
                    report.with_unknown_rows.push(table.topic.clone());
                }
                if is_running && table.examples.len() < EXAMPLES_MAX {
                    table.examples.push(example(pair));
                }
            }
        }
        Ok(report)
    }
}

fn content_of(role: Role) -> Option<Content> {
    match role {
        Role::State => Some(Content::State),
        Role::Rows { .. } => Some(Content::Results),
        Role::Shuffle | Role::Events | Role::Letters | Role::Resent => None,
    }
}

fn example(pair: &Pair) -> RowDifference {
    let shown = |bytes: &[u8]| printable(&String::from_utf8_lossy(bytes), SHOWN_BYTES_MAX);
    let [old, new] = pair.present().map(|row| row.and_then(Row::value).map(shown));
    RowDifference { key: shown(pair.key()), old, new }
}
