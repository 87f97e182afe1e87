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
//! A plugin that describes groups splits its stage, too. The plugins before it go to the first stage, because they may make
//! the fields of its groups. For the groups of a table, `regroup` takes the place of `rekey`.

use millstream_description::{Description, Groups, Keys, Reads};
use serde_json::{Value as Json, json};

use super::super::fields::strings;
use super::super::node::{Node, Value};
use super::super::plan::{Reading, Step};
use super::super::problem::{Place, Problems, did_you_mean};
use super::builtin::builtin_of;
use super::planning::Planning;
use super::{
    BUILTIN, FunctionSpec, GROUP_BYTES_MAX, NAME_BYTES_MAX, PluginSpec, PluginUse, StageDefinition,
    check_group, check_name,
};
use crate::own_plugins::{REGROUP, REKEY, STATE_WITH_WRITTEN_KEYS};
use crate::stage::{KEY_HEADER, SOURCE_HEADER, repartition_topic};
use crate::time::StageTime;

/// Stands for the record's own key in the place of a field.
const OWN_KEY: &str = "$key";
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
        if let Some(sql) = &self.sql {
            return &sql.name;
        }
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

    /// Returns the fields that the stage's `by` lists for an input. `None` if its records keep their own keys.
    pub(in crate::pipeline) fn listed_key(&self, topic: &str) -> Option<Vec<String>> {
        let fields: Vec<String> =
            serde_json::from_value(self.keys.get(topic).unwrap_or(&self.keys).clone()).ok()?;
        (fields != [OWN_KEY]).then_some(fields)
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
    /// The content of the file.
    pub(super) text: &'a str,
    pub(super) plugins: &'a [PluginSpec],
    pub(super) functions: &'a [FunctionSpec],
    /// See [`PipelineSpec::level`](super::PipelineSpec::level).
    pub(super) level: u8,
    pub(super) edition: u8,
    pub(super) planning: Planning<'a>,
}

