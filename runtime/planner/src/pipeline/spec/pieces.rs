//! The pieces of a planned query are ordinary stages. Each reads one topic of the file, or a shuffle of its own:
//!
//! ```text
//! orders ─────> revenue.orders ─────┬─> __by.PIPELINE.revenue ──> revenue ──> totals
//! customers ──> revenue.customers ──┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_description::{Description, Keys};
use millstream_sql::{Link, Piece, PieceInput, Query};
use serde_json::json;

use super::super::node::Node;
use super::super::plan::{Plan, PlannedQuery, Step};
use super::super::problem::{Place, Problems};
use super::{
    FunctionSpec, Optimize, PipelineSpec, PluginUse, Repartition, SqlStage, StageDefinition, TopicSpec,
    builtin, check_group, check_name, time,
};
use crate::own_plugins::{DECODE, SQL};
use crate::stage::{Deletes, Delivery, PLUGINS_MAX, SHUFFLE_BYTES_MAX, repartition_topic};

/// The place of a stage in its query.
#[derive(Debug, Clone)]
pub struct QueryPiece {
    pub query: Arc<Query>,
    pub index: usize,
}

impl QueryPiece {
    pub fn get(&self) -> &Piece {
        &self.query.pieces[self.index]
    }

    /// True if it writes the result.
    pub fn is_last(&self) -> bool {
        self.get().writes.is_none()
    }

    /// True if it reads a shuffle that must have exactly one partition.
    pub fn is_single(&self) -> bool {
        self.get().reads == PieceInput::Shuffle { is_single: true }
    }

    pub fn reads_table(&self) -> bool {
        matches!(self.get().reads, PieceInput::Topic { is_table: true, .. })
    }
}

impl StageDefinition {
    pub fn query(&self) -> Option<&Query> {
        self.piece.as_ref().map(|piece| &*piece.query)
    }

    /// Returns the repartition topic that it reads, as a piece or because of a `by`.
    pub fn shuffle_input(&self) -> Option<&str> {
        let reads = self.repartition == Some(Repartition::Reader)
            || self
                .piece
                .as_ref()
                .is_some_and(|piece| matches!(piece.get().reads, PieceInput::Shuffle { .. }));
        self.from.first().filter(|_| reads).map(|(topic, _)| topic.as_str())
    }

    /// Returns the repartition topic that it writes.
    pub fn shuffle_output(&self) -> Option<&str> {
        let writes = self.repartition == Some(Repartition::Writer)
            || self.piece.as_ref().is_some_and(|piece| !piece.is_last());
        self.to.first().filter(|_| writes).map(|(topic, _)| topic.as_str())
    }

    /// True for a repartition topic that it reads or writes.
    pub fn is_shuffle(&self, topic: &str) -> bool {
        [self.shuffle_input(), self.shuffle_output()].contains(&Some(topic))
    }

    /// True if `reader` reads the repartition topic that this stage writes.
    pub fn shuffles_for(&self, reader: &Self) -> bool {
        self.shuffle_output().is_some() && self.shuffle_output() == reader.shuffle_input()
    }
}

impl PipelineSpec {
    /// Returns the pieces of a stage of the file, each before its reader.
    pub fn pieces_of(&self, name: &str) -> impl Iterator<Item = &StageDefinition> {
        self.stages.iter().filter(move |stage| stage.piece.is_some() && stage.name_in_file() == name)
    }

    /// Returns a pipeline without a file for a query without functions. It declares all of its topics, and decodes the
    /// `encoded` inputs.
    pub fn of_query(query: Query, encoded: &BTreeSet<String>, to: &str) -> Self {
        const PIPELINE: &str = "sql";
        const STAGE: &str = "query";
        let place = Place::default();
        let problems = &mut Problems::new("");
        let whole = StageDefinition {
            name: STAGE.to_owned(),
            sql: Some(Arc::new(SqlStage::new(STAGE, Node::default()))),
            to: vec![(to.to_owned(), place)],
            group: format!("{PIPELINE}.{STAGE}"),
            parallelism: 1,
            ..StageDefinition::default()
        };
        let planned = PlannedQuery {
            query,
            tables: BTreeSet::new(),
            encoded: encoded.clone(),
            originals: BTreeMap::new(),
        };
        let mut spec = Self {
            plan: Some(Arc::new(Plan::default())),
            stages: expand(PIPELINE, &whole, &planned, &[], problems),
            ..Self::empty(STAGE, PIPELINE, Optimize::read(None, problems))
        };
        builtin::declare(&mut spec.plugins, &mut spec.stages, problems);
        let config = BTreeMap::from([
            ("message.timestamp.after.max.ms".to_owned(), i64::MAX.to_string()),
            ("max.message.bytes".to_owned(), SHUFFLE_BYTES_MAX.to_string()),
        ]);
        let declare = |name: &str| TopicSpec {
            name: name.to_owned(),
            place,
            partitions: Some(1),
            config: config.clone(),
        };
        spec.topics = spec.sql_inputs().into_iter().chain([to]).map(declare).collect();
        spec
    }
}

