//! The definition of a pipeline, parsed from its YAML. Checks that depend on other files, topics or plugins are in
//! the runtime's `validate`.

mod builtin;
mod calls;
mod chain;
mod check_stages;
mod checkpoints;
mod inlines;
mod names;
mod optimize;
mod pieces;
mod planning;
mod plugins;
mod queue;
mod renames;
mod repartition;
mod runners;
mod schemas;
mod signatures;
mod sql;
mod stdio;
mod time;
mod topics;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_description::Kind;
use millstream_record::Compression;
use millstream_sql::Columns;
use serde_saphyr::Options;

pub use self::builtin::{BUILTIN, builtin_of, unknown_builtin};
pub use self::calls::granted_proxy;
use self::chain::plugin_uses;
pub use self::checkpoints::Checkpoints;
pub use self::inlines::InlineOptions;
pub(super) use self::inlines::{BUDGET_MS_MAX, INGEST_BUDGET_MS, VIEW_BUDGET_MS};
use self::names::{check_group, check_name, check_topic_name};
pub use self::optimize::Optimize;
pub use self::pieces::QueryPiece;
use self::planning::Planning;
pub use self::planning::parse_planned;
pub use self::queue::parse_queue;
pub use self::repartition::Repartition;
use self::repartition::Splitter;
pub(super) use self::repartition::fields_in;
pub(super) use self::schemas::{COMPATIBILITY_LEVELS, SCHEMA_KEYS};
pub use self::schemas::{ReferenceSpec, SchemaFormat, SchemaSpec};
pub use self::signatures::FunctionSpec;
pub use self::sql::SqlStage;
pub use self::stdio::{StdioConfig, StdioPart};
use self::writing::{compression, delivery};
use super::fields::{Fields, string, strings};
use super::invisible;
use super::node::{self, Node, Value};
use super::plan::{FoundColumns, Plan, Reading, Step};
use super::problem::{Place, Problem, Problems};
use super::yaml::{yaml_1_1_options, yaml_options};
use crate::grants::{Grants, RunnerKind};
use crate::limits::{PARALLELISM_MAX, PluginLimits};
use crate::stage::Position;
use crate::stage::check_store;
use crate::stage::{Delivery, RetryPolicy, StoredName, TOPICS_MAX};
use crate::time::StageTime;

/// Maximum number of retries. A stage that needs more should use the policy `stop`.
pub(super) const RETRIES_MAX: i64 = 1_000_000;
pub(super) const RETRY_BACKOFF_MS_MAX: i64 = 600_000;
pub(super) const STANDBY_MAX: i64 = 8;
const NAME_BYTES_MAX: usize = 100;
const TOPIC_NAME_BYTES_MAX: usize = 249;
pub(super) const GROUP_BYTES_MAX: usize = 249;

#[derive(Debug, Clone)]
pub struct PipelineSpec {
    /// Name of the file for problems.
    pub file: String,
    /// The file's content, in which a mistake in a plugin's configuration is located.
    pub text: String,
    pub name: String,
    /// The cluster level whose meaning the file has. At level 1, only a stage's own `by` repartitions its records, and
    /// `builtin:rekey` leaves a record with an unchanged key in its partition.
    pub level: u8,
    /// The file's `edition`. From 2 on, `7` and `"7"` are one key everywhere.
    pub edition: u8,
    /// True if the file has `ties: any`.
    pub takes_any_tie: bool,
    /// `None` if its stages are split as release 0.3 does it.
    pub plan: Option<Arc<Plan>>,
    pub optimize: Optimize,
    pub checkpoints: Checkpoints,
    pub topics: Vec<TopicSpec>,
    /// The kinds that the file declares, by topic.
    pub kinds: BTreeMap<String, Kind>,
    /// The columns that the file declares, by topic.
    pub columns: BTreeMap<String, Columns>,
    /// The answers of sources and schemas, by topic. The caller of `make_plan` adds them.
    pub found: BTreeMap<String, FoundColumns>,
    /// Set by the caller of `make_plan` if a query may keep its states when it gains aggregates, which then lack the earlier
    /// records. Such a plan needs cluster level 5.
    pub may_extend_states: bool,
    /// Set likewise to the queries that may keep their totals when their conditions or the arguments of aggregates change.
    pub amendable_queries: Vec<String>,
    /// Set likewise to the parts that keep [`Rules::Legacy`](super::plan::Rules::Legacy).
    pub legacy_parts: Vec<String>,
    /// Set likewise to what earlier writers have left, by topic.
    pub former_outputs: Arc<BTreeMap<String, super::plan::FormerOutput>>,
    /// Set likewise on workers, to the pipelines of other workers.
    pub neighbours: Option<Arc<[Self]>>,
    pub functions: Vec<FunctionSpec>,
    /// The schemas of the topics. Each comes after those that it refers to.
    pub schemas: Vec<SchemaSpec>,
    pub plugins: Vec<PluginSpec>,
    /// All parts of the pipeline: stages, sources, sinks, ingests and views.
    pub stages: Vec<StageDefinition>,
    /// The sources and sinks with `builtin:stdin` and `builtin:stdout`. They are not in `stages`.
    pub stdio: Vec<StdioPart>,
    /// The characters of the file that can't be seen, each with a message.
    pub invisible: Vec<(Place, String)>,
}

