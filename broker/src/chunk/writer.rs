//! Packs chunks into objects, and uploads these while the next ones are read.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::{CHUNK_BYTES, Chunk, ChunkBuilder, Folder, ObjectId};
use crate::blocking::joined;
use crate::bucket::BucketError;
use crate::clock::SharedClock;
use crate::log::partition::Log;

/// The uploads that are under way. Each has its object in memory.
const UPLOADS_MAX: usize = 2;
/// From this size on, a chunk has an object of its own, which no other partition keeps from being deleted.
const OWN_OBJECT_BYTES: usize = 8 << 20;
/// A copy that gives way pauses this many times as long as it has worked.
const PAUSE_FACTOR: u32 = 7;
/// A chunk that takes longer has waited for the bucket, which costs producers nothing.
const CHUNK_WORK_TIME_MAX: Duration = Duration::from_millis(400);
const PAUSE_STEP: Duration = Duration::from_millis(100);

pub(crate) struct ObjectWriter {
    folder: Folder,
    clock: SharedClock,
    writer: u32,
    round: u64,
    bytes_per_second: u64,
    pub(crate) started: Instant,
    works_since: Instant,
    /// The object that small chunks share.
    shared: Option<Object>,
    uploads: JoinSet<Result<(), BucketError>>,
    pub(crate) bytes: u64,
    pub(crate) objects: u64,
}

struct Object {
    id: ObjectId,
    parts: Vec<Bytes>,
    bytes: usize,
}

impl ObjectWriter {
    pub(crate) fn new(folder: Folder, clock: &SharedClock, bytes_per_second: i64) -> Self {
        Self {
            folder,
            clock: clock.clone(),
            writer: 0,
            round: 0,
            bytes_per_second: bytes_per_second.unsigned_abs(),
            started: Instant::now(),
            works_since: Instant::now(),
            shared: None,
            uploads: JoinSet::new(),
            bytes: 0,
            objects: 0,
        }
    }

    /// Names the objects for tiered storage.
    pub(crate) fn tiered(self, writer: u32, round: u64) -> Self {
        Self { writer, round, ..self }
    }

    /// Names the objects for a backup.
    pub(crate) fn of_backup(self, round: u64) -> Self {
        Self { round, ..self }
    }

    /// Adds a chunk that has a batch. It is in the bucket only after [`finish`](Self::finish).
    pub(crate) async fn add(&mut self, builder: ChunkBuilder) -> Result<Chunk, BucketError> {
        let is_small = builder.bytes < OWN_OBJECT_BYTES;
        let mut object = self.shared.take_if(|_| is_small).unwrap_or_else(|| Object {
            id: ObjectId { writer: self.writer, round: self.round, ..ObjectId::new(&self.clock) },
            parts: Vec::new(),
            bytes: 0,
        });
        let (chunk, parts) = builder.finish(object.id, object.bytes);
        object.parts.extend(parts);
        object.bytes = chunk.index_range().end as usize;
        match is_small && object.bytes < CHUNK_BYTES {
            true => self.shared = Some(object),
            false => self.upload(object).await?,
        }
        self.bytes += u64::from(chunk.bytes);
        let due = self.started + Duration::from_secs_f64(self.bytes as f64 / self.bytes_per_second as f64);
        if due > Instant::now() {
            sleep_until(due).await;
        }
        Ok(chunk)
    }

    /// Pauses after a chunk of this log while producers need the machine, unless a rate is configured.
    pub(crate) async fn give_way(&mut self, log: &Log) -> Result<(), BucketError> {
        if self.bytes_per_second == i64::MAX.unsigned_abs() && log.appends_have_priority() {
            self.wait_for_uploads(0).await?;
            let worked = self.works_since.elapsed();
            if worked < PAUSE_STEP / PAUSE_FACTOR {
                return Ok(());
            }
            let end = self.works_since + worked.min(CHUNK_WORK_TIME_MAX) * (1 + PAUSE_FACTOR);
            while Instant::now() < end && log.appends_have_priority() {
                sleep(PAUSE_STEP).await;
            }
        }
        self.works_since = Instant::now();
        Ok(())
    }

    /// Later chunks will not share an object with earlier ones.
    pub(crate) async fn end_object(&mut self) -> Result<(), BucketError> {
        match self.shared.take() {
            Some(object) => self.upload(object).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn finish(&mut self) -> Result<(), BucketError> {
        self.end_object().await?;
        self.wait_for_uploads(0).await
    }

    async fn upload(&mut self, object: Object) -> Result<(), BucketError> {
        self.wait_for_uploads(UPLOADS_MAX - 1).await?;
        let folder = self.folder.clone();
        self.uploads.spawn(async move { folder.put(&object.id.to_string(), object.parts).await });
        self.objects += 1;
        Ok(())
    }

    async fn wait_for_uploads(&mut self, left: usize) -> Result<(), BucketError> {
        while self.uploads.len() > left {
            joined(self.uploads.join_next().await.expect("there is one"))?;
        }
        Ok(())
    }
}
