//! Plans the queries of a file in the order in which records flow: the result of one decides the columns and the kind of
//! the next one's input.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::Kind;
use millstream_sql::{Catalog, Columns, Input, InputKind, Options, Query};
use serde::{Deserialize, Serialize};

use super::super::config_place::place_in_sql;
use super::super::problem::{Problems, did_you_mean};
use super::super::spec::{PipelineSpec, SqlStage, StageDefinition};
use super::Facts;
use super::edge::Edge;
use super::facts::{POLICY, TopicConfig, is_compacted};
use super::lags::lags_of;
use super::planner::{outputs_in, query_input, writes};

/// A query, and the facts about its inputs for which it was planned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::pipeline) struct PlannedQuery {
    pub(in crate::pipeline) query: Query,
    pub(in crate::pipeline) tables: BTreeSet<String>,
    /// The inputs whose records have a schema.
    pub(in crate::pipeline) encoded: BTreeSet<String>,
    /// For those that are undecoded copies, the topics whose schemas they have. It needs cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::pipeline) originals: BTreeMap<String, String>,
}

/// The columns of a topic according to its source or its schema.
#[derive(Debug, Clone)]
pub struct FoundColumns {
    /// The error is the reason why there are none.
    pub columns: Result<Columns, String>,
    /// True if its records must be decoded.
    pub is_encoded: bool,
    pub original: Option<Original>,
}

/// The topic whose schema the values of an undecoded copy have.
#[derive(Debug, Clone)]
pub struct Original {
    pub topic: String,
    /// False if its schema has only one version, so that a record has the latest shape as it is written.
    pub has_versions: bool,
}

/// Returns the columns of the query that writes a topic, or else those that a writer's file declares.
pub fn known_columns<'a>(
    topic: &str,
    pipelines: impl IntoIterator<Item = &'a PipelineSpec>,
) -> Option<Columns> {
    let mut declared = None;
    for spec in pipelines {
        for writer in spec.stages.iter().filter(|part| writes(part, topic)) {
            if let Some(query) = writer.query() {
                return Some(query.columns.clone());
            }
            declared = declared.or(spec.columns.get(topic));
        }
    }
    declared.cloned()
}

/// Returns the kind of a topic for a query outside of any pipeline, or the reason why no query can read it.
pub fn input_kind(topic: &str, is_compacted: bool, pipelines: &[PipelineSpec]) -> Result<InputKind, String> {
    let edges = pipelines.iter().flat_map(|spec| outputs_in(spec, topic)).collect();
    let mut writers = pipelines.iter().filter(|spec| spec.stages.iter().any(|part| writes(part, topic)));
    let stated = writers.find_map(|spec| spec.kinds.get(topic)).copied();
    let edge = Edge::of_topic(topic, edges, stated, is_compacted);
    if edge.kind.is_none() && pipelines.iter().any(|spec| spec.kinds.get(topic) == Some(&Kind::Table)) {
        return Err(format!("a pipeline reads {topic} as a table, but the topic is not compacted"));
    }
    edge.for_query().ok_or(edge.cause)
}

impl PipelineSpec {
    pub(in crate::pipeline) fn query_writing(&self, topic: &str) -> Option<&StageDefinition> {
        self.stages.iter().find(|part| part.sql.is_some() && writes(part, topic))
    }
}

/// Adds the queries that can be planned to `facts`.
pub(super) fn plan_queries(
    spec: &PipelineSpec,
    others: &[PipelineSpec],
    facts: &mut Facts,
    problems: &mut Problems,
) {
    let mut queries = Queries { spec, others, facts, seen: BTreeSet::new(), problems };
    for part in spec.stages.iter().filter(|part| part.sql.is_some()) {
        queries.visit(part);
    }
}

/// Refuses to write events whose keys may be equal or null to a compacted topic.
pub(super) fn check_compacted_results(
    spec: &PipelineSpec,
    facts: &Facts,
    config_of: TopicConfig<'_>,
    problems: &mut Problems,
) {
    for part in &spec.stages {
        let Some(PlannedQuery { query, .. }) = facts.queries.get(&part.name) else { continue };
        let keeps_keys = query.pieces.len() == 1;
        for (topic, place) in part.to.iter().filter(|_| !query.is_table && query.columns.key.is_empty()) {
            let remedy = if keeps_keys && spec.kinds.get(topic) == Some(&Kind::Table) {
                continue;
            } else if is_compacted(spec, config_of, topic) {
                let of_input =
                    if keeps_keys { ", or give the topic \"kind: table\" for the input's keys" } else { "" };
                format!(
                    "write to a topic that is not compacted; or, to keep only the last row of each key, name its \
                     columns in the stage's \"key\"{of_input}"
                )
            } else if config_of(topic, POLICY).is_some_and(|policy| policy.contains("compact")) {
                "pass --update-topics, to give it the file's cleanup.policy".to_owned()
            } else {
                continue;
            };
            let message = format!(
                "topic {topic} is compacted, so it would lose events of stage {:?}, which have no unique key",
                part.name
            );
            problems.error(*place, message, Some(remedy));
        }
    }
}

