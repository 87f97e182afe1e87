//! Tells the applied readers of a table which field a new writer makes its keys of.

use std::collections::BTreeSet;
use std::time::Duration;

use millstream_client::{high_watermarks, retry};
use millstream_runtime::pipeline::{PipelineSpec, with_key_writers};

use crate::client_ids::RESET_CLIENT_ID;
use crate::error::PipelineError;
use crate::offsets::partitions_of;
use crate::pipelines::Pipelines;
use crate::stored::document::{Basis, PIPELINE};
use crate::stored::rebuilds::Rebuild;
use crate::stored::{applied_specs, read_document};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Pipelines {
    /// Stores the plans that change when the pipeline `writer` becomes `after`, and waits until they run. So they read
    /// even its first row by its field. Takes and returns [`Basis::newest`].
    pub(crate) async fn tell_readers(
        &self,
        writer: &str,
        after: Option<&PipelineSpec>,
        mut newest: Option<u64>,
    ) -> Result<Option<u64>, PipelineError> {
        let snapshot = self.node.snapshot();
        let mut all = applied_specs(&snapshot);
        all.retain(|other| other.name != writer);
        all.extend(after.cloned());
        // The order decides between several writers of a table.
        all.sort_by(|one, other| one.name.cmp(&other.name));
        // A new document would abort a build. Such a reader stops, and asks for its file.
        let readers =
            all.iter().filter(|of| of.name != writer && Rebuild::running(&snapshot, &of.name).is_none());
        let told = Vec::from_iter(
            readers.filter(|reader| with_key_writers(reader, &all, &BTreeSet::new()).is_some()),
        );
        let empty = if told.is_empty() { BTreeSet::new() } else { self.empty_outputs(after).await };
        for reader in &told {
            let Some(plan) = with_key_writers(reader, &all, &empty) else { continue };
            let (mut document, of_reader) = read_document(&snapshot, &reader.name)?;
            document.plan = Some(plan.into());
            let put = self.put_document(&reader.name, &document, Basis { newest, ..of_reader });
            let version = put.await.map_err(|error| match error {
                PipelineError::Changed(_) | PipelineError::Overtaken(_) => {
                    PipelineError::Overtaken(writer.to_owned())
                }
                error => error,
            })?;
            newest = newest.and(Some(version));
            tracing::info!(pipeline = reader.name, writer, "a table of the pipeline has another writer");
        }
        for reader in told {
            tokio::join!(self.queries.run_everywhere(&reader.name), self.until_running_here(&reader.name));
        }
        Ok(newest)
    }

    /// Returns the outputs that have never had a record. In doubt, each has had one.
    async fn empty_outputs(&self, writer: Option<&PipelineSpec>) -> BTreeSet<String> {
        let stages = writer.iter().flat_map(|writer| &writer.stages);
        let mut outputs: BTreeSet<String> =
            stages.flat_map(|stage| &stage.to).map(|(topic, _)| topic.clone()).collect();
        let (cluster, partitions) =
            (self.node.cluster(RESET_CLIENT_ID), partitions_of(&self.node.snapshot(), &outputs));
        let ends = retry(self.node.peer_wait_max, || high_watermarks(&cluster, &partitions)).await;
        outputs.retain(|topic| {
            ends.as_ref().is_ok_and(|ends| ends.iter().all(|(of, end)| *of.topic != **topic || *end == 0))
        });
        outputs
    }

    /// Returns when this node runs no earlier version of a pipeline, or has waited as long as for another node.
    async fn until_running_here(&self, pipeline: &str) {
        let version = self.node.snapshot().version(PIPELINE, pipeline);
        let replaced = async {
            while self.runner.run_state.running_version(pipeline).is_some_and(|running| running < version) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(self.node.peer_wait_max, replaced).await.is_err() {
            tracing::warn!(pipeline, "the pipeline has not restarted for the other writer of its table yet");
        }
    }
}