impl PipelineSpec {
    fn empty(file: &str, name: &str, optimize: Optimize) -> Self {
        Self {
            file: file.to_owned(),
            text: String::new(),
            name: name.to_owned(),
            level: 2,
            edition: 1,
            takes_any_tie: false,
            plan: None,
            optimize,
            checkpoints: Checkpoints::default(),
            topics: Vec::new(),
            kinds: BTreeMap::new(),
            columns: BTreeMap::new(),
            found: BTreeMap::new(),
            may_extend_states: false,
            amendable_queries: Vec::new(),
            legacy_parts: Vec::new(),
            former_outputs: Arc::default(),
            neighbours: None,
            functions: Vec::new(),
            schemas: Vec::new(),
            plugins: Vec::new(),
            stages: Vec::new(),
            stdio: Vec::new(),
            invisible: Vec::new(),
        }
    }
}

/// A topic that the pipeline creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSpec {
    pub name: String,
    pub place: Place,
    /// `None` selects the broker's default.
    pub partitions: Option<i32>,
    /// Kafka's topic configuration.
    pub config: BTreeMap<String, String>,
}

/// A component, with the configuration for stages that have none of their own.
#[derive(Debug, Clone)]
pub struct PluginSpec {
    pub name: String,
    pub place: Place,
    /// Relative to the pipeline's file; a reference to an OCI registry; or [`BUILTIN`] followed by the name of a plugin
    /// that is part of the binary.
    pub file: String,
    pub file_place: Place,
    pub config: serde_json::Value,
    pub limits: PluginLimits,
    pub grants: Grants,
}

impl PluginSpec {
    /// Creates a plugin without configuration, with default limits and without grants.
    fn new(name: &str, place: Place, file: &str, file_place: Place) -> Self {
        Self {
            name: name.to_owned(),
            place,
            file: file.to_owned(),
            file_place,
            config: serde_json::Value::Null,
            limits: plugins::default_limits(file),
            grants: Grants::default(),
        }
    }
}

/// A plugin in a stage's chain.
#[derive(Debug, Clone)]
pub struct PluginUse {
    pub name: String,
    pub place: Place,
    /// `None` selects the configuration of the plugin.
    pub config: Option<serde_json::Value>,
    pub step: Step,
}

#[derive(Debug, Clone, Default)]
pub struct StageDefinition {
    pub name: String,
    /// The name that the file gives as its previous one.
    pub was: Option<StoredName>,
    /// Set by [`PipelineSpec::with_stored_names`] if it was renamed.
    pub stored_as: Option<StoredName>,
    pub place: Place,
    pub position: Position,
    /// Only set for an ingest or a view.
    pub inline: Option<InlineOptions>,
    /// Only set for a source or a sink.
    pub runner: Option<RunnerKind>,
    /// Only set for the two stages that were made of one with `by`.
    pub repartition: Option<Repartition>,
    /// Set for a stage with a query, and for each of its pieces.
    pub sql: Option<Arc<SqlStage>>,
    pub piece: Option<QueryPiece>,
    pub from: Vec<(String, Place)>,
    pub reading: Reading,
    pub plugins: Vec<PluginUse>,
    /// Only stages have tables.
    pub tables: Vec<TableDefinition>,
    /// The number of other nodes that keep a copy of each partition's state.
    pub standby: u32,
    /// Only set by stages.
    pub time: StageTime,
    pub to: Vec<(String, Place)>,
    pub group: String,
    pub parallelism: u32,
    /// The fields of a stage's `by`. Empty if it has none, or other ones for each input.
    pub by: Vec<String>,
    /// The whole `by`: a list of fields, or one for each input.
    pub keys: serde_json::Value,
    pub on_error: OnErrorSpec,
    /// Only used by stages.
    pub retry: RetryPolicy,
    pub compression: Compression,
    /// Only set by stages and sources.
    pub delivery: Delivery,
    /// Only set by sinks.
    pub queue: Option<crate::queue::QueueSpec>,
    /// The place where a sink begins if its group has no offsets.
    pub start: Option<millstream_api::position::Position>,
}