struct Queries<'a> {
    spec: &'a PipelineSpec,
    others: &'a [PipelineSpec],
    facts: &'a mut Facts,
    seen: BTreeSet<&'a str>,
    problems: &'a mut Problems,
}

impl<'a> Queries<'a> {
    fn visit(&mut self, part: &'a StageDefinition) {
        if !self.seen.insert(&part.name) {
            return;
        }
        let spec = self.spec;
        for writer in spec.stages.iter().filter(|of| part.from.iter().any(|(topic, _)| writes(of, topic))) {
            self.visit(writer);
        }
        if let Some(planned) = part.sql.as_ref().and_then(|sql| self.plan(part, sql)) {
            self.check_other_readers(part, &planned.query);
            self.facts.queries.insert(part.name.clone(), planned);
        }
    }

    fn plan(&mut self, part: &StageDefinition, sql: &SqlStage) -> Option<PlannedQuery> {
        let spec = self.spec;
        let mut catalog = self.catalog(part, sql)?;
        self.add_times(sql, &mut catalog)?;
        let in_file = |place| place_in_sql(&spec.text, &sql.node, place);
        let planned = millstream_sql::plan(&sql.text, &catalog, &self.options(part, sql));
        let (mut query, warnings) = planned
            .map_err(|error| self.problems.error(in_file(error.place), error.message, error.remedy))
            .ok()?;
        for warning in warnings {
            self.problems.warning(in_file(warning.place), warning.message, warning.remedy);
        }
        if query.pieces.is_empty() {
            self.problems.error(
                sql.place,
                format!("the query of stage {:?} reads no topic", part.name),
                None,
            );
            return None;
        }
        // It is not stored, and a second apply must give an equal plan.
        query.finish = Default::default();
        let is_encoded = |topic: &&String| {
            spec.found.get(*topic).is_some_and(|found| found.is_encoded)
                || spec.schemas.iter().any(|schema| schema.subject == format!("{topic}-value"))
        };
        let encoded = catalog.inputs.keys().filter(is_encoded).cloned().collect();
        let original = |topic: &String| Some((topic.clone(), spec.found.get(topic)?.original.clone()?.topic));
        let originals = catalog.inputs.keys().filter_map(original).collect();
        catalog.inputs.retain(|_, input| input.kind == InputKind::Table);
        Some(PlannedQuery { query, tables: catalog.inputs.into_keys().collect(), encoded, originals })
    }

    /// Adds the states that a query could continue to its options.
    fn options(&self, part: &StageDefinition, sql: &SqlStage) -> Options {
        let stages = |pipeline: &str| {
            self.others.iter().find(|of| of.name == pipeline).map_or(&[][..], |of| &of.stages[..])
        };
        let find = |pipeline: &str, name: &str| stages(pipeline).iter().find(|stage| stage.name == name);
        let own = find(&self.spec.name, &part.name);
        // A `was` that has taken effect is not followed again.
        let was = part.was.as_ref().filter(|_| own.is_none_or(|own| own.was != part.was));
        let before = was.and_then(|was| find(&was.pipeline, &was.stage)).or(own);
        Options {
            applied_states: stages(&self.spec.name)
                .iter()
                .filter_map(|of| Some(of.query()?.state_id))
                .collect(),
            applied: before.and_then(StageDefinition::query).cloned(),
            may_extend_states: self.spec.may_extend_states,
            may_amend_states: self.spec.amendable_queries.contains(&part.name),
            ..sql.options.clone()
        }
    }

