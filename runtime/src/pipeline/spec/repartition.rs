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
//!
//! `builtin:aggregate` with `by` in its configuration splits its stage, too. The plugins before it go to the first stage,
//! because they may make the fields of its groups. So do `builtin:dedupe` and `builtin:throttle`, whose records get their
//! own keys back in the second stage.

use serde_json::{Value as Json, json};

use super::super::fields::strings;
use super::super::node::{Node, Value};
use super::super::problem::{Place, Problems, did_you_mean};
use super::builtin::builtin_of;
use super::{
    BUILTIN, GROUP_BYTES_MAX, NAME_BYTES_MAX, PluginSpec, PluginUse, StageDefinition, check_group, check_name,
};
use crate::stage::{KEY_HEADER, SOURCE_HEADER, repartition_topic};
use crate::time::StageTime;

/// Stands for the record's own key in the place of a field.
const OWN_KEY: &str = "$key";
/// Ends the name of the first stage, and the group of the second.
const SUFFIX: &str = ".by";

/// The built-in plugins that let some records of each group pass unchanged.
pub(in crate::pipeline) const GATES: [&str; 2] = ["dedupe", "throttle"];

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

/// Splits the stages of one pipeline.
pub(super) struct Splitter<'a> {
    pub(super) pipeline: &'a str,
    pub(super) plugins: &'a [PluginSpec],
    /// See [`PipelineSpec::level`](super::PipelineSpec::level).
    pub(super) level: u8,
}

/// The work of a writer.
struct Writing {
    /// The configuration of `builtin:rekey`.
    rekey: Json,
    /// The number of the stage's plugins that run before it.
    plugins: usize,
    place: Place,
}

impl Splitter<'_> {
    /// Returns a writer and a reader, or only the stage if its records can stay in their partitions. `by` is the value of
    /// that key.
    pub(super) fn split(
        &self,
        stage: StageDefinition,
        by: Option<&Node>,
        problems: &mut Problems,
    ) -> Vec<StageDefinition> {
        let what = format!("\"by\" of stage {:?}", stage.name);
        let writing = if self.level < 2 {
            by.map(|by| Writing {
                rekey: json!({ "by": fields(by, &what, problems) }),
                plugins: 0,
                place: by.place,
            })
        } else {
            let by = by.map(|by| (keys(by, &stage, &what, problems), by.place));
            self.writing(&stage, by, problems)
        };
        match writing {
            Some(writing) => self.writer_and_reader(stage, writing, problems),
            None => vec![stage],
        }
    }

    fn writing(
        &self,
        stage: &StageDefinition,
        by: Option<(Json, Place)>,
        problems: &mut Problems,
    ) -> Option<Writing> {
        let builtins: Vec<_> = stage.plugins.iter().map(|used| builtin_of(used, self.plugins)).collect();
        let by_keys = |by: Json, plugins, place| {
            let mut rekey = json!({ "by": by });
            if stage.from.len() > 1 {
                rekey["source_header"] = SOURCE_HEADER.into();
            }
            Writing { rekey, plugins, place }
        };
        let has_groups = |name: &str| matches!(name, "aggregate" | "join") || GATES.contains(&name);
        let Some(at) = builtins.iter().position(|(name, _)| has_groups(name)) else {
            return by.map(|(by, place)| by_keys(by, 0, place));
        };
        let ((name, config), place) = (builtins[at], stage.plugins[at].place);
        let groups = config.get("by").filter(|by| name == "aggregate" && !by.is_null()).map(groups);
        let writing = match (by, groups) {
            (Some((by, place)), _) if GATES.contains(&name) => {
                if at > 0 || compared(name, config) != [OWN_KEY] {
                    report_by_of_gate(stage, name, place, problems);
                }
                return Some(by_keys(by, 0, place));
            }
            (None, _) if GATES.contains(&name) => {
                let mut writing = by_keys(compared(name, config).into(), at, place);
                writing.rekey["key_header"] = KEY_HEADER.into();
                writing
            }
            (Some((by, place)), None) => return Some(by_keys(by, 0, place)),
            // Other plugins may change the fields of the groups.
            (Some((by, place)), Some(groups))
                if is_within(&by, &groups) && builtins[..at].iter().all(|(name, _)| *name == "filter") =>
            {
                return Some(by_keys(by, 0, place));
            }
            (Some((by, place)), Some(groups)) if at > 0 && !is_within(&by, &groups) => {
                let message = format!(
                    "\"by\" of stage {:?} would spread each group of builtin:aggregate over several partitions",
                    stage.name
                );
                problems.error(
                    place,
                    message,
                    Some("delete it: the \"by\" in \"config\" is enough".to_owned()),
                );
                return None;
            }
            (_, Some(groups)) => Writing { rekey: json!({ "groups": groups }), plugins: at, place },
            (None, None) if builtins[..at].iter().any(|(name, config)| changes_keys(name, config)) => {
                by_keys(json!([OWN_KEY]), at, place)
            }
            (None, None) => return None,
        };
        if at > 0 && stage.to.len() > 1 {
            let message = format!(
                "the records of stage {:?} change partitions before builtin:{name}, so the plugins before it can't choose \
                 among the topics of \"to\"",
                stage.name
            );
            let remedy = "move these plugins to a stage of their own, and let this stage read its topic";
            problems.error(place, message, Some(remedy.to_owned()));
        }
        Some(writing)
    }

    fn writer_and_reader(
        &self,
        mut stage: StageDefinition,
        writing: Writing,
        problems: &mut Problems,
    ) -> Vec<StageDefinition> {
        let Writing { rekey, plugins, place } = writing;
        // The plugins that stay read no tables.
        let tables = if plugins > 0 { std::mem::take(&mut stage.tables) } else { Vec::new() };
        // `by` names fields of JSON, so records are decoded before they get their keys.
        let decoding = stage.plugins.iter().take_while(|used| builtin_of(used, self.plugins).0 == "decode");
        let plugins = plugins.max(decoding.count());
        let rekey = PluginUse { name: format!("{BUILTIN}rekey"), place, config: Some(rekey) };
        let plugins = stage.plugins.drain(..plugins).chain([rekey]).collect();
        let topic = (repartition_topic(self.pipeline, &stage.name), place);
        let writer = StageDefinition {
            name: format!("{}{SUFFIX}", stage.name),
            plugins,
            tables,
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
            check_group(&group, &format!("stage {:?}", stage.name), stage.place, problems);
        }
        // The writer gives the records their timestamps.
        let time = StageTime { field: None, ..stage.time.clone() };
        let reader = StageDefinition {
            from: vec![topic],
            group,
            time,
            repartition: Some(Repartition::Reader),
            ..stage
        };
        vec![writer, reader]
    }
}

