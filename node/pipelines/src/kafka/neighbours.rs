//! Follows the pipelines of other workers, so that a reader knows the writers of its topics.
//!
//! Only a pipeline's own workers write its documents. So a reader looks for new writers by itself, and the tasks of a new
//! writer wait for that. Both store their document before they look, so one of them always sees the other.
//!
//! Kafka hides the topics that a user has no right to, and a hidden writer looks like a producer. So in edition 2 a worker must
//! be able to read the documents of all pipelines, unless it is told which ones matter.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_client::{Connector, Operation, ResourceName, Rights, RightsError, check_rights};
use millstream_runtime::pipeline::{Groups, PipelineSpec, StageDefinition, outdated_stages};
use millstream_runtime::stage::PortError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::applied::{StoredPipelines, Unread, read_changed};
use super::{KafkaBackend, TOPIC_PREFIX};
use crate::backend::{DocumentError, Documents as _, Neighbours};
use crate::key_writers::document_with_writers;
use crate::stored::document::PIPELINE;
use crate::stored::find_spec;
use crate::stored::history::History;
use crate::stored::parts::{Flow, Part};

const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// The tasks that start within this time share one search.
const SEARCH_AGE_MAX: Duration = Duration::from_secs(1);
/// A reader that takes longer has crashed, has stopped, or has edition 1 and may not read the documents of the writer.
const READER_WAIT_MAX: Duration = SEARCH_INTERVAL.saturating_mul(3);
/// The time for a reader's stages to stop after it has stored a new plan.
const RESTART_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Neighbourhood {
    /// The pipelines that share topics with this one, if the worker was told.
    listed: Option<BTreeSet<String>>,
    /// Why the last search may have missed one of these. The stages wait meanwhile.
    problem: Mutex<Option<String>>,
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

impl Neighbourhood {
    pub(super) fn new(listed: Option<BTreeSet<String>>) -> Self {
        Self { listed, ..Self::default() }
    }

    /// Returns the topics of other pipelines that the workers of a file must be able to read.
    pub(super) fn needed_topics(&self, spec: &PipelineSpec) -> Vec<ResourceName> {
        match &self.listed {
            Some(listed) => listed.iter().map(|name| ResourceName::Exact(documents_of(name))).collect(),
            None if spec.edition > 1 => vec![ResourceName::Prefix(TOPIC_PREFIX.to_owned())],
            None => Vec::new(),
        }
    }
}

fn documents_of(pipeline: &str) -> String {
    format!("{TOPIC_PREFIX}{pipeline}.documents")
}

impl KafkaBackend {
    /// Reads the other pipelines, and stores a new plan if they write its tables with keys that it lacks.
    pub(super) async fn follow_neighbours(&self) -> Result<StoredPipelines, String> {
        let mut stored = self.neighbourhood.stored.lock().await;
        let connector: Arc<dyn Connector> = Arc::new(self.connector.clone());
        let read = read_changed(&connector, &self.admin, Some(&self.pipeline), &stored).await;
        let unread;
        (*stored, unread) =
            read.map_err(|error| format!("can't read the pipelines of other workers: {error}"))?;
        let problem = self.why_incomplete(&unread).await;
        let pipelines: Arc<[PipelineSpec]> = stored.values().filter_map(|other| other.spec.clone()).collect();
        let former_outputs = stored.values().flat_map(|other| History::traces(&other.snapshot())).collect();
        let neighbours = Neighbours { pipelines, former_outputs };
        if self.neighbourhood.has_tasks.load(Ordering::Relaxed) {
            self.learn_from(&neighbours).await?;
        }
        *self.neighbourhood.known.lock() = Some(Arc::new(neighbours));
        *self.neighbourhood.problem.lock() = problem;
        Ok(stored.clone())
    }

    /// Says why a search may have missed a pipeline that this one must know.
    async fn why_incomplete(&self, unread: &Unread) -> Option<String> {
        let needed = self.neighbourhood.needed_topics(&find_spec(&self.snapshot(), &self.pipeline)?);
        let is_needed = |name: &str| {
            needed.iter().any(|topic| match topic {
                ResourceName::Exact(topic) => *topic == documents_of(name),
                ResourceName::Prefix(_) => true,
            })
        };
        if let Some((name, why)) = unread.iter().find(|(name, _)| is_needed(name)) {
            return Some(format!(
                "the worker can't read topic {}, which says if pipeline {name} shares topics with this one ({why}): make \
                 it readable, or list the pipelines that share topics with --other-pipelines",
                documents_of(name)
            ));
        }
        // If a right is revoked, its topics vanish without an error.
        let mut rights = Rights::default();
        for topic in needed {
            rights.topic(topic, &[Operation::Read]);
        }
        match check_rights(&self.connector, &rights).await.err()? {
            error @ RightsError::Missing { .. } => Some(error.to_string()),
            // A check without an answer does not show that a missing right is back.
            _ => self.neighbourhood.problem.lock().clone(),
        }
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

    async fn learn_from(&self, neighbours: &Neighbours) -> Result<(), String> {
        let snapshot = self.snapshot();
        let Some(mut own) = find_spec(&snapshot, &self.pipeline) else { return Ok(()) };
        own.former_outputs = History::former_outputs(&snapshot, neighbours.former_outputs.iter().cloned());
        let all = Vec::from_iter(neighbours.pipelines.iter().chain([&own]).cloned());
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

    /// Fails while the worker can't read a pipeline that it must know.
    pub fn require_neighbours(&self) -> Result<(), PortError> {
        self.neighbourhood.problem.lock().clone().map(PortError::Unavailable).map_or(Ok(()), Err)
    }

    /// Waits until the readers of this pipeline know it. Fails if its own plan has changed, or may lack a writer.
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
                self.require_neighbours()?;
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
