//! The parts that a pipeline has had. Their offsets, state and outputs stay when they are removed, and so does this
//! document: a later file may continue their work, or repeat it.

use std::collections::BTreeSet;

use millstream_broker::metadata::{MetadataImage, ProposeError, Rejection};
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};

use super::Pipelines;
use super::apply::PipelineError;
use super::flow::{Ending, Part, PartKind};

/// The kind of the document. It has the name of the pipeline.
const HISTORY: &str = "pipeline-history";
/// The oldest parts are forgotten when the document would be larger.
const HISTORY_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// Parts that were removed, renamed or changed, as they were before. The latest comes first.
    #[serde(default)]
    pub(super) parts: Vec<Part>,
    /// The ids of the topics to which a reset has made a part write its outputs a second time.
    #[serde(default)]
    pub(super) rewritten: BTreeSet<String>,
}

impl History {
    /// Returns the histories of all pipelines as one.
    pub(super) fn of_all(image: &MetadataImage) -> Self {
        let mut all = Self::default();
        for (_, document) in image.documents(HISTORY) {
            let Self { parts, rewritten } = serde_json::from_slice(&document.bytes).unwrap_or_default();
            all.parts.extend(parts);
            all.rewritten.extend(rewritten);
        }
        all
    }
}

impl Pipelines {
    /// Adds the parts of `before` that change to the history. `after` is none if the pipeline is deleted.
    pub(super) async fn remember_parts(
        &self,
        before: &PipelineSpec,
        after: Option<&PipelineSpec>,
    ) -> Result<(), PipelineError> {
        let is_same = |a: &Part, b: &Part| {
            (&a.name, &a.group, &a.from, &a.to, &a.tables) == (&b.name, &b.group, &b.from, &b.to, &b.tables)
        };
        let staying = after.map(Part::all_of).unwrap_or_default();
        let mut ended = Part::all_of(before);
        ended.retain(|part| part.kind != PartKind::View && !staying.iter().any(|other| is_same(part, other)));
        let image = self.broker.metadata().image();
        for part in &mut ended {
            part.ending = Some(Ending::of(part, &image, self.clock.wall_ms()));
        }
        let add = |history: &mut History| {
            history.parts.retain(|part| !ended.iter().any(|other| is_same(part, other)));
            history.parts.splice(..0, ended);
        };
        self.change_history(&before.name, add).await
    }

    pub(super) async fn change_history(
        &self,
        pipeline: &str,
        change: impl FnOnce(&mut History),
    ) -> Result<(), PipelineError> {
        let (metadata, image) = (self.broker.metadata(), self.broker.metadata().image());
        let document = image.document(HISTORY, pipeline);
        let before: History =
            document.and_then(|of| serde_json::from_slice(&of.bytes).ok()).unwrap_or_default();
        let mut history = before.clone();
        change(&mut history);
        if history == before {
            return Ok(());
        }
        let bytes = loop {
            let bytes = serde_json::to_vec(&history).expect("names are JSON");
            if bytes.len() <= HISTORY_BYTES_MAX || history.parts.pop().is_none() {
                break bytes;
            }
        };
        let replaces = document.map_or(0, |document| document.version);
        match metadata.put_document(HISTORY, pipeline, bytes, Some(replaces)).await {
            Err(ProposeError::Rejected(Rejection::DocumentVersion { .. })) => {
                Err(PipelineError::Overtaken(pipeline.to_owned()))
            }
            put => put.map(drop).map_err(PipelineError::Propose),
        }
    }
}

/// Returns the topics that pipelines write or have written.
pub(in crate::node) fn written_topics(image: &MetadataImage) -> BTreeSet<String> {
    let parts = [Part::applied(image), History::of_all(image).parts].concat();
    let own =
        image.topics().map(|topic| topic.name.as_str()).filter(|name| name.starts_with(REPARTITION_PREFIX));
    parts.iter().flat_map(Part::outputs).cloned().chain(own.map(str::to_owned)).collect()
}
