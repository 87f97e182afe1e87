//! Follows the pipelines of other workers, so that a reader knows the writers of its topics.
//!
//! Only a pipeline's own workers write its documents. So a reader looks for new writers by itself, and the tasks of a new
//! writer wait for that. Both store their document before they look, so one of them always sees the other.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_client::Connector;
use millstream_runtime::pipeline::{Groups, PipelineSpec, StageDefinition, outdated_stages};
use millstream_runtime::stage::PortError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::KafkaBackend;
use super::applied::{StoredPipelines, read_changed};
use crate::backend::{DocumentError, Documents as _, Neighbours};
use crate::key_writers::document_with_writers;
use crate::stored::document::PIPELINE;
use crate::stored::find_spec;
use crate::stored::history::History;
use crate::stored::parts::{Flow, Part};

const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// The tasks that start within this time share one search.
const SEARCH_AGE_MAX: Duration = Duration::from_secs(1);
/// A reader that takes longer has crashed, or may not read the documents of the writer.
const READER_WAIT_MAX: Duration = SEARCH_INTERVAL.saturating_mul(3);
/// The time for a reader's stages to stop after it has stored a new plan.
const RESTART_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Neighbourhood {
    /// It is locked during a search.
    stored: tokio::sync::Mutex<StoredPipelines>,
    /// The plan has learned from these, as far as it can.
    pub(super) known: Mutex<Option<Arc<Neighbours>>>,
    /// Until a task has started, this worker may be about to apply its file.
    has_tasks: AtomicBool,
    readers: tokio::sync::Mutex<Readers>,
}

#[derive(Default)]
struct Readers {
    /// The version of this pipeline with which they were compared, and the time of that.
    compared: Option<(u64, Instant)>,
    /// By pipeline, the end of the wait for it.
    awaited: BTreeMap<String, Instant>,
}

impl KafkaBackend {
    /// Reads the other pipelines, and stores a new plan if they write its tables with keys that it lacks.
    pub(super) async fn follow_neighbours(&self) -> Result<StoredPipelines, String> {
        let mut stored = self.neighbourhood.stored.lock().await;
        let connector: Arc<dyn Connector> = Arc::new(self.connector.clone());
        let read = read_changed(&connector, &self.admin, Some(&self.pipeline), &stored).await;
        *stored = read.map_err(|error| format!("can't read the pipelines of other workers: {error}"))?;
        let pipelines: Arc<[PipelineSpec]> = stored.values().filter_map(|other| other.spec.clone()).collect();
        if self.neighbourhood.has_tasks.load(Ordering::Relaxed) {
            self.learn_from(&pipelines).await?;
        }
        let former_keys = stored.values().flat_map(|other| History::former_keys(&other.snapshot())).collect();
        *self.neighbourhood.known.lock() = Some(Arc::new(Neighbours { pipelines, former_keys }));
        Ok(stored.clone())
    }

