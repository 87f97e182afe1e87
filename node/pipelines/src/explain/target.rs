//! Finds the stage and the output that an explanation is about.

use std::ops::Range;

use millstream_api::explain::{ExplainParameters, Explanation};
use millstream_api::graph::NodeKind;
use millstream_api::tap::TapSide;
use millstream_runtime::grants::Grants;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::{PlacedRecord, TopicPartition};
use millstream_runtime::trial::record;

use super::report::shown;
use super::typed_key::{Fit, TypedKey};
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::partitions_of;
use crate::stored::checkpoints::Checkpoint;
use crate::stored::document::PipelineDocument;
use crate::stored::parts::Part;
use crate::stored::read_document;
use crate::stored::works::stages_of;
use crate::transfer::read::Reader;

/// A stage of a file, in one version.
#[derive(Clone)]
pub(super) struct StageVersion {
    pub(super) document: PipelineDocument,
    pub(super) spec: PipelineSpec,
    pub(super) part: Part,
}

impl StageVersion {
    /// Returns the time at which its pipeline was first applied.
    pub(super) fn applied_ms(&self) -> i64 {
        let versions = self.document.versions.values().flat_map(|of| &of.versions);
        versions.map(|version| version.deployed_ms).min().unwrap_or(0)
    }

    /// Returns another version of this stage, unless that has other topics, which the client may not be allowed to read, or
    /// grants that were withdrawn since.
    pub(super) fn as_in(&self, document: PipelineDocument) -> Option<Self> {
        let (spec, own) = (document.spec().ok()?, &self.part);
        let part = Part::all_of(&spec)
            .into_iter()
            .find(|of| (&of.stored_as, of.kind) == (&own.stored_as, own.kind))?;
        let mut granted = Grants::default();
        self.document.versions.keys().for_each(|plugin| granted.add(self.document.grants(plugin)));
        let mut plugins = stages_of(&spec, &part.name).flat_map(|stage| &stage.plugins);
        let is_allowed = (&part.from, &part.to) == (&own.from, &own.to)
            && part.tables.iter().all(|table| own.tables.contains(table))
            && plugins.all(|used| document.grants(&used.name).missing_from(&granted).is_empty());
        drop(plugins);
        is_allowed.then_some(Self { document, spec, part })
    }
}

pub struct ExplainedStage {
    pub(super) version: StageVersion,
    pub(super) topic: String,
}

impl ExplainedStage {
    pub(super) fn find(
        node: &Dependencies,
        ExplainParameters { topic, pipeline, stage, .. }: &ExplainParameters,
        sees: &dyn Fn(&str) -> bool,
    ) -> Result<Self, PipelineError> {
        let refused = |reason: String| Err(PipelineError::Explain(reason));
        let is_named = |name: &Option<String>, own: &String| name.as_ref().is_none_or(|name| name == own);
        let mut parts = Part::applied(&node.snapshot());
        parts.retain(|part| {
            part.kind == NodeKind::Stage
                && is_named(pipeline, &part.pipeline)
                && is_named(stage, &part.name)
                && part.to.iter().any(|to| is_named(topic, to))
                && sees(&part.pipeline)
        });
        let part = match (&parts[..], topic, pipeline.as_ref().zip(stage.as_ref())) {
            (_, None, None) => return refused("name a topic, or a pipeline and a stage".to_owned()),
            ([part], ..) => part.clone(),
            ([], Some(topic), None) => {
                return refused(format!("topic {topic:?} does not exist, or is not the output of a stage"));
            }
            ([], Some(topic), Some((pipeline, stage))) => {
                return refused(format!("no stage {pipeline}/{stage} writes its results to topic {topic:?}"));
            }
            ([], None, Some((pipeline, stage))) => {
                return refused(format!("there is no stage {pipeline}/{stage}: name one as its file does"));
            }
            (several, ..) => {
                let names =
                    Vec::from_iter(several.iter().map(|part| format!("{}/{}", part.pipeline, part.name)));
                return refused(format!("several stages write the topic: name one of {}", names.join(", ")));
            }
        };
        let (document, _) = read_document(&node.snapshot(), &part.pipeline)?;
        let spec = document.spec().map_err(PipelineError::Problems)?;
        let topic = topic.clone().unwrap_or_else(|| part.to[0].clone());
        Ok(Self { version: StageVersion { document, spec, part }, topic })
    }

    pub fn pipeline(&self) -> &str {
        &self.version.part.pipeline
    }

    /// Returns its inputs and outputs, whose records an explanation shows.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.version.part.from.iter().chain(&self.version.part.to)
    }
}

pub(super) struct Target {
    pub(super) stage: ExplainedStage,
    pub(super) key: Option<Vec<u8>>,
    /// None if the key has none.
    pub(super) output: Option<PlacedRecord>,
    /// Another key of the topic, as an example of their form.
    pub(super) other_key: Option<Vec<u8>>,
    /// The timestamp that the client has asked about.
    pub(super) time_ms: i64,
}

