//! Host calls that send messages, and that load and save a source's position.

use std::sync::Arc;
use std::time::Duration;

use millstream_record::{BatchBuilder, Header};

use super::{Result, Session, SessionError};
use crate::grants::RunnerKind;
use crate::partitioner::partition_of_key;
use crate::runner::outgoing::{Outgoing, check_count};
use crate::runner::port_task::Request;
use crate::runner::positions::{POSITIONS_TOPIC, ahead_key, position_key};
use crate::stage::{Delivery, OutputBatch, StageFailure, TopicInfo, TopicPartition};

/// The largest position that a source may save.
const POSITION_BYTES_MAX: usize = 64 * 1024;
const WOULD_REPEAT: &str = "it would duplicate records: it was interrupted after it had sent more than output_bytes_max \
    without saving a position. To continue with these duplicates, apply the file with \"delivery: at-least-once\". To \
    prevent this, raise that limit of the plugin, or save positions more often";

/// `apply` deletes the note of a source whose options change, and the old instance must not write it again before it ends.
const CAUGHT_UP_INTERVAL: Duration = Duration::from_secs(60);

impl Session {
    pub(crate) async fn send(&mut self, messages: &[Outgoing<'_>]) -> Result<()> {
        self.check_running()?;
        if messages.is_empty() {
            return Ok(());
        }
        check_count(messages.len()).map_err(SessionError::Invalid)?;
        self.describe_topics().await?;
        if self.output.is_full() {
            match self.keeps_positions && self.shared.spec.delivery == Delivery::ExactlyOnce {
                true => self.write_position(None).await?,
                false => self.flush().await?,
            }
        }
        self.rounds.progress();
        self.output.send(messages, self.shared.clock.wall_ms())
    }

    /// Describes the output topics if that is due.
    pub(super) async fn describe_topics(&mut self) -> Result<()> {
        // Held dead letters were made to fit the topics as they are described.
        if self.input.letter_bytes() > 0 {
            return Ok(());
        }
        let now = self.shared.clock.monotonic();
        let Some(unknown) = self.output.unknown(now).filter(|names| !names.is_empty()) else {
            return Ok(());
        };
        let topics = unknown.to_vec();
        let described =
            self.unless_stopped(self.ask_once(|reply| Request::Describe { topics, reply })).await?;
        let infos = described.map_err(|error| self.refused(error))?;
        self.output.describe(infos, now).map_err(SessionError::Unavailable)
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.check_begun()?;
        if self.output.is_empty() || (self.holds_effects() && !self.output.is_full()) {
            return Ok(());
        }
        self.write(None, Vec::new()).await
    }

    /// Lets look-ups begin, unless messages are still to be written.
    pub(crate) async fn note_caught_up(&mut self) {
        self.flush_before_wait().await;
        let now = self.shared.clock.monotonic();
        if self.has_begun && self.output.is_empty() && now >= self.next_caught_up {
            self.next_caught_up = now + CAUGHT_UP_INTERVAL;
            self.stop.run_until_cancelled(self.shared.note_caught_up()).await;
        }
    }

    pub(crate) async fn load_position(&mut self) -> Result<Option<Vec<u8>>> {
        self.check_running()?;
        let (key, partition) = self.position_place().await?;
        self.is_ahead = self.last_value(partition.clone(), ahead_key(&key).into()).await?.is_some();
        if self.is_ahead && self.shared.spec.delivery == Delivery::ExactlyOnce {
            return Err(self.fail(StageFailure::without_batch("stop", &WOULD_REPEAT)));
        }
        self.last_value(partition, key).await
    }

    async fn last_value(&mut self, partition: TopicPartition, key: Arc<str>) -> Result<Option<Vec<u8>>> {
        let found = self.unless_stopped(self.ask_once(|reply| Request::LastValue { partition, key, reply }));
        let found = found.await?.map_err(|error| self.refused(error))?;
        Ok(found.map(Vec::from))
    }

    pub(crate) async fn save_position(&mut self, position: &[u8]) -> Result<()> {
        self.check_begun()?;
        if position.len() > POSITION_BYTES_MAX {
            let message =
                format!("the position has {} bytes, and the limit is {POSITION_BYTES_MAX}", position.len());
            return Err(SessionError::Invalid(message));
        }
        self.write_position(Some(position)).await
    }

    /// Writes the queued messages with a position, or else with the mark that they are ahead of the saved one.
    async fn write_position(&mut self, position: Option<&[u8]>) -> Result<()> {
        let (key, TopicPartition { topic, partition }) = self.position_place().await?;
        let mut batch = BatchBuilder::new(usize::MAX);
        let header = Header { key: b"millstream.plugin", value: Some(self.label.as_bytes()) };
        let now_ms = self.shared.clock.wall_ms();
        let mut records = 0;
        let mut append = |key: &str, value| {
            records += 1;
            batch.append(now_ms, Some(key.as_bytes()), value, [header]).expect("the batch has no limit");
        };
        let mark = position.is_none().then_some(&b"true"[..]);
        if self.is_ahead || mark.is_some() {
            append(&ahead_key(&key), mark);
        }
        if position.is_some() {
            append(&key, position);
        }
        let bytes = batch.finish().expect("it has a record").into();
        self.write(Some(OutputBatch { topic, partition, records, bytes }), Vec::new()).await?;
        self.is_ahead = mark.is_some();
        Ok(())
    }

    /// Returns the key of this source's position, and the partition that stores it.
    async fn position_place(&mut self) -> Result<(Arc<str>, TopicPartition)> {
        self.check_kind(RunnerKind::Source)?;
        self.keeps_positions = true;
        if let Some(known) = &self.position_place {
            return Ok(known.clone());
        }
        let topic: Arc<str> = POSITIONS_TOPIC.into();
        let topics = vec![Arc::clone(&topic)];
        let infos = self.ask(|reply| Request::Describe { topics, reply }).await?;
        let info = infos.into_iter().next().flatten();
        let info = TopicInfo::require(&topic, info).map_err(SessionError::Unavailable)?;
        let spec = &self.shared.spec;
        if spec.delivery == Delivery::ExactlyOnce {
            self.output.keep_for_position(self.plugin().limits.output_bytes_max as usize);
        }
        let stored = spec.stored_name();
        let key: Arc<str> = position_key(&stored.pipeline, &stored.stage, self.task).into();
        let partition = partition_of_key(key.as_bytes(), info.partitions);
        Ok(self.position_place.insert((key, TopicPartition { topic, partition })).clone())
    }
}