/// Returns the stages that run the query of `whole`.
pub(super) fn expand(
    pipeline: &str,
    whole: &StageDefinition,
    planned: &PlannedQuery,
    functions: &[FunctionSpec],
    problems: &mut Problems,
) -> Vec<StageDefinition> {
    let query = Arc::new(planned.query.clone());
    let what = format!("stage {:?}", whole.name);
    let place = whole.place;
    if query.pieces.len() > 1 && whole.delivery != Delivery::ExactlyOnce {
        let message = format!("the query of {what} shuffles its rows, which needs exactly-once delivery");
        problems.error(place, message, Some("delete \"delivery\"".to_owned()));
    }
    let named = |name: &str, piece: &Piece| match piece.writes {
        Some(_) => format!("{name}.{}", piece.name),
        None => name.to_owned(),
    };
    let shuffle = |reader: &Piece| (repartition_topic(pipeline, &named(&whole.name, reader)), place);
    let mut stages = Vec::new();
    for (index, piece) in query.pieces.iter().enumerate() {
        let own = QueryPiece { query: Arc::clone(&query), index };
        let from = match &piece.reads {
            PieceInput::Topic { name, .. } => {
                let in_query = whole.from.iter().find(|(topic, _)| topic == name);
                (name.clone(), in_query.map_or(place, |(_, place)| *place))
            }
            PieceInput::Shuffle { .. } => shuffle(piece),
        };
        let decoder = planned
            .encoded
            .contains(&from.0)
            .then(|| decoder(own.reads_table(), planned.originals.get(&from.0), from.1));
        let links = piece.links.iter().map(|link| plugin_of(link, functions, place));
        let plugins: Vec<_> = decoder.into_iter().chain(links).collect();
        if plugins.len() > PLUGINS_MAX {
            let message = format!("the query of {what} calls too many functions for one row");
            problems.error(place, message, Some("divide it into two stages".to_owned()));
        }
        let reader = piece.writes.and_then(|reader| query.pieces.get(reader));
        let has_state = plugins.iter().any(|used| used.step.description.has_state);
        let stage = StageDefinition {
            name: named(&whole.name, piece),
            group: named(&whole.group, piece),
            from: vec![from],
            to: reader.map_or_else(|| whole.to.clone(), |reader| vec![shuffle(reader)]),
            time: time::of_piece(&plugins, whole.sql.as_ref().and_then(|sql| sql.idle)),
            plugins,
            standby: if has_state { whole.standby } else { 0 },
            parallelism: if own.is_single() { 1 } else { whole.parallelism },
            piece: Some(own),
            ..whole.clone()
        };
        check_name(&stage.name, "stage", place, problems);
        check_group(&stage.group, &what, place, problems);
        stages.push(stage);
    }
    stages
}

fn plugin_of(link: &Link, functions: &[FunctionSpec], place: Place) -> PluginUse {
    match link {
        Link::Program { config, description } => {
            let step = Step { description: Description::clone(description), ..Step::default() };
            PluginUse { name: SQL.to_owned(), place, config: Some(config.clone()), step }
        }
        Link::Function(name) => match functions.iter().find(|function| function.name == *name) {
            Some(function) => function.plugin.clone(),
            // No plugin can have this name, so the check reports it.
            None => PluginUse { name: format!("{name}()"), place, config: None, step: Step::default() },
        },
    }
}

/// A copy has no subject. Without that of its `original`, older records would lack the latest names and defaults.
fn decoder(reads_table: bool, original: Option<&String>, place: Place) -> PluginUse {
    let description = Description {
        keys: Keys::Converted,
        keeps_records: true,
        keeps_time: true,
        decodes: true,
        ..Description::default()
    };
    let deletes = if reads_table { Deletes::Converted } else { Deletes::Ignored };
    PluginUse {
        name: DECODE.to_owned(),
        place,
        config: Some(
            original.map_or_else(|| json!({}), |topic| json!({"subject": format!("{topic}-value")})),
        ),
        step: Step { description, deletes, ..Step::default() },
    }
}