/// The work of a writer.
struct Writing {
    /// The configuration of `builtin:rekey` or `builtin:regroup`.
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
        mut stage: StageDefinition,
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
            stage.reading.has_by = by.is_some();
            stage.reading.changes_keys = by.as_ref().is_some_and(|(by, _)| *by != json!([OWN_KEY]));
            stage.by = by.as_ref().map(|(by, _)| fields_in(by)).unwrap_or_default();
            stage.keys = by.as_ref().map(|(by, _)| by.clone()).unwrap_or_default();
            match self.planning {
                Planning::Unsplit => return vec![stage],
                Planning::Release0_3 => {}
                Planning::Planned(plan) => {
                    stage.reading.rules = plan.rules_of(&stage.name);
                    for table in &mut stage.tables {
                        table.equal_keys = plan.equal_keys(&stage.name, &table.name, self.edition);
                    }
                    stage.reading.is_regrouped = plan.is_regrouped(&stage.name);
                    stage.reading.only_inserts = plan.only_inserts(&stage);
                    stage.reading.checked_upstream = plan.checked_upstream(&stage);
                }
            }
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
        let by_keys = |by: Json, plugins, place| {
            let mut rekey = json!({ "by": by });
            if self.joins_plain_keys(stage) {
                rekey["plain"] = true.into();
            }
            if stage.from.len() > 1 {
                rekey["source_header"] = SOURCE_HEADER.into();
            }
            Writing { rekey, plugins, place }
        };
        let mut grouping =
            stage.descriptions().enumerate().filter_map(|(at, of)| Some((at, of.groups.as_ref()?)));
        let Some((at, groups)) = grouping.next() else {
            return by.map(|(by, place)| by_keys(by, 0, place));
        };
        let mut before = stage.descriptions().take(at);
        let place = stage.plugins[at].place;
        let name = self.label(&stage.plugins[at]);
        let fields = if let Groups::Fields(fields) = groups { json!(fields) } else { Json::Null };
        let by_groups = Writing { rekey: json!({ "groups": fields }), plugins: at, place };
        let writing = match (by, groups) {
            (_, Groups::Tables { everywhere }) => {
                Writing { rekey: rekey_of_tables(everywhere.as_slice()), plugins: at, place }
            }
            _ if stage.reading.is_regrouped => by_groups,
            (Some((by, place)), Groups::Equal(compared)) => {
                if at > 0 || *compared != [OWN_KEY] {
                    report_by_of_gate(stage, &name, place, problems);
                }
                return Some(by_keys(by, 0, place));
            }
            (None, Groups::Equal(compared)) => {
                // Equal records of different keys meet in order only if all records are in one partition.
                let keeps_order = stage.plugins[at].step.description.keeps_order;
                let by: Vec<_> = compared.iter().filter(|path| !keeps_order || *path == OWN_KEY).collect();
                let mut writing = by_keys(json!(by), at, place);
                writing.rekey["key_header"] = KEY_HEADER.into();
                writing
            }
            (Some((by, place)), Groups::Key) => return Some(by_keys(by, 0, place)),
            // Other plugins may change the fields of the groups.
            (Some((by, place)), _) if is_within(&by, &fields) && before.all(|plugin| plugin.keeps_values) => {
                return Some(by_keys(by, 0, place));
            }
            (Some((by, place)), _) if at > 0 && !is_within(&by, &fields) => {
                let message = format!(
                    "\"by\" of stage {:?} would spread each group of {name} over several partitions",
                    stage.name
                );
                let remedy = "delete it: the \"by\" in \"config\" is enough";
                problems.error(place, message, Some(remedy.to_owned()));
                return None;
            }
            (_, Groups::Fields(_)) => by_groups,
            (None, Groups::Key) if before.any(Description::changes_keys) => {
                by_keys(json!([OWN_KEY]), at, place)
            }
            // Plugins can only choose among topics behind the shuffle.
            (None, Groups::Key) if self.joins_plain_keys(stage) => {
                return Some(by_keys(json!([OWN_KEY]), if stage.to.len() > 1 { 0 } else { at }, place));
            }
            (None, Groups::Key) => return None,
        };
        if at > 0 && stage.to.len() > 1 {
            let message = format!(
                "the records of stage {:?} change partitions before {name}, so the plugins before it can't choose \
                 among the topics of \"to\"",
                stage.name
            );
            let remedy = "move these plugins to a stage of their own, and let this stage read its topic";
            problems.error(place, message, Some(remedy.to_owned()));
        }
        Some(writing)
    }

    /// True for a join by time in which `EUR` must find `"EUR"`. In the first edition, keys that are all made of fields
    /// have one form already.
    fn joins_plain_keys(&self, stage: &StageDefinition) -> bool {
        let has_own_keys = stage.from.iter().any(|(topic, _)| stage.listed_key(topic).is_none());
        let is_current = !stage.reading.rules.is_legacy();
        let mut joins = stage.descriptions().filter(|plugin| plugin.joins);
        joins.any(|join| self.edition > 1 || (has_own_keys && is_current && restores_keys(join)))
    }

    /// Adds the settings with which a writer gives keys the forms that the plugin behind it needs.
    fn with_key_forms(&self, stage: &StageDefinition, mut rekey: Json) -> Json {
        if let Planning::Planned(plan) = self.planning
            && let Some(key) = plan.join_key(&stage.name)
            && ["plain", "everywhere"].iter().any(|setting| rekey.get(setting).is_some())
        {
            rekey["columns"] = json!(key);
        }
        let sums_one_field = |plugin: &Description| {
            plugin.fields.is_some()
                && matches!(&plugin.groups, Some(Groups::Fields(fields)) if fields.len() == 1)
        };
        if !stage.reading.rules.is_legacy() && stage.descriptions().any(sums_one_field) {
            rekey["twins"] = true.into();
        }
        if meets_untyped_keys(stage) {
            rekey["numbers"] = true.into();
        }
        rekey
    }

    fn label(&self, used: &PluginUse) -> String {
        match builtin_of(used, self.plugins).0 {
            "" => format!("plugin {:?}", used.name),
            name => format!("{BUILTIN}{name}"),
        }
    }

    fn writer_and_reader(
        &self,
        mut stage: StageDefinition,
        writing: Writing,
        problems: &mut Problems,
    ) -> Vec<StageDefinition> {
        let Writing { rekey, plugins, place } = writing;
        let rekey = self.with_key_forms(&stage, rekey);
        // In release 0.3, the plugins that stay read no tables.
        let reads_tables =
            |plugin: &Description| plugin.has_state || matches!(self.planning, Planning::Release0_3);
        let has_tables = stage.descriptions().take(plugins).any(reads_tables);
        let tables = if has_tables { std::mem::take(&mut stage.tables) } else { Vec::new() };
        // `by` names fields of JSON, so records are decoded before they get their keys.
        let plugins =
            plugins.max(stage.descriptions().take_while(|of| of.decodes && of.groups.is_none()).count());
        let has_state = stage.reading.is_regrouped && !stage.descriptions().any(Description::joins_tables);
        let groups = has_state.then_some(Groups::Key);
        let description = Description {
            groups,
            keys: Keys::Hashed,
            keeps_time: true,
            has_state,
            reads: Reads::Json,
            ..Description::default()
        };
        let name = if has_state { REGROUP } else { REKEY }.to_owned();
        let rekey =
            PluginUse { name, place, config: Some(rekey), step: Step { description, ..Step::default() } };
        let plugins = stage.plugins.drain(..plugins).chain([rekey]).collect();
        let topic = (repartition_topic(self.pipeline, &stage.name), place);
        let writer = StageDefinition {
            name: format!("{}{SUFFIX}", stage.name),
            plugins,
            tables,
            standby: if has_state || stage.checks_inserts() { stage.standby } else { 0 },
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
            reading: Reading { only_inserts: 0, checked_upstream: 0, ..stage.reading },
            repartition: Some(Repartition::Reader),
            ..stage
        };
        vec![writer, reader]
    }
}

