//! Writes a batch and its offsets in one transaction. If the server refuses a statement, the steps are halved until the
//! bad rows are found.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;
use postgres_client::{Connection, Failure, GONE_HEADER, Kind};

use crate::batch::{Batch, Shape, Step, Verb};
use crate::config::Config;
use crate::progress::{Offsets, Progress, WRITTEN_AHEAD};
use crate::rejection::Rejection;
use crate::statements::Requests;
use crate::table::is_equal;
use crate::ties::{Copies, GRANT, interim_updates};
use crate::{epochs, moves, reorder, spellings, ties};

/// The server ends a transaction whose member is silent for this long. Its locks would hold up the next owner.
const IDLE_TIME_MAX: Duration = Duration::from_secs(45);
/// The list of refused records may be this large.
const MESSAGE_BYTES_MAX: usize = 12 * 1024 * 1024;
/// The most transactions that pass without an attempt to COPY upserts.
const PAUSE_MAX: u32 = 4096;
const FOREIGN_KEY_VIOLATION: &str = "23503";

/// The remedy for a constraint between rows with different keys.
pub(crate) const ORDER: &str = "Records are in order only within a partition: to copy captured tables, drop such a \
                                constraint from the copy, or use one topic with one partition";

pub(crate) struct Database<'c> {
    pub(crate) config: &'c Config,
    pub(crate) connection: Connection,
    pub(crate) offsets: Offsets,
    pub(crate) copies: Copies,
    /// The statements that begin a transaction.
    begin: String,
    /// True if upserts were sent as a COPY since the savepoint.
    is_attempting: bool,
    /// The transactions that must pass before the next attempt, and their number after the last failure.
    pause: u32,
    last_pause: u32,
    /// The values of the last step, if that was a delete.
    last_delete: String,
    /// The records of this transaction that a foreign key has refused. After [`OnBreach::Reorder`], they wait for
    /// other copied rows.
    pub(crate) dangling: BTreeSet<usize>,
    /// The numbers of the rows that were written and deleted ahead of the next transaction.
    rows_ahead: [u64; 2],
}

/// A transaction whose last request may still be under way.
pub(crate) struct Transaction {
    messages: Vec<Message>,
    /// Without the records that an earlier transaction has written.
    batch: Batch,
    progress: BTreeMap<Partition, Progress>,
    /// The records whose rows were missing so far, or the failure that has ended the requests.
    sent: Result<Sent, Failure>,
    begun: Instant,
}

/// The sink's policy for captured changes that violate a foreign key or a deferred constraint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnBreach {
    /// Nothing is written.
    Wait,
    /// The other changes are written, if their order does not matter.
    Reorder,
    Reject,
}

pub(crate) enum Begun {
    Open(Box<Transaction>),
    /// The offsets stay, because these records break a constraint that later ones may satisfy.
    Incomplete(Vec<Message>),
}

#[derive(Default)]
struct Sent {
    is_waiting: bool,
    /// The indexes of the records whose rows could not be updated, with the reasons.
    missing: Vec<(usize, Rejection)>,
}

/// The result of a committed transaction.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) messages: Vec<Message>,
    /// The reasons to reject records, by their index. The first record is rejected already.
    pub(crate) refused: BTreeMap<usize, Rejection>,
    pub(crate) time: Duration,
    /// The numbers of the rows that were written and deleted.
    pub(crate) rows: [u64; 2],
    /// The error with which a rejected record has stopped the sink. Only the records before it are written.
    pub(crate) stop: Option<Error>,
}