/// A topic in which the plugins of a stage look values up.
#[derive(Debug, Clone)]
pub struct TableDefinition {
    pub name: String,
    pub topic: String,
    pub place: Place,
    /// True if the topic has the partitions of the stage's input, by the same keys.
    pub is_partitioned: bool,
    /// `None` under the legacy rules.
    pub equal_keys: Option<crate::stage::EqualKeys>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OnErrorSpec {
    #[default]
    Stop,
    Skip,
    DeadLetter {
        topic: String,
        place: Place,
    },
}

/// Parses a pipeline file. Returns all problems if there is an error.
pub fn parse(file: &str, text: &str) -> Result<PipelineSpec, Vec<Problem>> {
    parse_with(file, text, yaml_options(), 2, Planning::Release0_3)
}

/// Parses a pipeline file as brokers of cluster level 1 do.
pub fn parse_level_1(file: &str, text: &str) -> Result<PipelineSpec, Vec<Problem>> {
    parse_with(file, text, yaml_options(), 1, Planning::Release0_3)
}

/// Parses a pipeline that an older release has applied, as that release did: as YAML 1.1, in which `no` means false.
pub fn parse_yaml_1_1(file: &str, text: &str) -> Result<PipelineSpec, Vec<Problem>> {
    parse_with(file, text, yaml_1_1_options(), 1, Planning::Release0_3)
}

fn parse_with(
    file: &str,
    text: &str,
    options: Options,
    level: u8,
    planning: Planning<'_>,
) -> Result<PipelineSpec, Vec<Problem>> {
    let mut problems = Problems::new(file);
    let root = node::parse(text, options, &mut problems);
    let spec = root.and_then(|root| pipeline(file, text, &root, level, planning, &mut problems));
    match spec {
        Some(spec) if problems.error_count() == 0 => {
            Ok(PipelineSpec { invisible: invisible::find(text), ..spec })
        }
        _ => Err([invisible::errors(file, text), problems.into_sorted()].concat()),
    }
}

fn pipeline(
    file: &str,
    text: &str,
    root: &Node,
    level: u8,
    planning: Planning<'_>,
    problems: &mut Problems,
) -> Option<PipelineSpec> {
    let mut fields = Fields::of(root, "the pipeline", problems)?;
    let name = fields.require("pipeline", problems);
    let name = name.and_then(|node| {
        let name = string(node, "the pipeline's name", problems)?;
        check_name(&name, "pipeline", node.place, problems);
        Some(name)
    });
    if let Some(node) = fields.take("variables") {
        let remedy = "apply the file with `millstream apply`, or replace them yourself".to_owned();
        problems.error(node.place, "a node does not replace variables", Some(remedy));
    }
    let pipeline = name.unwrap_or_default();
    let mut spec = PipelineSpec::empty(file, &pipeline, Optimize::read(None, problems));
    text.clone_into(&mut spec.text);
    planning::read_meanings(&mut spec, &mut fields, problems);
    spec.topics = entries(fields.take("topics"), "topics", problems, |name, place, node, problems| {
        topics::topic(name, place, node, &mut spec, problems)
    });
    let mut plugins = entries(fields.take("plugins"), "plugins", problems, plugins::plugin);
    let functions =
        entries(fields.take("functions"), "functions", problems, |name, place, node, problems| {
            signatures::function(text, name, place, node, problems)
        });
    let parts =
        ["sources", "stages", "sinks", "ingests", "views"].map(|section| (section, fields.take(section)));
    let splitter = Splitter {
        pipeline: &pipeline,
        text,
        plugins: &plugins,
        functions: &functions,
        level,
        edition: spec.edition,
        planning,
    };
    let mut stages = Vec::new();
    for (section, node) in parts {
        let read = entries(node, section, problems, |name, place, node, problems| {
            let mut part = match section {
                "ingests" => inlines::ingest(name, place, node, problems),
                "sources" => runners::runner(RunnerKind::Source, &pipeline, name, place, node, problems),
                "sinks" => runners::runner(RunnerKind::Sink, &pipeline, name, place, node, problems),
                "views" => inlines::view(name, place, node, problems),
                _ => return stage(&splitter, name, place, node, problems),
            }?;
            planning.describe(name, &mut part.plugins, &plugins);
            Some(vec![part])
        });
        stages.extend(read.into_iter().flatten());
    }
    if parts.iter().all(|(_, node)| node.is_none_or(Node::is_empty)) {
        let place = parts.iter().find_map(|(_, node)| *node).map_or(root.place, |node| node.place);
        let remedy = "add one, or delete the pipeline: \"millstream pipeline delete NAME\"".to_owned();
        problems.error(place, "the pipeline has no sources, stages, sinks, ingests or views", Some(remedy));
    }
    builtin::declare(&mut plugins, &mut stages, problems);
    runners::commit_dead_letters_once(&mut stages);
    if let Planning::Planned(plan) = planning {
        check_stages::add_check_stages(&pipeline, plan, &mut stages);
    }
    check_unique(&stages, problems);
    let stdio = stdio::take(&mut plugins, &mut stages, problems);
    let optimize = Optimize::read(fields.take("optimize"), problems);
    spec.checkpoints = Checkpoints::read(fields.take("checkpoints"), problems);
    fields.finish(problems);
    spec = PipelineSpec { level, optimize, functions, plugins, stages, stdio, ..spec };
    topics::remove_views(&mut spec);
    Some(spec)
}

/// Names must be unique, because metrics and the status identify a part by its name.
fn check_unique(stages: &[StageDefinition], problems: &mut Problems) {
    for (at, stage) in stages.iter().enumerate() {
        if stages[..at].iter().any(|before| before.name == stage.name) {
            let message = format!("two parts of the pipeline have the name {:?}", stage.name);
            problems.error(stage.place, message, Some("rename one of them".to_owned()));
        }
    }
}

/// Reads the named entries of a section.
fn entries<T>(
    node: Option<&Node>,
    section: &str,
    problems: &mut Problems,
    mut read: impl FnMut(&str, Place, &Node, &mut Problems) -> Option<T>,
) -> Vec<T> {
    let Some(node) = node else { return Vec::new() };
    match &node.value {
        Value::Null => Vec::new(),
        Value::Map(map) => {
            map.iter().filter_map(|(key, node)| read(&key.name, key.place, node, problems)).collect()
        }
        other => {
            let message = format!("{section:?} is {}, not a mapping of names", other.kind());
            problems.error(
                node.place,
                message,
                Some(format!("write \"{section}:\" and below it \"NAME: ...\"")),
            );
            Vec::new()
        }
    }
}

/// Reads a stage. With `by`, it becomes two.
fn stage(
    splitter: &Splitter<'_>,
    name: &str,
    place: Place,
    node: &Node,
    problems: &mut Problems,
) -> Option<Vec<StageDefinition>> {
    check_name(name, "stage", place, problems);
    let what = format!("stage {name:?}");
    let mut fields = Fields::of(node, &what, problems)?;
    if fields.has("sql") {
        return sql::stage(splitter, name, place, fields, problems);
    }
    let from = topics_of(&mut fields, "from", &what, problems);
    let by = fields.take("by");
    let reading = Reading { stated: planning::kind(&mut fields, "read", problems), ..Reading::default() };
    let mut plugins = plugin_uses(&mut fields, &what, problems);
    splitter.planning.describe(name, &mut plugins, splitter.plugins);
    let to = topics_of(&mut fields, "to", &what, problems);
    let tables = entries(fields.take("tables"), "tables", problems, table);
    let time = time::stage_time(&mut fields, &plugins, &what, problems);
    let common = common_keys(&mut fields, splitter.pipeline, name, place, problems);
    fields.finish(problems);
    let stage = StageDefinition { from, reading, plugins, tables, time, to, ..common? };
    Some(splitter.split(stage, by, problems))
}

/// Reads the keys that a stage has with plugins and with a query alike.
fn common_keys(
    fields: &mut Fields<'_>,
    pipeline: &str,
    name: &str,
    place: Place,
    problems: &mut Problems,
) -> Option<StageDefinition> {
    let what = format!("stage {name:?}");
    let standby = fields.number("standby", 0, STANDBY_MAX, problems).unwrap_or(0);
    let was = renames::was(fields, pipeline, problems);
    let group = fields.string("group", problems);
    if let Some((group, place)) = &group {
        check_group(group, &what, *place, problems);
    }
    let parallelism = fields.number("parallelism", 1, PARALLELISM_MAX.into(), problems).unwrap_or(1);
    let on_error =
        fields.take("on_error").map_or(Some(OnErrorSpec::Stop), |node| on_error(node, &what, problems));
    let retry = retry_policy(fields, problems);
    let compression = compression(fields, &what, problems);
    let delivery = delivery(fields, &what, problems);
    Some(StageDefinition {
        name: name.to_owned(),
        was,
        place,
        standby: u32::try_from(standby).unwrap_or(0),
        group: group.map_or_else(|| format!("{pipeline}.{name}"), |(group, _)| group),
        parallelism: u32::try_from(parallelism).unwrap_or(1),
        by: Vec::new(),
        keys: serde_json::Value::Null,
        on_error: on_error?,
        retry,
        compression,
        delivery,
        ..StageDefinition::default()
    })
}

fn table(name: &str, place: Place, node: &Node, problems: &mut Problems) -> Option<TableDefinition> {
    if let Err(message) = check_store(name) {
        problems.error(place, message, None);
    }
    let what = format!("table {name:?}");
    let (topic, is_partitioned) = match &node.value {
        Value::Map(_) => {
            let mut fields = Fields::of(node, &what, problems)?;
            let topic = fields.require("topic", problems);
            let is_partitioned = match fields.take("partitioned").map(|node| (&node.value, node.place)) {
                None => false,
                Some((Value::Bool(value), _)) => *value,
                Some((_, place)) => {
                    problems.error(
                        place,
                        format!("\"partitioned\" of {what} is neither true nor false"),
                        None,
                    );
                    false
                }
            };
            fields.finish(problems);
            (topic?, is_partitioned)
        }
        _ => (node, false),
    };
    let place = topic.place;
    let topic = string(topic, &format!("the topic of {what}"), problems)?;
    check_topic_name(&topic, place, problems);
    Some(TableDefinition { name: name.to_owned(), topic, place, is_partitioned, equal_keys: None })
}

fn retry_policy(fields: &mut Fields<'_>, problems: &mut Problems) -> RetryPolicy {
    let mut policy = RetryPolicy::default();
    let retries = fields.number("retries", 0, RETRIES_MAX, problems);
    if let Some(retries) = retries.and_then(|retries| u32::try_from(retries).ok()) {
        policy.retries = retries;
    }
    for (name, time) in
        [("retry_backoff_ms", &mut policy.backoff), ("retry_backoff_max_ms", &mut policy.backoff_max)]
    {
        if let Some(millis) = fields.number(name, 1, RETRY_BACKOFF_MS_MAX, problems) {
            *time = Duration::from_millis(millis.unsigned_abs());
        }
    }
    policy
}

fn topics_of(
    fields: &mut Fields<'_>,
    key: &'static str,
    what: &str,
    problems: &mut Problems,
) -> Vec<(String, Place)> {
    let Some(node) = fields.require(key, problems) else { return Vec::new() };
    let topics = strings(node, &format!("{key:?} of {what}"), problems);
    let empty = matches!(&node.value, Value::List(list) if list.is_empty());
    if empty || topics.len() > TOPICS_MAX {
        let message = format!("{key:?} of {what} names {} topics, not 1 to {TOPICS_MAX}", topics.len());
        problems.error(node.place, message, None);
    }
    for (at, (topic, place)) in topics.iter().enumerate() {
        check_topic_name(topic, *place, problems);
        if topics[..at].iter().any(|(before, _)| before == topic) {
            problems.error(*place, format!("{key:?} of {what} names topic {topic:?} twice"), None);
        }
    }
    topics
}

fn on_error(node: &Node, what: &str, problems: &mut Problems) -> Option<OnErrorSpec> {
    const REMEDY: &str = "write \"stop\", \"skip\" or \"{dead_letter: TOPIC}\"";
    match &node.value {
        Value::String(word) if word == "stop" => Some(OnErrorSpec::Stop),
        Value::String(word) if word == "skip" => Some(OnErrorSpec::Skip),
        Value::Map(_) => {
            let mut fields = Fields::of(node, &format!("\"on_error\" of {what}"), problems)?;
            let topic = fields.require("dead_letter", problems);
            let topic =
                topic.and_then(|node| Some((string(node, "the dead letter topic", problems)?, node.place)));
            fields.finish(problems);
            let (topic, place) = topic?;
            check_topic_name(&topic, place, problems);
            Some(OnErrorSpec::DeadLetter { topic, place })
        }
        _ => {
            let message = format!("\"on_error\" of {what} is not a known policy");
            problems.error(node.place, message, Some(REMEDY.to_owned()));
            None
        }
    }
}