impl Target {
    pub(super) async fn find(
        node: &Dependencies,
        reader: &Reader,
        stage: ExplainedStage,
        parameters: &ExplainParameters,
    ) -> Result<Self, PipelineError> {
        let ExplainParameters { partition, offset, key, time_ms, .. } = parameters;
        let refused = |reason: String| Err(PipelineError::Explain(reason));
        let (topic, time_ms) = (&stage.topic, time_ms.unwrap_or(i64::MAX));
        let mut partitions = partitions_of(&node.snapshot(), [topic]);
        partitions.retain(|of| partition.is_none_or(|wanted| wanted == of.partition));
        match (offset, key, partitions.len()) {
            (Some(_), Some(_), _) | (None, None, _) => {
                return refused("name either an offset or a key".to_owned());
            }
            (.., 0) => return refused(format!("topic {topic} has no partition {}", partition.unwrap_or(0))),
            (Some(_), _, count @ 2..) => {
                return refused(format!("topic {topic} has {count} partitions: name that of the offset"));
            }
            _ => {}
        }
        // The rows of a build have the timestamps of their inputs. Its checkpoint tells that they came later.
        let later = Checkpoint::all_of(&node.snapshot(), stage.pipeline()).into_iter();
        let later = later.filter(|of| (stage.version.applied_ms()..of.time_ms).contains(&time_ms));
        let written = later.filter_map(|mut checkpoint| checkpoint.topics.remove(topic)).next();
        let mut scan = Scan { key: key.as_deref().map(TypedKey::new), time_ms, found: None, other_key: None };
        for of in partitions {
            let end = written.as_ref().and_then(|saved| saved.ends.get(of.partition as usize).copied());
            let offsets =
                offset.map_or(0..end.unwrap_or(i64::MAX), |offset| offset..offset.saturating_add(1));
            scan.read(reader, of, offsets).await?;
        }
        let (output, other_key) = (scan.found.map(|(_, output)| output), scan.other_key);
        let key = match (&output, offset) {
            (Some(output), _) => output.record.key.clone(),
            (None, None) => key.clone().map(String::into_bytes),
            (None, Some(offset)) => {
                return refused(format!(
                    "topic {topic} has no record at offset {offset} of partition {}: it may have expired or been \
                     compacted, or belong to a transaction's marker",
                    partition.unwrap_or(0)
                ));
            }
        };
        Ok(Self { stage, key, output, other_key, time_ms })
    }

    /// True if a record of a rerun has the topic and the key.
    pub(super) fn has_key(&self, made: &PlacedRecord) -> bool {
        *made.of.topic == self.stage.topic && made.record.key == self.key
    }

    pub(super) fn unexplained(&self) -> Explanation {
        let Part { pipeline, name, .. } = self.stage.version.part.clone();
        let output = self.output.as_ref().map(|output| shown(output, TapSide::Out));
        Explanation {
            pipeline,
            stage: name,
            topic: self.stage.topic.clone(),
            output,
            ..Explanation::default()
        }
    }
}

/// The search for the last record that has a key, and is not later than a time.
struct Scan<'a> {
    /// Without one, each record fits.
    key: Option<TypedKey<'a>>,
    time_ms: i64,
    found: Option<(Fit, PlacedRecord)>,
    other_key: Option<Vec<u8>>,
}

impl Scan<'_> {
    async fn read(
        &mut self,
        reader: &Reader,
        of: TopicPartition,
        offsets: Range<i64>,
    ) -> Result<(), PipelineError> {
        let one = std::slice::from_ref(&of);
        let mut unread = reader.starts(one).await?[0].max(offsets.start)
            ..reader.stable_ends(one).await?[0].min(offsets.end);
        let mut last: Option<(Fit, PlacedRecord)> = None;
        while !unread.is_empty() {
            reader.portion(&of, &mut unread).await?.each_at(&mut |offset, timestamp, body| {
                let stored = body.fields().0;
                match self.key.as_ref().map_or(Some(Fit::Bytes), |key| key.fit(stored?)) {
                    Some(fit)
                        if timestamp <= self.time_ms
                            && last.as_ref().is_none_or(|(best, _)| *best <= fit) =>
                    {
                        let record = record(timestamp, body);
                        last = Some((fit, PlacedRecord { of: of.clone(), offset: Some(offset), record }));
                    }
                    None if self.other_key.is_none() => self.other_key = stored.map(<[u8]>::to_vec),
                    _ => {}
                }
                Ok(())
            })?;
        }
        self.found =
            self.found.take().into_iter().chain(last).max_by_key(|(fit, of)| (*fit, of.record.timestamp));
        Ok(())
    }
}