    fn catalog(&mut self, part: &StageDefinition, sql: &SqlStage) -> Option<Catalog> {
        let needs_whole_envelope = self.facts.rules_of(&part.name).is_legacy();
        let mut catalog = Catalog { needs_whole_envelope, ..Catalog::default() };
        catalog
            .functions
            .extend(self.spec.functions.iter().map(|of| (of.name.clone(), of.signature.clone())));
        for (topic, place) in &part.from {
            match (self.columns(topic), query_input(self.spec, self.facts, sql, topic)) {
                (Ok(mut columns), Some(kind)) => {
                    if kind == InputKind::Events
                        && !self.spec.kinds.contains_key(topic)
                        && self.spec.columns.get(topic).is_some_and(|declared| !declared.key.is_empty())
                    {
                        let message =
                            format!("{topic} has a primary key, but each of its records counts as a new row");
                        let remedy = "give the topic \"kind: table\", or \"kind: events\"".to_owned();
                        self.problems.doubt(self.spec.edition, *place, message, remedy);
                    }
                    // The versions of a row have the same key.
                    if kind != InputKind::Table {
                        columns.key.clear();
                    }
                    let lags = lags_of(topic, self.spec, self.facts, self.others);
                    catalog.inputs.insert(topic.clone(), Input { columns, kind, time: None, lags });
                }
                // The planner reports an input that is neither events nor a table.
                (Ok(_), None) => {}
                // The error in the query that writes it is enough.
                (Err(_), _)
                    if self.spec.query_writing(topic).is_some() && self.problems.error_count() > 0 => {}
                (Err(reason), _) => {
                    let outputs =
                        self.spec.stages.iter().filter(|of| of.sql.is_some() && of.name != part.name);
                    let known =
                        outputs.flat_map(|of| &of.to).map(|(to, _)| to).chain(self.spec.columns.keys());
                    let guess = did_you_mean(topic, known.map(String::as_str).filter(|known| known != topic))
                        .filter(|_| !self.spec.stages.iter().any(|part| writes(part, topic)));
                    let declare = format!(
                        "declare them under \"topics\": {topic}: {{columns: \"id bigint, name text\"}}"
                    );
                    let remedy =
                        guess.map_or_else(|| declare.clone(), |guess| format!("{guess} If not, {declare}"));
                    self.problems.error(
                        *place,
                        format!("the columns of topic {topic:?} are unknown: {reason}"),
                        Some(remedy),
                    );
                }
            }
        }
        (catalog.inputs.len() == part.from.len()).then_some(catalog)
    }

    fn columns(&self, topic: &str) -> Result<Columns, String> {
        if let Some(declared) = self.spec.columns.get(topic) {
            return Ok(declared.clone());
        }
        if let Some(writer) = self.spec.query_writing(topic) {
            let columns = self.facts.queries.get(&writer.name).map(|planned| planned.query.columns.clone());
            return columns.ok_or_else(|| {
                format!("stage {:?} writes it, and is in a cycle or has an error", writer.name)
            });
        }
        if self.spec.found.get(topic).is_none_or(|found| found.columns.is_err())
            && let Some(columns) = super::upstream::columns_of_query(self.spec, self.facts, topic)
        {
            return Ok(columns);
        }
        let others = self.others.iter().filter(|other| other.name != self.spec.name);
        match (known_columns(topic, others), self.spec.found.get(topic)) {
            (Some(columns), _) => Ok(columns),
            (None, Some(found)) => found.columns.clone(),
            (None, None) => Err("it has neither \"columns\" nor a schema".to_owned()),
        }
    }

    /// A name in `time` that is meant for all inputs need only be a column of one.
    fn add_times(&mut self, sql: &SqlStage, catalog: &mut Catalog) -> Option<()> {
        let mut used = BTreeSet::new();
        for (topic, input) in &mut catalog.inputs {
            let Some((name, place)) = sql.time.get(topic) else { continue };
            let names = input.columns.columns.iter().map(|column| column.name.as_str()).chain(["_timestamp"]);
            let found =
                names.filter(|known| known.eq_ignore_ascii_case(name)).max_by_key(|known| known == name);
            input.time = found.map(str::to_owned);
            if input.time.is_some() {
                used.insert(*place);
            }
            if let Some((time, lags)) = found.zip(input.lags.as_ref())
                && time != "_timestamp"
                && !lags.contains_key(time)
                && sql.options.grace_ms == 0
            {
                let message = format!(
                    "an earlier stage does not write {topic} in the order of {time:?}, so rows can be late"
                );
                let remedy = "set \"grace\" to the longest wait of a row in that stage; or delete \"time\", and no row is late";
                self.problems.warning(*place, message, Some(remedy.to_owned()));
            }
        }
        let Some((topic, (name, place))) = sql.time.iter().find(|(_, (_, place))| !used.contains(place))
        else {
            return Some(());
        };
        let names =
            catalog.inputs.values().flat_map(|input| &input.columns.columns).map(|of| of.name.as_str());
        let remedy = did_you_mean(name, names.filter(|known| known != name));
        self.problems.error(
            *place,
            format!("\"time\" names {name:?}, which is not a column of {topic}"),
            remedy,
        );
        None
    }

    /// Warns if a query of another pipeline was planned with a column that is gone. It would read nulls.
    fn check_other_readers(&mut self, part: &StageDefinition, query: &Query) {
        let Some((topic, place)) = part.to.first() else { return };
        let before = known_columns(topic, self.others).unwrap_or_default();
        let Some(lost) = before.columns.iter().find(|old| !query.columns.columns.contains(old)) else {
            return;
        };
        for other in self.others.iter().filter(|other| other.name != self.spec.name) {
            if other.sql_inputs().contains(topic.as_str()) {
                let message = format!(
                    "{topic} no longer has the column {:?} of type {}, with which a query of pipeline {} was planned",
                    lost.name, lost.ty, other.name
                );
                self.problems.warning(*place, message, Some(format!("apply pipeline {} again", other.name)));
            }
        }
    }
}
