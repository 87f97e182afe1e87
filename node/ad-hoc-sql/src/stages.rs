//! Makes a pipeline of a planned query.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use millstream_runtime::clock::SystemClock;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{
    BUILTIN, OnErrorSpec, Pipeline, PipelineSpec, Place, PluginSource, Problem, TopicSpec, World, validate,
};
use millstream_sql::{PieceInput, Query};
use tokio_util::sync::CancellationToken;

use super::QueryError;
use super::input::OpenInput;
use millstream_pipelines::no_topics::NoTopics;

pub(super) const RESULT: &str = "result";
pub(super) const FAILED_ROWS: &str = "failed-rows";
const ROW_BYTES_MAX: usize = 16 << 20;

/// Returns the topic in memory of the input with this index. A file's name may be no valid name of a topic.
pub(super) fn topic_of(input: usize) -> String {
    format!("input-{input:04}")
}

pub(super) fn pipeline_of(
    mut query: Query,
    inputs: &[OpenInput],
    engine: &PluginEngine,
    stop: &CancellationToken,
) -> Result<(PipelineSpec, Pipeline), QueryError> {
    let mut partitions = BTreeMap::new();
    for piece in &mut query.pieces {
        match &mut piece.reads {
            // One thread does all the work, so more partitions would only mean more stores.
            PieceInput::Shuffle { is_single } => *is_single = true,
            PieceInput::Topic { name, .. } => {
                let at = inputs.iter().position(|open| open.name == *name).expect("it is from the catalog");
                *name = topic_of(at);
                partitions.insert(topic_of(at), inputs[at].source.partitions());
            }
        }
    }
    let place = Place::default();
    let mut spec = PipelineSpec::of_query(query, &BTreeSet::new(), RESULT);
    spec.topics.push(TopicSpec {
        name: FAILED_ROWS.to_owned(),
        place,
        partitions: None,
        config: BTreeMap::new(),
    });
    for topic in &mut spec.topics {
        topic.partitions = Some(partitions.get(&topic.name).copied().unwrap_or(1));
        topic.config.insert("max.message.bytes".to_owned(), ROW_BYTES_MAX.to_string());
    }
    for stage in &mut spec.stages {
        stage.on_error = OnErrorSpec::DeadLetter { topic: FAILED_ROWS.to_owned(), place };
    }
    let formats = |_: &str, _: &str| Default::default();
    let world = World { topics: &NoTopics, others: &[], environment: &Default::default(), formats: &formats };
    let validated = validate(&spec, engine, &Builtins, &world, &SystemClock::shared(), stop);
    match validated.pipeline {
        Some(mut pipeline) => {
            // This check reads earlier records, which are deleted here. The source of a topic has its own.
            pipeline.stages.iter_mut().for_each(|stage| stage.keys.copied_rows = None);
            Ok((spec, pipeline))
        }
        None if stop.is_cancelled() => Err(QueryError::Stopped),
        None => Err(QueryError::failed(Problem::join(&validated.problems, "; "))),
    }
}

struct Builtins;

impl PluginSource for Builtins {
    fn read(&self, file: &str) -> io::Result<Vec<u8>> {
        let builtin = file.strip_prefix(BUILTIN).and_then(millstream_builtin::find);
        Ok(builtin.ok_or(io::ErrorKind::NotFound)?.component())
    }

    fn builtins(&self) -> Vec<&str> {
        millstream_builtin::names()
    }
}