    /// Does the same again and again, if a new writer could make the plan wrong.
    pub(super) async fn follow_writers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            if find_spec(&self.snapshot(), &self.pipeline).is_some_and(|own| depends_on_writers(&own))
                && let Err(error) = self.follow_neighbours().await
            {
                tracing::debug!(error, "can't look for the writers of the inputs: retrying");
            }
        }
    }

    async fn learn_from(&self, others: &[PipelineSpec]) -> Result<(), String> {
        let snapshot = self.snapshot();
        let Some(own) = find_spec(&snapshot, &self.pipeline) else { return Ok(()) };
        let all = Vec::from_iter(others.iter().chain([&own]).cloned());
        let learned = document_with_writers(&snapshot, &own, &all).map_err(|error| error.to_string())?;
        let Some((document, basis)) = learned else { return Ok(()) };
        match self.put(PIPELINE, &own.name, document.to_bytes(), Some(basis.replaces)).await {
            Ok(_) => tracing::info!(pipeline = own.name, "a table of the pipeline has another writer"),
            // Another worker has learned the same, or has applied a file.
            Err(DocumentError::Conflict(_)) => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    /// Waits until the readers of this pipeline know it. Fails if its own plan has changed.
    pub fn until_known(&self) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            self.neighbourhood.has_tasks.store(true, Ordering::Relaxed);
            let version = self.snapshot().version(PIPELINE, &self.pipeline);
            let mut readers = self.neighbourhood.readers.lock().await;
            loop {
                if readers.compared.is_none_or(|(of, at)| of != version || at.elapsed() >= SEARCH_AGE_MAX) {
                    let stored = self.follow_neighbours().await.map_err(PortError::Unavailable)?;
                    readers.compared = Some((version, Instant::now()));
                    readers.await_only(&self.unaware_readers(&stored));
                }
                if self.snapshot().version(PIPELINE, &self.pipeline) != version {
                    return Err(PortError::Unavailable("the pipeline restarts with a new plan".to_owned()));
                }
                if readers.awaited.values().all(|until| *until <= Instant::now()) {
                    return Ok(());
                }
                tokio::time::sleep(SEARCH_AGE_MAX).await;
            }
        })
    }

    /// Returns the running pipelines that need another plan because of this one.
    fn unaware_readers(&self, stored: &StoredPipelines) -> Vec<String> {
        let Some(own) = find_spec(&self.snapshot(), &self.pipeline) else { return Vec::new() };
        let others = || stored.values().filter_map(|other| other.spec.as_ref());
        let (own_parts, parts) = (Part::all_of(&own), Vec::from_iter(others().flat_map(Part::all_of)));
        let reached = Flow::of(&parts).downstream(own_parts.iter().flat_map(Part::outputs));
        let is_reached = |stage: &StageDefinition| {
            let tables = stage.tables.iter().map(|table| &table.topic);
            stage.from.iter().map(|(topic, _)| topic).chain(tables).any(|topic| reached.contains(topic))
        };
        let is_unaware = |reader: &&PipelineSpec| {
            let rest = || others().filter(|other| other.name != reader.name);
            depends_on_writers(reader)
                && reader.stages.iter().any(is_reached)
                && outdated_beside(reader, rest().chain([&own])) != outdated_beside(reader, rest())
        };
        let running =
            stored.values().filter(|other| other.has_workers()).filter_map(|other| other.spec.as_ref());
        running.filter(is_unaware).map(|reader| reader.name.clone()).collect()
    }
}

/// True if a pipeline compares keys, needs the order of ties, or takes the kinds of its inputs from their writers.
fn depends_on_writers(spec: &PipelineSpec) -> bool {
    let mut plugins = spec.stages.iter().flat_map(StageDefinition::descriptions);
    spec.edition > 1
        || spec.compares_keys()
        || plugins.any(|plugin| matches!(plugin.groups, Some(Groups::Equal(_))))
}

/// Returns the stages of a pipeline whose plans don't fit these neighbours.
fn outdated_beside<'a>(spec: &PipelineSpec, others: impl Iterator<Item = &'a PipelineSpec>) -> Vec<String> {
    let all = vec![PipelineSpec { neighbours: Some(others.cloned().collect()), ..spec.clone() }];
    outdated_stages(all, &|_, _| None).remove(&spec.name).unwrap_or_default().into_keys().collect()
}

impl Readers {
    fn await_only(&mut self, unaware: &[String]) {
        let now = Instant::now();
        self.awaited.retain(|reader, until| {
            if !unaware.contains(reader) {
                *until = (now + RESTART_TIME).min(*until);
            }
            unaware.contains(reader) || now < *until
        });
        for reader in unaware {
            if let Entry::Vacant(entry) = self.awaited.entry(reader.clone()) {
                tracing::info!(
                    reader,
                    "the stages wait until the reader of their output knows this pipeline"
                );
                entry.insert(now + READER_WAIT_MAX);
            }
        }
    }
}