impl<'c> Database<'c> {
    pub(crate) fn open(config: &'c Config) -> Result<Self> {
        let mut connection = Connection::open(&config.connection)?;
        connection.limit_messages(MESSAGE_BYTES_MAX);
        // The server then names a lock as the reason, before the sink gives up on it.
        let lock_ms = (config.connection.timeout().as_millis() * 4 / 5).clamp(1, i32::MAX as u128);
        connection.set(&[("lock_timeout", &lock_ms.to_string())])?;
        // Deferred constraints are checked for each row, or their error would name none. The group's offset is committed
        // next, so the rows must be on disk.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; \
             SET LOCAL idle_in_transaction_session_timeout = {}; \
             SELECT pg_catalog.set_config('synchronous_commit', 'on', true) \
             WHERE pg_catalog.current_setting('synchronous_commit') = 'off'",
            IDLE_TIME_MAX.as_millis()
        );
        let offsets = Offsets::open(&mut connection, config.offsets_table())?;
        Ok(Self {
            connection,
            offsets,
            config,
            copies: Copies::default(),
            begin,
            is_attempting: false,
            pause: 0,
            last_pause: 0,
            dangling: BTreeSet::new(),
            rows_ahead: [0; 2],
            last_delete: String::new(),
        })
    }

    /// Begins a transaction, and sends the rows that are not written yet. `progress` has the key of each partition.
    pub(crate) fn begin(
        &mut self,
        messages: Vec<Message>,
        mut batch: Batch,
        mut progress: BTreeMap<Partition, Progress>,
        on_breach: OnBreach,
    ) -> Result<Begun> {
        let may_wait = on_breach != OnBreach::Reject;
        batch.sources.iter().try_for_each(|source| self.offsets.claim(&mut self.connection, source))?;
        ties::register(self, &batch, &messages)?;
        self.offsets.lock(&mut self.connection, &self.begin, &mut progress)?;
        for (partition, Progress { key, .. }) in progress.iter().filter(|(_, of)| of.next == 0) {
            let mut firsts = messages.chunk_by(is_same_partition).map(|part| &part[0]);
            if let Some(first) = firsts.find(|first| partition_of(first) == *partition) {
                self.offsets.check_restore(&mut self.connection, partition, key, first.offset)?;
            }
        }
        let enforced = ties::plan(self, &mut batch, &messages)?;
        #[expect(clippy::disallowed_methods, reason = "in a plugin, this is the host's clock")]
        let begun = Instant::now();
        skip_written(&mut batch, &messages, &progress);
        spellings::plan(self, &mut batch, &messages)?;
        let may_reorder = on_breach == OnBreach::Reorder && reorder::prepare(&mut batch, &enforced);
        if self.config.truncates() {
            epochs::plan(self, &mut batch, &messages)?;
        }
        // A rollback to the savepoint must keep the locks.
        self.connection.execute("SAVEPOINT steps")?;
        self.dangling.clear();
        self.pause = self.pause.saturating_sub(1);
        let candidates = if may_reorder { reorder::candidates(&batch, &enforced) } else { Vec::new() };
        let is_reordered = may_reorder || progress.values().any(Progress::has_rows_ahead);
        let is_settled = !enforced.is_empty()
            && moves::join(&mut batch, &messages, &enforced, may_wait)?
            && self.write_deferred(&mut batch, may_wait, is_reordered)?;
        if !enforced.is_empty() && !is_settled && may_wait {
            self.write_ahead(Batch { steps: candidates, ..batch }, &messages, progress)?;
            return Ok(Begun::Incomplete(messages));
        }
        let steps = if is_settled { &[] } else { &batch.steps[..] };
        let sent = self.send(Requests { steps, lines: &batch.lines, may_attempt: self.pause == 0 });
        Ok(Begun::Open(Box::new(Transaction { messages, batch, progress, sent, begun })))
    }

    /// Ends the transaction. Commits the steps that the server accepts, and notes their records as written.
    fn write_ahead(
        &mut self,
        mut batch: Batch,
        messages: &[Message],
        mut progress: BTreeMap<Partition, Progress>,
    ) -> Result<()> {
        self.dangling.clear();
        if batch.steps.is_empty() {
            return Ok(self.connection.execute("ROLLBACK").map(drop)?);
        }
        let sent = self.send(Requests { steps: &batch.steps, lines: &batch.lines, may_attempt: false });
        self.settle(sent, &batch.steps, &batch.lines, &mut batch.refused)?;
        reorder::forgive_replaced(&mut batch);
        // Another refusal, such as that of a unique value, may also end when a waiting row has passed.
        if !self.dangling.is_empty() {
            self.dangling = batch.refused.keys().copied().collect();
        }
        let records = batch.steps.iter().map(|step| step.record);
        let written: BTreeSet<usize> = records.filter(|record| !batch.refused.contains_key(record)).collect();
        for message in written.iter().map(|record| &messages[*record]) {
            let progress = progress.get_mut(&partition_of(message)).expect("each partition is locked");
            progress.refused.insert(message.offset, WRITTEN_AHEAD.to_owned());
        }
        self.offsets.commit(&mut self.connection, &progress)?;
        self.rows_ahead = self.count(&batch);
        let mut counted = batch.counted.iter().filter(|(record, _)| written.contains(record));
        counted.try_for_each(|(_, counter)| metrics::counter(counter, 1))
    }

    /// Writes the steps, and checks deferrable constraints after the last one. Returns false, and writes nothing, if
    /// that check fails, or if `may_wait` and another foreign key refuses a row. If `is_reordered`, any refusal counts:
    /// a later row may have taken a unique value.
    fn write_deferred(&mut self, batch: &mut Batch, may_wait: bool, is_reordered: bool) -> Result<bool> {
        self.connection.execute("SAVEPOINT whole; SET CONSTRAINTS ALL DEFERRED; SAVEPOINT steps")?;
        let sent = self.send(Requests { steps: &batch.steps, lines: &batch.lines, may_attempt: false });
        let mut refused = BTreeMap::new();
        self.settle(sent, &batch.steps, &batch.lines, &mut refused)?;
        if !self.dangling.is_empty() {
            let interim = interim_updates(batch);
            refused.retain(|record, _| !(interim.contains(record) && self.dangling.remove(record)));
        }
        let is_incomplete = !self.dangling.is_empty() || (is_reordered && !refused.is_empty());
        if !is_incomplete || !may_wait {
            match self.connection.execute("SET CONSTRAINTS ALL IMMEDIATE") {
                Ok(_) => {
                    batch.refused.extend(refused);
                    return Ok(true);
                }
                Err(failure) if is_caused_by_rows(&failure, 1) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        self.connection.execute("ROLLBACK TO whole")?;
        Ok(false)
    }

    /// Waits for the rows, rejects the first bad record, and commits the transaction.
    pub(crate) fn finish(&mut self, sink: &mut Sink, transaction: Transaction) -> Result<Written> {
        let Transaction { mut messages, mut batch, mut progress, sent, begun } = transaction;
        let Batch { steps, lines, refused, .. } = &mut batch;
        self.settle(sent, steps, lines, refused)?;
        skip_gone_rows(&mut batch, &messages);
        batch.refuse_joined();
        // Only the node knows whether a rejection stops the sink, so it is asked before the commit. It keeps the dead
        // letter until the group's offset is committed.
        let rejected = |(record, reason): (&usize, &Rejection)| {
            Some((*record, sink.reject(&messages[*record], reason.text()).err()?))
        };
        if let Some((end, stop)) = batch.refused.first_key_value().and_then(rejected) {
            self.connection.execute("ROLLBACK")?;
            if end == 0 {
                return Ok(Written { stop: Some(stop), ..Written::default() });
            }
            messages.truncate(end);
            batch.retain(|record| record < end);
            let Begun::Open(before) = self.begin(messages, batch, progress, OnBreach::Reject)? else {
                return Err(stop);
            };
            return Ok(Written { stop: Some(stop), ..self.finish(sink, *before)? });
        }
        advance(&mut progress, &messages, &batch.refused);
        self.offsets.commit(&mut self.connection, &progress)?;
        let mut counted = batch.counted.iter().filter(|(record, _)| !batch.refused.contains_key(record));
        counted.try_for_each(|(_, counter)| metrics::counter(counter, 1))?;
        let rows = self.count(&batch);
        Ok(Written { messages, refused: batch.refused, time: begun.elapsed(), rows, stop: None })
    }

    /// Returns the numbers of the rows that are written and deleted. The tombstone after a delete does not count.
    fn count(&mut self, batch: &Batch) -> [u64; 2] {
        let mut rows = std::mem::take(&mut self.rows_ahead);
        for step in batch.steps.iter().filter(|step| !batch.refused.contains_key(&step.record)) {
            if matches!(step.shape.verb, Verb::Delete | Verb::Truncate) {
                let delete = format!("{} {}", step.shape.table.quoted, &batch.lines[step.line.clone()]);
                rows[1] += u64::from(delete != self.last_delete);
                self.last_delete = delete;
            } else {
                rows[0] += 1;
                self.last_delete.clear();
            }
        }
        rows
    }

    /// Sends steps, and does not wait for the last answer. Each request is made while the server works on the one before.
    fn send(&mut self, requests: Requests<'_>) -> Result<Sent, Failure> {
        let mut sent = Sent::default();
        for request in requests {
            self.wait(&mut sent)?;
            self.is_attempting |= request.is_attempt;
            match request.copied {
                Some(data) => self.connection.send_copy(&request.sql, data.as_bytes())?,
                None => self.connection.send(&request.sql)?,
            }
            sent.is_waiting = true;
        }
        Ok(sent)
    }

    fn wait(&mut self, sent: &mut Sent) -> Result<(), Failure> {
        if std::mem::take(&mut sent.is_waiting) {
            for row in self.connection.rows()? {
                let reason = if row.flag(1) { Rejection::FixedColumn } else { Rejection::MissingRow };
                sent.missing.push((row.number(0)?, reason));
            }
        }
        Ok(())
    }

    /// Completes the steps that were sent since the savepoint, except for those that the server refuses.
    fn settle(
        &mut self,
        sent: Result<Sent, Failure>,
        steps: &[Step],
        lines: &str,
        refused: &mut BTreeMap<usize, Rejection>,
    ) -> Result<()> {
        let is_attempt = std::mem::take(&mut self.is_attempting);
        let failure = match sent.and_then(|mut sent| self.wait(&mut sent).map(|()| sent.missing)) {
            Ok(missing) => {
                self.last_pause /= if is_attempt { 2 } else { 1 };
                let missing = BTreeMap::from_iter(missing);
                let known = steps.iter().filter_map(|step| missing.get_key_value(&step.record));
                refused.extend(known.map(|(record, reason)| (*record, reason.clone())));
                return Ok(());
            }
            Err(failure) if is_caused_by_rows(&failure, steps.len()) => failure,
            // The next instance reads the table's columns again.
            Err(failure) if matches!(&*failure.code, "42703" | "42P01") => {
                return Err(Error::retry(failure.message));
            }
            Err(failure) => return Err(failure.into()),
        };
        self.connection.execute("ROLLBACK TO steps")?;
        if is_attempt {
            self.last_pause = (self.last_pause * 4).clamp(4, PAUSE_MAX);
            self.pause = self.last_pause;
            let sent = self.send(Requests { steps, lines, may_attempt: false });
            return self.settle(sent, steps, lines, refused);
        }
        if let [step] = steps {
            self.dangling.extend((failure.code == FOREIGN_KEY_VIOLATION).then_some(step.record));
            refused.insert(step.record, Rejection::Other(self.reason(step, lines, &failure)?));
            return Ok(());
        }
        let (first, second) = steps.split_at(steps.len() / 2);
        for half in [first, second] {
            let sent = self.send(Requests { steps: half, lines, may_attempt: false });
            self.settle(sent, half, lines, refused)?;
            self.connection.execute("RELEASE steps; SAVEPOINT steps")?;
        }
        Ok(())
    }

    /// Returns the reason for a refused step, with its column or its remedy.
    fn reason(&mut self, step: &Step, lines: &str, failure: &Failure) -> Result<String> {
        let Shape { table, verb, columns, is_captured, .. } = &*step.shape;
        let reason = format!("PostgreSQL refuses the row: {}", failure.message);
        if failure.code == FOREIGN_KEY_VIOLATION && *is_captured {
            return Ok(format!(
                "{reason}. If the source has the same foreign key, set `replica: true`, and {GRANT}"
            ));
        }
        if matches!(&*failure.code, FOREIGN_KEY_VIOLATION | "23505") && *verb != Verb::Insert {
            return Ok(format!("{reason}. {ORDER}"));
        }
        if !failure.code.starts_with("22") || !table.takes_copy || columns.is_empty() || *verb == Verb::Delete
        {
            return Ok(reason);
        }
        // Only COPY names the column of a bad value.
        let values: Vec<&str> = step.values(lines).take(columns.len()).collect();
        let copy = format!("COPY {} ({}) FROM STDIN", table.quoted, table.names(columns));
        let again = match self.connection.copy_in(&copy, (values.join("\t") + "\n").as_bytes()) {
            Err(again) if again.code.is_empty() => return Err(again.into()),
            Err(again) if again.code == failure.code => Some(again),
            _ => None,
        };
        self.connection.execute("ROLLBACK TO steps")?;
        let mut names = columns.iter().map(|place| &table.columns[*place].name);
        Ok(match again.and_then(|again| names.find(|name| again.is_in_column(name))) {
            Some(name) => format!("PostgreSQL refuses the field {name:?}: {}", failure.message),
            None => reason,
        })
    }
}

/// Removes the steps that an earlier transaction has written, and repeats its refusals.
fn skip_written(batch: &mut Batch, messages: &[Message], progress: &BTreeMap<Partition, Progress>) {
    let mut is_written = Vec::with_capacity(messages.len());
    let mut refused_before = Vec::new();
    for part in messages.chunk_by(is_same_partition) {
        let Progress { next, refused, .. } = &progress[&partition_of(&part[0])];
        for message in part {
            let note = refused.get(&message.offset);
            let reason = note.filter(|note| *note != WRITTEN_AHEAD);
            refused_before.extend(reason.map(|reason| (is_written.len(), Rejection::stored(reason))));
            is_written.push(message.offset < *next || note.is_some());
        }
    }
    batch.retain(|record| !is_written[record]);
    batch.refused.extend(refused_before);
}

/// Counts the updates whose rows are missing here and at the source. The deletes of those rows follow.
fn skip_gone_rows(batch: &mut Batch, messages: &[Message]) {
    let is_gone = |record: &usize, reason: &mut Rejection| {
        *reason == Rejection::MissingRow && messages[*record].headers().any(|(key, _)| key == GONE_HEADER)
    };
    let gone: BTreeSet<usize> = batch.refused.extract_if(.., is_gone).map(|(record, _)| record).collect();
    batch.retain(|record| !gone.contains(&record));
    batch.counted.extend(gone.into_iter().map(|record| (record, "updates_of_deleted_rows_skipped")));
}

/// Moves the progress behind the records.
fn advance(
    progress: &mut BTreeMap<Partition, Progress>,
    messages: &[Message],
    refused: &BTreeMap<usize, Rejection>,
) {
    let mut seen = BTreeSet::new();
    for part in messages.chunk_by(is_same_partition) {
        let (partition, next) = (partition_of(&part[0]), part[part.len() - 1].offset + 1);
        let progress = progress.get_mut(&partition).expect("each partition is locked");
        progress.next = progress.next.max(next);
        if seen.insert(partition) {
            // The group has committed the records before this batch, with their dead letters.
            progress.refused = progress.refused.split_off(&part[0].offset);
        }
    }
    for (record, reason) in refused {
        let message = &messages[*record];
        let progress = progress.get_mut(&partition_of(message)).expect("each partition is locked");
        progress.refused.insert(message.offset, reason.text().to_owned());
    }
}

fn is_caused_by_rows(failure: &Failure, steps: usize) -> bool {
    match &*failure.code {
        // Two keys of a statement are equal for the server, such as 1 and 1.0.
        "21000" => steps > 1,
        // Some types, such as tsvector, report a bad value as a syntax error.
        "42601" => !failure.is_in_function(),
        // A trigger may raise a code of its own, or fail in another language than PL/pgSQL.
        code if failure.kind == Kind::Stop && !code.starts_with("42") => {
            failure.is_raised() || code.starts_with("38")
        }
        _ => failure.kind == Kind::BadRow,
    }
}

pub(crate) fn is_same_partition(one: &Message, other: &Message) -> bool {
    one.partition == other.partition && is_equal(&one.topic, &other.topic)
}

pub(crate) fn partition_of(message: &Message) -> Partition {
    Partition { topic: message.topic.clone(), partition: message.partition }
}