/// True if the stage's `by` makes keys of one field, and a plugin compares them with keys that a producer may have written.
/// These can spell the number 1.1 as `1.10`, so the plugin must know if the field was a number.
fn meets_untyped_keys(stage: &StageDefinition) -> bool {
    let listed = || stage.from.iter().map(|(topic, _)| stage.listed_key(topic));
    if stage.reading.rules.is_legacy() || !listed().flatten().any(|fields| fields.len() == 1) {
        return false;
    }
    match stage.descriptions().find(|plugin| plugin.groups.is_some()) {
        Some(grouping) => {
            grouping.joins && restores_keys(grouping) && listed().any(|fields| fields.is_none())
        }
        None => stage.descriptions().any(|plugin| plugin.looks_up.is_some()),
    }
}

/// True for a join that knows the headers with which its shuffle tells how a key was written. Any other one may parse its
/// keys, or write them as they come.
fn restores_keys(join: &Description) -> bool {
    join.state.as_deref() == Some(STATE_WITH_WRITTEN_KEYS)
}

fn rekey_of_tables(everywhere: &[String]) -> Json {
    json!({ "by": [OWN_KEY], "everywhere": everywhere, "source_header": SOURCE_HEADER })
}

fn report_by_of_gate(stage: &StageDefinition, plugin: &str, place: Place, problems: &mut Problems) {
    let message = format!("\"by\" of stage {:?} does not group the records of {plugin}", stage.name);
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

/// Returns the paths of a `by` that is one field or a list of them, and nothing for any other.
pub(in crate::pipeline) fn fields_in(by: &Json) -> Vec<String> {
    let all = by.as_array().map_or(std::slice::from_ref(by), Vec::as_slice);
    let path = |field: &Json| field.as_str().filter(|path| *path != OWN_KEY).map(str::to_owned);
    all.iter().map(path).collect::<Option<_>>().unwrap_or_default()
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

/// True if the records of a group have equal values in all fields of these keys.
fn is_within(keys: &Json, groups: &Json) -> bool {
    match keys {
        Json::Array(fields) => {
            fields.iter().all(|field| groups.as_array().is_some_and(|all| all.contains(field)))
        }
        Json::Object(topics) => {
            topics.values().all(|keys| is_within(keys, groups) && Some(keys) == topics.values().next())
        }
        _ => false,
    }
}