/// True if a built-in plugin gives records new keys.
pub(in crate::pipeline) fn changes_keys(name: &str, config: &Json) -> bool {
    ["rekey", "access-log-parser"].contains(&name)
        || (["csv-lines", "parse"].contains(&name) && !config["key"].is_null())
        || (name == "jq" && config["program"].as_str().is_some_and(|program| program.contains("emit")))
}

/// Returns the fields by which one of the [`GATES`] compares records. The plugin reports entries that are no fields.
fn compared<'a>(name: &str, config: &'a Json) -> Vec<&'a str> {
    match &config["by"] {
        Json::Null if name == "dedupe" => vec![OWN_KEY],
        Json::Array(fields) => fields.iter().filter_map(Json::as_str).collect(),
        field => field.as_str().into_iter().collect(),
    }
}

fn report_by_of_gate(stage: &StageDefinition, plugin: &str, place: Place, problems: &mut Problems) {
    let message = format!("\"by\" of stage {:?} does not group the records of builtin:{plugin}", stage.name);
    problems.error(place, message, Some("move it into the plugin's \"config\"".to_owned()));
}

/// Reads `by`. Returns a list of fields, or such a list for each topic.
fn keys(by: &Node, stage: &StageDefinition, what: &str, problems: &mut Problems) -> Json {
    let Value::Map(entries) = &by.value else { return key(by, what, problems) };
    if is_own_key(by) {
        return key(by, what, problems);
    }
    let inputs = || stage.from.iter().map(|(topic, _)| topic.as_str());
    if let Some((unknown, _)) = entries.iter().find(|(topic, _)| inputs().all(|input| input != topic.name)) {
        let remedy = did_you_mean(&unknown.name, inputs()).unwrap_or_else(|| {
            let each: Vec<String> = inputs().map(|input| format!("{input}: FIELD")).collect();
            format!("write \"by: {{{}}}\"", each.join(", "))
        });
        let message = format!("{what} names {:?}, which is not a topic in \"from\"", unknown.name);
        problems.error(unknown.place, message, Some(remedy));
    } else if let Some(missing) = inputs().find(|input| entries.iter().all(|(topic, _)| topic.name != *input))
    {
        let remedy =
            format!("add \"{missing}: FIELD\", or \"{missing}: {OWN_KEY}\" for the record's own key");
        problems.error(by.place, format!("{what} names no key for topic {missing:?}"), Some(remedy));
    }
    entries.iter().map(|(topic, node)| (topic.name.clone(), key(node, what, problems))).collect()
}

/// Reads the fields of one key.
fn key(node: &Node, what: &str, problems: &mut Problems) -> Json {
    if is_own_key(node) {
        return json!([OWN_KEY]);
    }
    let is_own = |field: &str| [OWN_KEY, "${key}", ".key"].iter().any(|own| own.eq_ignore_ascii_case(field));
    let fields = fields(node, what, problems).into_iter();
    fields.map(|field| if is_own(&field) { OWN_KEY.to_owned() } else { field }).collect()
}

/// True for `{key: true}`.
fn is_own_key(node: &Node) -> bool {
    matches!(node.value, Value::Map(_)) && node.to_json() == json!({ "key": true })
}

fn fields(node: &Node, what: &str, problems: &mut Problems) -> Vec<String> {
    if matches!(&node.value, Value::List(list) if list.is_empty()) {
        let remedy = "write \"by: FIELD\" or \"by: [FIELD, FIELD]\"".to_owned();
        problems.error(node.place, format!("{what} names no field"), Some(remedy));
    }
    strings(node, what, problems).into_iter().map(|(field, _)| field).collect()
}

/// Returns the fields in the `by` of `builtin:aggregate`. Entries of other forms are left to the plugin: a group stays in one
/// partition without them, too.
fn groups(by: &Json) -> Vec<Json> {
    let entries = by.as_array().map_or(std::slice::from_ref(by), Vec::as_slice);
    let field = |entry: &Json| match (entry, entry["first"].as_u64(), &entry["of"]) {
        (Json::String(_), _, _) => Some(entry.clone()),
        (_, Some(first), Json::String(of)) => Some(json!({ "first": first, "of": of })),
        _ => None,
    };
    entries.iter().filter_map(field).collect()
}

/// True if the records of a group have equal values in all fields of these keys.
fn is_within(keys: &Json, groups: &[Json]) -> bool {
    match keys {
        Json::Array(fields) => fields.iter().all(|field| groups.contains(field)),
        Json::Object(topics) => {
            topics.values().all(|keys| is_within(keys, groups) && Some(keys) == topics.values().next())
        }
        _ => false,
    }
}
