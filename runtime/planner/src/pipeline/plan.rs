//! The plan of a pipeline: the descriptions of its plugins, and the decisions that follow from them.
//!
//! ```text
//! file ──> parts as written ──> facts (of plugins and cluster) ──> planner ──> Plan
//! file + Plan ──> PipelineSpec, with its shuffles
//! ```
//!
//! `apply` stores the plan with the file, so neither an upgrade nor a changed topic plans a running pipeline again.

mod changed_keys;
mod edge;
mod facts;
mod former;
mod key_columns;
mod lags;
mod legacy;
mod lost_order;
mod neighbours;
mod optional_state;
mod outdated;
mod planner;
mod queries;
mod readers;
pub mod release_0_3;
mod rules;
mod shuffle;
mod spreading;
mod uncomputed;
mod upstream;

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::{Description, Growth, Kind, Takes, Waits};
use millstream_sql::{Columns, Query};
use serde::{Deserialize, Serialize};

pub use self::changed_keys::with_key_writers;
use self::edge::Edge;
pub use self::facts::{Cluster, check_description, make_plan};
pub use self::former::{FormerOutput, outputs_of};
use self::key_columns::JoinKey;
pub use self::outdated::{Outdated, OutdatedStages, outdated_stages};
pub use self::planner::writes;
pub(super) use self::queries::PlannedQuery;
pub use self::queries::{FoundColumns, Original, input_kind, known_columns};
pub use self::rules::Rules;
pub use self::shuffle::Shuffle;
pub use self::upstream::{Upstream, upstream};
use super::order::bits;
use super::problem::Problems;
use super::spec::{PipelineSpec, QueryPiece, StageDefinition};
use crate::stage::{Deletes, has_bit};

/// The version of the rules by which a plan splits the stages of its file.
const VERSION: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    version: u32,
    facts: Facts,
    /// By the names in the file.
    parts: BTreeMap<String, PartPlan>,
    /// The known kinds of the file's topics.
    #[serde(default)]
    kinds: BTreeMap<String, Kind>,
    /// The descriptions since a deploy has changed one. They decide what the parts write, but not how they are split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deployed: Option<Descriptions>,
    /// False in earlier plans, whose shuffles carry whole records.
    #[serde(default)]
    may_narrow: bool,
}

/// Those of each part's plugins.
type Descriptions = BTreeMap<String, Vec<Description>>;

/// By topic, the last topics upstream in which keys still identify its rows.
type Origins = BTreeMap<String, BTreeSet<String>>;

/// All that the planner knows beside the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Facts {
    descriptions: Descriptions,
    /// The outputs of other pipelines' parts, by topic.
    foreign: BTreeMap<String, Vec<Edge>>,
    /// Those of the outputs in `foreign`, unless their rows are known to change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    origins: Origins,
    /// The kinds that this file or that of a writer declares, by topic.
    kinds: BTreeMap<String, Kind>,
    compacted: BTreeSet<String>,
    /// The stages whose state was made of events.
    on_events: BTreeSet<String>,
    /// The stages that have counted the rows of a compacted topic as events without a plan, and continue so behind a check.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    old_totals: BTreeSet<String>,
    /// The sinks that have run without a plan.
    old_sinks: BTreeSet<String>,
    /// The outputs whose order of origin another pipeline needs. They need cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    ordered: BTreeSet<String>,
    /// The topics with records that were reordered without numbers. They need the current rules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unordered: BTreeMap<String, crate::stage::LostOrder>,
    /// The stages whose plugin would judge records at once, and gets them out of order. They need the current rules.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    reordered: BTreeSet<String>,
    /// By the names of their stages, which have no descriptions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    queries: BTreeMap<String, PlannedQuery>,
    /// The columns of the queries' inputs, by topic. The next plan uses them if their server is down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    found: BTreeMap<String, Columns>,
    /// The parts with [`Rules::Current`]. They need cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    current: BTreeSet<String>,
    /// By the names of joins. They need the current rules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    join_keys: BTreeMap<String, JoinKey>,
    /// By the name of a part, the composite keys of its lookup. They need the current rules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    lookup_keys: BTreeMap<String, crate::stage::KeyNames>,
}

