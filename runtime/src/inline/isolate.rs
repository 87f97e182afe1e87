//! Handling of a batch that crashes a plugin: the records that cause the crash are removed if the policy allows it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::answer::{InlineAnswer, InlineError, InlineRecords, answer};
use super::worker::{Mapped, Worker};
use crate::batch::{InputBatch, Position};
use crate::inline::OnFailure;
use crate::stage::{DeployedChains, Halving, OnError, Rejection};

/// Maximum number of crashing records that are remembered.
const CRASHING_RECORDS_MAX: usize = 1000;
/// The whole batch fails when its search has exceeded both of these. No client waits for longer.
const CRASHES_MAX: u32 = 64;
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// Records of a view's topic that crash its plugins. Finding such a record may take longer than a reader waits. So
/// the result is kept, and the next reader does not have to start again.
#[derive(Default)]
pub(super) struct CrashingRecords(Mutex<CrashReasons>);

/// Topic, partition and offset.
type Place = (Arc<str>, i32, i64);

#[derive(Default)]
struct CrashReasons {
    /// The deployment in which the records crashed a plugin.
    generation: u64,
    /// The plugin's index in the chain, and the reason.
    reasons: BTreeMap<Place, (usize, Arc<str>)>,
}

impl CrashingRecords {
    fn insert(&self, generation: u64, input: &InputBatch, index: usize, plugin: usize, reason: &Arc<str>) {
        if input.position != Position::View {
            return;
        }
        let mut found = self.0.lock();
        if found.generation != generation {
            *found = CrashReasons { generation, reasons: BTreeMap::new() };
        }
        if found.reasons.len() < CRASHING_RECORDS_MAX {
            let offset = input.offset(&input.records[index]);
            let place = (Arc::clone(&input.topic), input.partition, offset);
            found.reasons.insert(place, (plugin, Arc::clone(reason)));
        }
    }

    /// Returns the known crashing records of a batch.
    fn of(&self, generation: u64, input: &InputBatch) -> Vec<Rejection> {
        let found = self.0.lock();
        if input.position != Position::View || found.generation != generation || found.reasons.is_empty() {
            return Vec::new();
        }
        let rejection = |(origin, record)| {
            let place = (Arc::clone(&input.topic), input.partition, input.offset(record));
            let (plugin, reason) = found.reasons.get(&place)?.clone();
            Some(Rejection::new(origin, Some(plugin), reason))
        };
        (0..).zip(&input.records).filter_map(rejection).collect()
    }
}

impl Worker {
    /// True if the policy allows the removal of records that crash a plugin.
    pub(super) fn may_isolate(&self) -> bool {
        self.context.spec.stage.on_error != OnError::Stop && self.context.spec.on_failure != OnFailure::Pass
    }

    /// Returns the records of a batch that are known to crash the current plugins.
    pub(super) fn found(&self, input: &InputBatch) -> Vec<Rejection> {
        let generation = self.chains.as_ref().map_or(0, DeployedChains::generation);
        self.context.crashing_records.of(generation, input)
    }

    /// Transforms a batch without the records that crash a plugin. The records in `found` are already known.
    pub(super) async fn isolate(
        &mut self,
        input: &InputBatch,
        found: Vec<Rejection>,
    ) -> Result<Mapped, InlineError> {
        let mut halving = Halving::new(parts_around(input.len(), &found).into_iter());
        let mut whole = InlineRecords::default();
        whole.rejected = found.len();
        let mut last_rejection = found.last().map(|rejection| Arc::clone(&rejection.reason));
        // A batch can have millions of records, so rejections are collected only if they are written.
        let writes_letters = self.context.letters.is_some();
        let mut rejections = if writes_letters { found.clone() } else { Vec::new() };
        let deadline = self.context.shared.clock.monotonic() + SEARCH_TIME_MAX;
        let mut crashes = 0;
        while let Some(range) = halving.next_part() {
            let part = input.slice(range.clone());
            let start = u32::try_from(range.start).expect("a batch's records are counted by an i32");
            if found.binary_search_by_key(&start, |known| known.origin).is_ok() {
                self.delete_row(&part, &mut whole).await?;
                continue;
            }
            let chains = self.chains.as_mut().expect("they were started before");
            if range.len() > chains.of(input.partition).records_max() && halving.halve(&range) {
                continue;
            }
            let transformed = chains.of_mut(input.partition).transform(&part).await;
            let chains = self.chains.as_ref().expect("a call does not end them");
            let (chain, generation) = (chains.of(input.partition), chains.generation());
            let (plugin, error) = match transformed {
                Ok(()) => {
                    let mapped = answer(chain, &part, &self.context.spec.stage.on_error)?;
                    self.show(chain, &part, &mapped);
                    whole.append(&part, mapped);
                    let rejected = chain.output(&part).rejected;
                    last_rejection = rejected.last().map(|r| Arc::clone(&r.reason)).or(last_rejection);
                    if writes_letters {
                        let moved = |r: &Rejection| Rejection { origin: start + r.origin, ..r.clone() };
                        rejections.extend(rejected.iter().map(moved));
                    }
                    continue;
                }
                Err(failed) => failed,
            };
            self.context.shared.metrics.count_error(error.kind());
            if !error.is_plugin_crash() {
                let plugin = chain.plugin_name(plugin).to_owned();
                return Err(self.not_mapped(plugin, error));
            }
            crashes += 1;
            if crashes > CRASHES_MAX && self.context.shared.clock.monotonic() > deadline {
                return Err(
                    self.without_instances(format!("too many records of a batch crash the plugin: {error}"))
                );
            }
            if !halving.halve(&range) {
                let reason: Arc<str> = error.to_string().into();
                self.show_crashed(chain, &part, plugin, &reason);
                self.context.crashing_records.insert(generation, input, range.start, plugin, &reason);
                whole.rejected += 1;
                if writes_letters {
                    rejections.push(Rejection::new(start, Some(plugin), Arc::clone(&reason)));
                }
                last_rejection = Some(reason);
            }
            self.restart(input.partition, plugin).await?;
            if range.len() == 1 {
                self.delete_row(&part, &mut whole).await?;
            }
        }
        if let Some(reason) = last_rejection {
            self.context.shared.set_last_rejection(&reason);
        }
        Ok(Mapped { answer: InlineAnswer::Records(whole), rejections })
    }

    /// Appends a tombstone in the place of a record that crashes a plugin, if it is a row in the view of a table.
    async fn delete_row(&mut self, row: &InputBatch, whole: &mut InlineRecords) -> Result<(), InlineError> {
        loop {
            let chain = self.chains.as_mut().expect("they were started before").of_mut(row.partition);
            if !chain.replaces_row(row, 0) {
                return Ok(());
            }
            let Err((plugin, error)) = chain.transform_failed(row, &[]).await else {
                whole.append(row, answer(chain, row, &OnError::Skip)?);
                return Ok(());
            };
            if !chain.spare_rejected_rows(plugin) {
                let reason =
                    format!("a plugin fails at the key of a row, so readers would keep the old row: {error}");
                return Err(self.without_instances(reason));
            }
            self.restart(row.partition, plugin).await?;
        }
    }
}

/// Returns a range for each record in `found`, and the ranges between them.
fn parts_around(count: usize, found: &[Rejection]) -> Vec<Range<usize>> {
    let (mut parts, mut start) = (Vec::new(), 0);
    for rejection in found {
        let index = rejection.origin as usize;
        parts.extend([start..index, index..index + 1]);
        start = index + 1;
    }
    parts.push(start..count);
    parts.retain(|part| !part.is_empty());
    parts
}
