//! The topics from which the state and the messages of a stage were made. These can be topics that it no longer reads:
//! state and log lines outlast a change of the pipeline's file.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::StoredName;

use crate::backend::Snapshot;
use crate::stored::history::History;
use crate::stored::parts::{Ending, Part, stores};

/// How long a part may still run on some broker after its pipeline has changed.
const STOP_TIME_MS: i64 = 60_000;

/// The applied parts of all pipelines, and the former ones.
pub struct Lineage {
    snapshot: Snapshot,
    specs: Arc<[PipelineSpec]>,
    applied: Vec<Part>,
    former: Vec<Part>,
}

/// The work of earlier parts that a pipeline file would continue.
#[derive(Debug, Default)]
pub struct Inheritance {
    /// The pipelines whose offsets, state or positions it would take over.
    pub pipelines: BTreeSet<String>,
    /// The topics from which that state was made, except for `former_inputs`.
    pub topics: BTreeSet<String>,
    /// The topics from which an applied stage of this pipeline has state, and which it no longer reads.
    pub former_inputs: BTreeSet<String>,
    /// Changelogs and repartition topics whose origin is not known.
    pub orphans: BTreeSet<String>,
}

/// The topics whose records the messages of a part may quote.
#[derive(Debug, Default)]
pub struct Quoted {
    pub inputs: BTreeSet<String>,
    /// The outputs of a source, which has no inputs.
    pub outputs: BTreeSet<String>,
}

/// The names that belong to a part.
pub struct PartNames<'a> {
    pub pipeline: &'a str,
    pub part: &'a str,
    /// Its topics and its group.
    pub resources: Vec<String>,
}

impl Lineage {
    /// `specs` are the applied pipelines of the snapshot.
    pub(crate) fn new(specs: Arc<[PipelineSpec]>, snapshot: Snapshot) -> Self {
        let applied = specs.iter().flat_map(Part::all_of).collect();
        Self { former: History::of_all(&snapshot).parts, applied, specs, snapshot }
    }

    /// Returns the definition of an applied pipeline.
    pub fn spec(&self, pipeline: &str) -> Option<&PipelineSpec> {
        self.specs.iter().find(|spec| spec.name == pipeline)
    }

    /// Returns what the pipeline of a file would inherit if the file was applied.
    pub fn inheritance(&self, spec: &PipelineSpec) -> Inheritance {
        let mut found = Inheritance::default();
        for part in Part::all_of(spec).into_iter().filter(Part::has_progress) {
            let stored = &part.stored_as;
            for piece in part.stored_names().iter().filter(|piece| *piece != stored) {
                // A rebuild deletes the topics of a piece, so they must not be those of another team's stage.
                if self.users_of(piece).next().is_none_or(|user| user.stored_as != *stored) {
                    self.add_earlier_users(piece, &mut found);
                }
            }
            let origins = self.state_origins(stored);
            if let Some(own) =
                self.applied.iter().find(|own| own.pipeline == spec.name && own.stored_as == *stored)
            {
                let (read, former): (Vec<_>, Vec<_>) =
                    origins.into_iter().partition(|topic| inputs(own).any(|input| input == topic));
                found.topics.extend(read);
                found.former_inputs.extend(former);
                continue;
            }
            self.add_earlier_users(stored, &mut found);
            found.pipelines.insert(stored.pipeline.clone());
            found.pipelines.extend(part.was.iter().map(|was| was.pipeline.clone()));
        }
        found
    }

    fn add_earlier_users(&self, stored: &StoredName, found: &mut Inheritance) {
        found.topics.extend(self.state_origins(stored));
        found.pipelines.extend(self.users_of(stored).map(|user| user.pipeline.clone()));
        if self.users_of(stored).next().is_none() {
            found
                .orphans
                .extend(stores(stored).into_iter().filter(|name| self.snapshot.topic(name).is_some()));
        }
    }

    /// Returns the topics whose records a part may quote in its state, and in its messages from `time_ms` on. None if
    /// there is no such part.
    pub fn quoted(&self, pipeline: &str, stage: &str, time_ms: i64) -> Option<Quoted> {
        let applied = self.spec(pipeline).and_then(|spec| spec.stages.iter().find(|of| of.name == stage));
        let name = applied.map_or(stage, |of| of.name_in_file());
        let has_run = |part: &&Part| {
            part.ending.as_ref().is_some_and(|ending| ending.time_ms.saturating_add(STOP_TIME_MS) >= time_ms)
        };
        let parts = self.applied.iter().chain(self.former.iter().filter(has_run));
        let mut found: Option<Quoted> = None;
        for part in parts.filter(|part| part.pipeline == pipeline && part.name == name) {
            let quoted = found.get_or_insert_default();
            quoted.inputs.extend(inputs(part).cloned());
            quoted.inputs.extend(self.state_origins(&part.stored_as));
            if part.kind == NodeKind::Source {
                quoted.outputs.extend(part.to.iter().cloned());
            }
        }
        found
    }

    /// Returns the names of all applied and former parts.
    pub fn names(&self) -> impl Iterator<Item = PartNames<'_>> {
        self.applied.iter().chain(&self.former).map(|part| {
            let named = part.from.iter().chain(part.outputs()).chain(&part.tables);
            let resources = named.cloned().chain(part.groups()).chain(part.stores()).collect();
            PartNames { pipeline: &part.pipeline, part: &part.name, resources }
        })
    }

    /// Returns the topics from which the records in a changelog and a repartition topic were made.
    fn state_origins(&self, stored: &StoredName) -> Vec<String> {
        let ids = store_ids(&self.snapshot, stored);
        if ids.is_empty() {
            return Vec::new();
        }
        let has_written = |part: &&Part| {
            part.ending.as_ref().is_none_or(|ending| ending.stores.iter().any(|id| ids.contains(id)))
        };
        self.users_of(stored).filter(has_written).flat_map(inputs).cloned().collect()
    }

    /// Returns the parts that store something under this name. Stage `c` of `a.b` and stage `b.c` of `a` have the same
    /// changelog.
    fn users_of(&self, stored: &StoredName) -> impl Iterator<Item = &Part> + use<'_> {
        let changelog = stored.changelog();
        let parts = self.applied.iter().chain(&self.former);
        parts.filter(move |part| {
            part.has_progress() && part.stored_names().iter().any(|name| name.changelog() == changelog)
        })
    }
}

impl Ending {
    /// Describes the end of a part that is removed or changed now.
    pub(crate) fn of(part: &Part, snapshot: &Snapshot, time_ms: i64) -> Self {
        Self {
            time_ms,
            outputs: part.to.iter().filter_map(|to| Some(snapshot.topic(to)?.id.to_string())).collect(),
            work: None,
            planned_work: None,
            stores: part.stored_names().iter().flat_map(|name| store_ids(snapshot, name)).collect(),
        }
    }
}

/// Returns the topics that a part reads, with its tables.
fn inputs(part: &Part) -> impl Iterator<Item = &String> {
    let topics = if part.kind == NodeKind::Source { &[][..] } else { &part.from[..] };
    topics.iter().chain(&part.tables)
}

fn store_ids(snapshot: &Snapshot, stored: &StoredName) -> Vec<String> {
    stores(stored).iter().filter_map(|name| Some(snapshot.topic(name)?.id.to_string())).collect()
}