impl Facts {
    fn rules_of(&self, part: &str) -> Rules {
        if self.current.contains(part) { Rules::Current } else { Rules::Legacy }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartPlan {
    /// For each plugin.
    deletes: Vec<Deletes>,
    /// The indexes of the plugins whose deletes are only for plain rows. They need cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    spares_changes: BTreeSet<usize>,
    deletes_behind_compaction: bool,
    is_regrouped: bool,
    /// The inputs in which it stops at an update or a delete. They need cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    only_inserts: BTreeSet<String>,
    /// The inputs that it reads only as far as check stages have read their origins. They need cluster level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    origins: Origins,
    writes: Edge,
    /// Only in earlier plans, and without effect.
    #[serde(default, skip_serializing)]
    whole_tables: Vec<String>,
}

/// The plan for one plugin of a part.
#[derive(Debug, Clone, Default)]
pub struct Step {
    pub description: Description,
    pub deletes: Deletes,
    /// True if `deletes` is only for plain rows, because its pipeline takes captured changes as events.
    pub spares_changes: bool,
    /// Its place among the part's plugins in the file. `None` if the plan has added it.
    pub index: Option<usize>,
    /// True if a query calls it.
    pub is_function: bool,
}

impl Step {
    /// True if the plugin runs without its optional state.
    pub fn lacks_state(&self) -> bool {
        self.description.state_is_optional && !self.description.has_state
    }
}

/// The way in which a stage reads its input.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reading {
    /// The stage's `read`.
    pub stated: Option<Kind>,
    /// It is set once the stage has its plan.
    pub rules: Rules,
    pub(super) has_by: bool,
    /// True if its `by` gives records other keys.
    pub(super) changes_keys: bool,
    /// True if the rows of a table are brought to the partitions of their groups.
    pub is_regrouped: bool,
    /// A bit for each input whose rows it takes as events, so that it stops at an update or a delete.
    pub only_inserts: u64,
    /// A bit for each input whose rows it takes as events, because a check stage stops at their changes.
    pub checked_upstream: u64,
}

impl StageDefinition {
    /// True if the host remembers the keys of one of its inputs, to stop at an update or a delete.
    pub fn checks_inserts(&self) -> bool {
        self.reading.only_inserts != 0
    }

    pub fn takes_only_inserts(&self, topic: &str) -> bool {
        let at = self.from.iter().position(|(input, _)| input == topic);
        at.is_some_and(|at| has_bit(self.reading.only_inserts, at))
    }

    /// True if it has a plugin like totals, whose state has one form for the rows of a table, and another for events.
    pub fn takes_rows_or_events(&self) -> bool {
        let is_totals = |plugin: &Description| plugin.has_state && plugin.takes == Takes::Rows;
        self.runner.is_none() && self.piece.is_none() && self.descriptions().any(is_totals)
    }

    /// True if it treats its input as the rows of a table.
    pub fn reads_rows(&self) -> bool {
        self.reading.is_regrouped
            || self.piece.as_ref().is_some_and(QueryPiece::reads_table)
            || self.reading.stated == Some(Kind::Table)
            || self
                .plugins
                .first()
                .is_some_and(|used| !matches!(used.step.deletes, Deletes::Ignored | Deletes::Refused))
    }

    /// True if its results keep a row when it misses the row's delete. Any reader of a compacted topic may keep rows.
    pub fn needs_deletes(&self, is_input_compacted: bool) -> bool {
        let copies_rows = self.runner.is_some()
            && self.descriptions().any(|sink| matches!(sink.takes, Takes::Rows | Takes::MarkedRows));
        self.reading.stated != Some(Kind::Events)
            && (is_input_compacted || self.reads_rows() || copies_rows || self.is_check())
    }

