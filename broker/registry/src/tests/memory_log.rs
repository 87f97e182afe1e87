//! A compacted log in memory, which several registries share, and whose calls may fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::log::Fetched;
use crate::{Log, LogEnd, LogError, Record};

#[derive(Clone, Default)]
pub(super) struct MemoryLog(Arc<Mutex<Contents>>);

#[derive(Default)]
pub(super) struct Contents {
    pub(super) records: BTreeMap<i64, Record>,
    pub(super) end: LogEnd,
    pub(super) is_down: bool,
    pub(super) conflicts: usize,
    faults: Option<StdRng>,
}

impl MemoryLog {
    pub(super) fn with_faults(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Contents {
            faults: Some(StdRng::seed_from_u64(seed)),
            ..Contents::default()
        })))
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap()
    }

    /// Keeps the last record of each key, and no tombstone.
    pub(super) fn compact(&self) {
        let records = &mut self.contents().records;
        let last: BTreeMap<_, _> = records.iter().map(|(offset, of)| (of.key.clone(), *offset)).collect();
        records.retain(|offset, of| last[&of.key] == *offset && of.value.is_some());
    }

    /// Lets other requests go first, and fails sometimes.
    async fn travel(&self) -> Result<(), LogError> {
        let roll = self.contents().faults.as_mut().map(|dice| dice.random_range(0..10));
        tokio::time::sleep(std::time::Duration::from_millis(roll.unwrap_or(0))).await;
        match roll == Some(9) || self.contents().is_down {
            true => Err(LogError::Unavailable("no leader".to_owned())),
            false => Ok(()),
        }
    }
}

impl Contents {
    pub(super) fn push(&mut self, record: Record) {
        self.records.insert(self.end.offset, record);
        self.end.offset += 1;
    }
}

impl Log for MemoryLog {
    fn end(&self) -> BoxFuture<'_, Result<LogEnd, LogError>> {
        Box::pin(async {
            let end = self.contents().end;
            self.travel().await.map(|()| end)
        })
    }

    fn read(&self, from: i64) -> BoxFuture<'_, Result<Fetched, LogError>> {
        Box::pin(async move {
            self.travel().await?;
            let contents = self.contents();
            let records = contents.records.range(from..).map(|(offset, of)| (*offset, of.clone()));
            Ok((records.collect(), contents.end.offset))
        })
    }

    fn append<'a>(&'a self, at: i64, records: &'a [Record]) -> BoxFuture<'a, Result<(), LogError>> {
        Box::pin(async move {
            self.travel().await?;
            {
                let mut contents = self.contents();
                if contents.end.offset != at {
                    contents.conflicts += 1;
                    return Err(LogError::OtherEnd);
                }
                records.iter().for_each(|record| contents.push(record.clone()));
            }
            self.travel().await
        })
    }
}
