//! Stages with `by`: the fields that records of the same partition have in common.
//!
//! The parser makes two stages of one, with a topic of the pipeline's own between them:
//!
//! ```text
//! orders ──> count.by (rekey) ──> __by.PIPELINE.count ──> count ──> totals
//!            group PIPELINE.count                         group PIPELINE.count.by
//! ```
//!
//! The first one has the group of the file, because it reads the topics of the file. So if a stage gets or loses its `by`,
//! it continues there where it was.

use serde_json::json;

use super::super::fields::strings;
use super::super::node::{Node, Value};
use super::super::problem::Problems;
use super::{BUILTIN, GROUP_BYTES_MAX, NAME_BYTES_MAX, PluginUse, StageDefinition, check_group, check_name};
use crate::stage::repartition_topic;
use crate::time::StageTime;

/// Ends the name of the first stage, and the group of the second.
const SUFFIX: &str = ".by";

/// The role of a stage that was made of one with `by`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repartition {
    /// Gives the records of the input their key, and writes them to the repartition topic.
    Writer,
    /// Reads the repartition topic, and is else as the file defines it.
    Reader,
}

impl StageDefinition {
    /// Returns the name that the stage has in the pipeline's file.
    pub fn name_in_file(&self) -> &str {
        let is_writer = self.repartition == Some(Repartition::Writer);
        self.name.strip_suffix(SUFFIX).filter(|_| is_writer).unwrap_or(&self.name)
    }

    /// Returns the topic that the stage writes or reads because of a `by`.
    pub fn repartition_topic(&self) -> Option<&str> {
        let topics = match self.repartition? {
            Repartition::Writer => &self.to,
            Repartition::Reader => &self.from,
        };
        topics.first().map(|(topic, _)| topic.as_str())
    }

    /// True if `reader` reads the repartition topic that this stage writes.
    pub fn repartitions_for(&self, reader: &Self) -> bool {
        self.repartition == Some(Repartition::Writer)
            && reader.repartition == Some(Repartition::Reader)
            && self.repartition_topic() == reader.repartition_topic()
    }
}

/// Makes a writer and a reader of a stage. `by` is the value of that key.
pub(super) fn split(
    pipeline: &str,
    stage: StageDefinition,
    by: &Node,
    problems: &mut Problems,
) -> Vec<StageDefinition> {
    let (what, place) = (format!("stage {:?}", stage.name), by.place);
    let fields = strings(by, &format!("\"by\" of {what}"), problems);
    if matches!(&by.value, Value::List(list) if list.is_empty()) {
        let remedy = "write \"by: FIELD\" or \"by: [FIELD, FIELD]\"".to_owned();
        problems.error(place, format!("\"by\" of {what} names no field"), Some(remedy));
    }
    let fields: Vec<String> = fields.into_iter().map(|(field, _)| field).collect();
    let rekey = PluginUse { name: format!("{BUILTIN}rekey"), place, config: Some(json!({ "by": fields })) };
    let topic = (repartition_topic(pipeline, &stage.name), place);
    let writer = StageDefinition {
        name: format!("{}{SUFFIX}", stage.name),
        plugins: vec![rekey],
        tables: Vec::new(),
        standby: 0,
        to: vec![topic.clone()],
        repartition: Some(Repartition::Writer),
        ..stage.clone()
    };
    let group = format!("{}{SUFFIX}", stage.group);
    // The name and the group of the file were checked before.
    if writer.name.len() > NAME_BYTES_MAX {
        check_name(&writer.name, "stage", stage.place, problems);
    }
    if group.len() > GROUP_BYTES_MAX {
        check_group(&group, &what, stage.place, problems);
    }
    // The writer gives the records their timestamps.
    let time = StageTime { field: None, ..stage.time.clone() };
    let reader =
        StageDefinition { from: vec![topic], group, time, repartition: Some(Repartition::Reader), ..stage };
    vec![writer, reader]
}