    /// Names the things with which the state of a planned stage grows.
    pub fn state_grows_with(&self) -> Option<&str> {
        if let Some(piece) = &self.piece {
            return piece.get().grows_with.as_deref();
        }
        if self.checks_inserts() {
            return Some("rows");
        }
        let plugin = self.descriptions().find(|plugin| plugin.has_state)?;
        if self.reading.is_regrouped || plugin.looks_up.is_some() {
            return Some("rows");
        }
        Some(match plugin.grows_with? {
            Growth::Groups => "groups",
            Growth::Windows => "open windows",
            Growth::RecentRecords => "recent records",
            Growth::Versions => "versions of rows",
        })
    }
}

impl Plan {
    pub(super) fn is_known(&self) -> bool {
        self.version == VERSION
    }

    fn running(&self) -> &Descriptions {
        self.deployed.as_ref().unwrap_or(&self.facts.descriptions)
    }

    /// Notes the description of the version that runs in a step. Returns true if it has changed.
    pub fn deploy(&mut self, part: &str, step: &Step, actual: Description) -> bool {
        let mut all = self.running().clone();
        let Some(known) = step.index.and_then(|index| all.get_mut(part)?.get_mut(index)) else {
            return false;
        };
        // The plan decides these two itself.
        let keys = if actual.changes_keys() && known.changes_keys() { known.keys } else { actual.keys };
        *known = Description { keeps_order: known.keeps_order, keys, ..actual };
        let has_changed = all != *self.running();
        self.deployed = Some(all).filter(|all| *all != self.facts.descriptions);
        has_changed
    }

    /// Derives the kinds of the outputs again. Returns the decisions that a new plan would have.
    fn derive_outputs(
        &mut self,
        written: &PipelineSpec,
        problems: &mut Problems,
    ) -> BTreeMap<String, PartPlan> {
        let facts = Facts { descriptions: self.running().clone(), ..self.facts.clone() };
        let parts = planner::decide(written, &facts, problems);
        self.kinds = planner::kinds(written, &facts, &parts);
        self.parts.values_mut().zip(parts.values()).for_each(|(old, new)| old.writes.clone_from(&new.writes));
        parts
    }

    pub fn with_deployed_outputs(mut self, spec: &PipelineSpec) -> Self {
        self.derive_outputs(&spec.unsplit(), &mut Problems::new(""));
        self
    }

    pub(super) fn step(&self, part: &str, index: usize) -> Option<Step> {
        let mut description = self.facts.descriptions.get(part)?.get(index)?.clone();
        if self.is_reordered(part) && spreading::judges_at_once(&description) {
            description.waits = Waits::ForOrder;
        }
        Some(Step {
            description,
            deletes: *self.parts.get(part)?.deletes.get(index)?,
            spares_changes: self.parts.get(part)?.spares_changes.contains(&index),
            index: Some(index),
            is_function: false,
        })
    }

    /// Returns the running description of a part's first plugin, if a shuffle may be narrowed for it.
    pub fn narrowed_for(&self, part: &str) -> Option<&Description> {
        self.running().get(part)?.first().filter(|_| self.may_narrow)
    }

    pub fn rules_of(&self, part: &str) -> Rules {
        self.facts.rules_of(part)
    }

    pub(super) fn is_regrouped(&self, part: &str) -> bool {
        self.parts.get(part).is_some_and(|part| part.is_regrouped)
    }

    /// Returns [`Reading::only_inserts`] of a stage that is not split yet.
    pub(crate) fn only_inserts(&self, stage: &StageDefinition) -> u64 {
        let Some(part) = self.parts.get(&stage.name) else { return 0 };
        bits(stage.from.iter().map(|(topic, _)| part.only_inserts.contains(topic)))
    }

    /// Does the same for [`Reading::checked_upstream`].
    pub(crate) fn checked_upstream(&self, stage: &StageDefinition) -> u64 {
        bits(stage.from.iter().map(|(topic, _)| self.origins(&stage.name, topic).is_some()))
    }

    /// Returns the topics that check stages read for an input of a part. `None` if the input needs no such check.
    pub(crate) fn origins(&self, part: &str, input: &str) -> Option<&BTreeSet<String>> {
        self.parts.get(part)?.origins.get(input)
    }

    pub(super) fn ordered_topics(&self) -> &BTreeSet<String> {
        &self.facts.ordered
    }

    pub(super) fn lost_order(&self, topic: &str) -> Option<crate::stage::LostOrder> {
        self.facts.unordered.get(topic).copied()
    }

    /// True if a stage has to let numbered records wait, although its plugin would judge them at once.
    pub fn is_reordered(&self, part: &str) -> bool {
        self.facts.reordered.contains(part)
    }

    /// True if a stage continues totals in which release 0.3 has counted rows as events.
    pub fn has_old_totals(&self, part: &str) -> bool {
        self.facts.old_totals.contains(part)
    }

    pub(super) fn join_key(&self, part: &str) -> Option<&JoinKey> {
        self.facts.join_keys.get(part)
    }

    pub(super) fn planned_query(&self, part: &str) -> Option<&PlannedQuery> {
        self.facts.queries.get(part)
    }

    /// Returns the columns that were found for an input of its queries.
    pub fn found(&self, topic: &str) -> Option<FoundColumns> {
        let is_encoded = self.facts.queries.values().any(|planned| planned.encoded.contains(topic));
        let original = self.facts.queries.values().find_map(|planned| planned.originals.get(topic));
        let original = original.map(|topic| Original { topic: topic.clone(), has_versions: true });
        Some(FoundColumns { columns: Ok(self.facts.found.get(topic)?.clone()), is_encoded, original })
    }

    pub fn query(&self, part: &str) -> Option<&Query> {
        self.planned_query(part).map(|planned| &planned.query)
    }

    /// True if a stage computes a table from its state.
    pub fn computes_table(&self, part: &str) -> bool {
        if let Some(query) = self.query(part) {
            return query.is_table && query.pieces.iter().any(|piece| piece.grows_with.is_some());
        }
        let mut plugins = self.running().get(part).into_iter().flatten();
        self.parts.get(part).is_some_and(|part| part.writes.is_table())
            && plugins.any(|plugin| plugin.has_state && plugin.writes == Some(Kind::Table))
    }

    pub fn writes_table(&self, part: &str) -> bool {
        self.parts.get(part).is_some_and(|part| part.writes.is_table())
    }

    /// True if a part makes a table of a table, row by row.
    pub fn copies_table(&self, part: &str) -> bool {
        let mut plugins = self.running().get(part).into_iter().flatten();
        self.writes_table(part) && self.query(part).is_none() && plugins.all(|plugin| plugin.writes.is_none())
    }

    /// True if the outputs of a part have passed a compacted topic before it.
    pub fn writes_compacted_rows(&self, part: &str) -> bool {
        self.parts.get(part).is_some_and(|part| part.writes.is_compacted)
    }

    /// True if a topic is compacted, or declared as a table.
    pub fn keeps_rows(&self, topic: &str) -> bool {
        self.facts.kinds.get(topic).map_or(self.facts.compacted.contains(topic), |kind| *kind == Kind::Table)
    }

    pub fn deletes_behind_compaction(&self, part: &str) -> bool {
        self.parts.get(part).is_some_and(|part| part.deletes_behind_compaction)
    }

    /// Returns `table` or `updates` for a topic whose records replace earlier ones.
    pub fn kind_of(&self, topic: &str) -> Option<&'static str> {
        match self.kinds.get(topic)? {
            Kind::Events => None,
            Kind::Table => Some("table"),
            Kind::Updates => Some("updates"),
        }
    }

    /// True if a stage treats its input as a table.
    pub fn has_tables(&self) -> bool {
        self.parts.values().zip(self.facts.descriptions.values()).any(|(part, plugins)| {
            let mut steps = part.deletes.iter().zip(plugins);
            part.is_regrouped
                || !part.only_inserts.is_empty()
                || !part.origins.is_empty()
                || steps.any(|(deletes, plugin)| *deletes != Deletes::Ignored && !plugin.keeps_records)
        })
    }
}

#[cfg(test)]
mod tests;
