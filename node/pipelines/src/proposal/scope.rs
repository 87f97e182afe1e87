//! Finds the parts that a build includes, and the shapes of pipelines that can't be built beside their running version.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};

use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, list};
use crate::stage_topics::key_moves::key_fields;
use crate::stored::document::PipelineDocument;
use crate::stored::history::History;
use crate::stored::parts::{Flow, Part};
use crate::stored::read_document;
use crate::stored::works::{follows_from_tables, has_state, reads_rows, stages_of, work_of, writes_rows};

/// The parts with which a build begins. Those that depend on them follow.
pub(crate) enum Seeds {
    All,
    Named(String),
    WithPlugin(String),
    These(BTreeSet<String>),
}

/// The running version of a pipeline, and the one that a build would bring.
pub(crate) struct Change {
    pub(crate) snapshot: Snapshot,
    pub(crate) all: Arc<[PipelineSpec]>,
    pub(crate) history: History,
    pub(crate) old: Version,
    pub(crate) new: Version,
}

pub(crate) struct Version {
    pub(crate) document: PipelineDocument,
    pub(crate) spec: PipelineSpec,
    pub(crate) parts: Vec<Part>,
}

impl Version {
    fn new(document: PipelineDocument) -> Result<Self, PipelineError> {
        let spec = document.spec().map_err(PipelineError::Problems)?;
        Ok(Self { parts: Part::all_of(&spec), spec, document })
    }
}

impl Change {
    pub(crate) fn new(node: &Dependencies, document: &PipelineDocument) -> Result<Self, PipelineError> {
        let (snapshot, new) = (node.snapshot(), Version::new(document.clone())?);
        let old = Version::new(read_document(&snapshot, &new.spec.name)?.0)?;
        Ok(Self {
            all: node.flows.pipelines(&snapshot),
            history: History::of_all(&snapshot),
            snapshot,
            old,
            new,
        })
    }

    pub(crate) fn pipeline(&self) -> &str {
        &self.new.spec.name
    }

    /// True if both versions are the same.
    pub(crate) fn is_none(&self) -> bool {
        self.old.document.to_bytes() == self.new.document.to_bytes()
    }

    pub(crate) fn old_part(&self, new: &Part) -> Option<&Part> {
        self.old.parts.iter().find(|old| old.stored_as == new.stored_as && old.kind == new.kind)
    }

    fn is_changed(&self, new: &Part) -> bool {
        self.old_part(new).is_none_or(|old| {
            work_of(&self.old.document, &self.old.spec, old)
                != work_of(&self.new.document, &self.new.spec, new)
        })
    }

    /// Returns the stages of the new version that have a running version.
    fn continued(&self) -> impl Iterator<Item = &Part> {
        self.stages().filter(|part| self.old_part(part).is_some())
    }

    /// Check stages only watch their input, and are left alone.
    fn stages(&self) -> impl Iterator<Item = &Part> {
        let is_check = |part: &Part| stages_of(&self.new.spec, &part.name).any(StageDefinition::is_check);
        self.new.parts.iter().filter(move |part| part.kind == NodeKind::Stage && !is_check(part))
    }

    pub(crate) fn writes_rows(&self, part: &Part, topic: &str) -> bool {
        writes_rows(&self.all, &self.new.spec, part, topic)
    }

    pub(crate) fn reads_rows(&self, part: &Part) -> bool {
        reads_rows(&self.new.spec, part)
    }

    /// True if all stages compute the same in both versions.
    pub(crate) fn keeps_stages(&self) -> bool {
        let count = |of: &Version| of.parts.iter().filter(|part| part.kind == NodeKind::Stage).count();
        count(&self.old) == count(&self.new)
            && self.new.parts.iter().all(|part| part.kind != NodeKind::Stage || !self.is_changed(part))
    }

    /// Returns the parts with a state that are changed, or behind a changed one. A part that a build mends counts as unchanged.
    pub(crate) fn touched_states(&self) -> Vec<Part> {
        let is_swapped = |part: &Part| self.is_changed(part) && !self.new.document.built.contains(&part.name);
        let changed = self.new.parts.iter().filter(|part| is_swapped(part));
        let behind = Flow::of(&self.new.parts).downstream(changed.flat_map(|part| &part.to));
        let with_state = self.continued().filter(|part| {
            has_state(&self.new.spec, part)
                || self.old_part(part).is_some_and(|old| has_state(&self.old.spec, old))
        });
        let is_touched = |part: &&Part| is_swapped(part) || part.from.iter().any(|of| behind.contains(of));
        with_state.filter(is_touched).cloned().collect()
    }

    /// Returns the names of those that are no queries, and get no new state.
    pub(crate) fn continued_states(&self) -> Vec<String> {
        let is_continued = |part: &Part| part.query.is_none() && !self.new.document.rebuilds(&part.name);
        self.touched_states().into_iter().filter(is_continued).map(|part| part.name).collect()
    }

    /// True if a query writes other columns than its running version.
    pub(crate) fn has_other_columns(&self, part: &Part) -> bool {
        let columns =
            |of: &Version, part: &Part| Some(of.spec.plan.as_ref()?.query(&part.name)?.columns.clone());
        self.old_part(part).is_some_and(|old| columns(&self.old, old) != columns(&self.new, part))
    }

    /// Returns the parts whose state was made for other groups or in another edition, or of rows where they now read events, or the reverse.
    pub(crate) fn unfit_states(&self) -> BTreeSet<String> {
        let form = |of: &Version, part: &Part| {
            let stage = of.spec.stages.iter().find(|stage| stage.name == part.name)?;
            let by =
                key_fields(&of.spec, stage).filter(|_| part.query.is_none() && has_state(&of.spec, part))?;
            Some((by.clone(), stage.reading.is_regrouped, of.spec.edition))
        };
        let found = self.continued().filter(|part| {
            let old = self.old_part(part).and_then(|old| form(&self.old, old));
            old.zip(form(&self.new, part)).is_some_and(|(old, new)| old != new && self.is_changed(part))
        });
        found.map(|part| part.name.clone()).collect()
    }

    /// Returns the parts that compute something else in the new version.
    pub(crate) fn changed_parts(&self) -> BTreeSet<String> {
        self.continued().filter(|part| self.is_changed(part)).map(|part| part.name.clone()).collect()
    }

    /// True if a part leaves the legacy rules.
    pub(crate) fn is_moved(&self, part: &Part) -> bool {
        self.old_part(part).is_some_and(|old| old.rules != part.rules)
    }

    pub(crate) fn moved_parts(&self) -> BTreeSet<String> {
        self.continued().filter(|part| self.is_moved(part)).map(|part| part.name.clone()).collect()
    }

    /// Returns the changed parts that have a state.
    pub(crate) fn changed_states(&self) -> BTreeSet<String> {
        let found = self.continued().filter(|part| self.is_changed(part) && has_state(&self.new.spec, part));
        found.map(|part| part.name.clone()).collect()
    }

    /// Returns the changed parts whose tables would be wrong without a build.
    pub(crate) fn changed_tables(&self) -> BTreeSet<String> {
        let is_wrong =
            |part: &&Part| follows_from_tables(&self.all, &self.new.spec, part) || self.moves_totals(part);
        let found = self
            .continued()
            .filter(|part| self.is_changed(part) && !self.redirects_copy(part))
            .filter(is_wrong);
        found.map(|part| part.name.clone()).collect()
    }

    /// In the first edition, a copy that gets another input may be meant to keep the rows of the old one.
    fn redirects_copy(&self, part: &Part) -> bool {
        let is_copy =
            |of: &Version, part: &Part| stages_of(&of.spec, &part.name).all(|stage| stage.plugins.is_empty());
        self.new.spec.edition == 1
            && is_copy(&self.new, part)
            && self.old_part(part).is_some_and(|old| is_copy(&self.old, old))
    }

    /// True if a state gets a new table, which would lack each row until that changes.
    fn moves_totals(&self, part: &Part) -> bool {
        let is_new = |topic: &&String| self.old_part(part).is_some_and(|old| !old.to.contains(topic));
        self.new.spec.edition > 1
            && has_state(&self.new.spec, part)
            && part.to.iter().filter(is_new).any(|topic| self.writes_rows(part, topic))
    }

    /// Returns the parts of a build, which may `resend` their events. The error says why there can be none.
    pub(crate) fn scope<'a>(&'a self, seeds: &Seeds, resend: bool) -> Result<Vec<&'a Part>, String> {
        let mut parts: Vec<&Part> = match seeds {
            Seeds::All => self.continued().collect(),
            Seeds::Named(name) => self.continued().filter(|part| part.name == *name).collect(),
            Seeds::WithPlugin(plugin) => {
                let plugins =
                    |part: &'a Part| stages_of(&self.new.spec, &part.name).flat_map(|of| &of.plugins);
                self.continued().filter(|part| plugins(part).any(|used| used.name == *plugin)).collect()
            }
            Seeds::These(names) => self.continued().filter(|part| names.contains(&part.name)).collect(),
        };
        match seeds {
            Seeds::Named(name) if parts.is_empty() => {
                let known = list(&Vec::from_iter(self.continued().map(|part| part.name.clone())));
                return Err(format!("it has no stage {name:?}; it has {known}"));
            }
            Seeds::These(names) if parts.len() < names.len() => return Err("a stage is new".to_owned()),
            _ => {}
        }
        while let Some(needed) =
            self.stages().find(|part| !parts.contains(part) && self.is_needed(part, &parts))
        {
            parts.push(needed);
        }
        // A stage that only passes events on has nothing to mend.
        while let Some(at) = parts.iter().position(|part| !resend && !self.matters(part, &parts)) {
            parts.remove(at);
        }
        if !parts.is_empty() {
            self.check(&parts)?;
        }
        Ok(parts)
    }

    fn is_needed(&self, part: &Part, parts: &[&Part]) -> bool {
        // A reader of rows gets the difference, like any other change.
        let takes_difference = |writer, topic| {
            self.writes_rows(writer, topic) && (self.reads_rows(part) || !has_state(&self.new.spec, part))
        };
        let follows = parts.iter().any(|writer| {
            writer.to.iter().any(|topic| part.from.contains(topic) && !takes_difference(writer, topic))
        });
        let is_outdated = |topic: &String| {
            self.snapshot
                .topic(topic)
                .is_some_and(|topic| self.history.of_old_builds.contains(&topic.id.to_string()))
        };
        let is_read = |topic: &&String| parts.iter().any(|reader| reader.from.contains(topic));
        let feeds = part.to.iter().filter(is_read).any(|topic| self.is_changed(part) || is_outdated(topic));
        let flow = Flow::of(self.stages());
        let behind = flow.downstream(parts.iter().flat_map(|writer| &writer.to));
        let before = flow.upstream(parts.iter().flat_map(|reader| &reader.from));
        let is_between =
            part.from.iter().any(|of| behind.contains(of)) && part.to.iter().any(|of| before.contains(of));
        (follows && self.old_part(part).is_some()) || feeds || is_between
    }

    fn matters(&self, part: &Part, parts: &[&Part]) -> bool {
        has_state(&self.new.spec, part)
            || self.old_part(part).is_some_and(|old| has_state(&self.old.spec, old))
            || part.to.iter().any(|topic| self.writes_rows(part, topic) || is_read_by(parts, topic))
    }

    /// Returns the outputs whose records must all come from the build: its tables, and the topics between its stages.
    pub(crate) fn own_topics<'a>(&self, parts: &[&'a Part]) -> BTreeSet<&'a String> {
        let of_part = |part: &&'a Part| {
            let part = *part;
            Vec::from_iter(
                part.to.iter().filter(|topic| self.writes_rows(part, topic) || is_read_by(parts, topic)),
            )
        };
        parts.iter().flat_map(of_part).collect()
    }

    pub(crate) fn event_topics<'a>(&self, parts: &[&'a Part]) -> BTreeSet<&'a String> {
        let outputs = parts.iter().flat_map(|part| part.to.iter().map(move |topic| (*part, topic)));
        outputs.filter(|(part, topic)| !self.writes_rows(part, topic)).map(|(_, topic)| topic).collect()
    }

    fn check(&self, parts: &[&Part]) -> Result<(), String> {
        if self.old.spec.plan.is_none() {
            return Err("an older release has applied it: apply its file again first".to_owned());
        }
        if self.old.document.rebuilding.is_some() {
            return Err("a rebuild in place is not finished".to_owned());
        }
        let own = self.own_topics(parts);
        let applied: Vec<Part> = self.all.iter().flat_map(Part::all_of).collect();
        let known = self.new.parts.iter().chain(&applied).chain(&self.history.parts);
        for other in known.filter(|other| parts.iter().all(|part| part.stored_as != other.stored_as)) {
            if let Some(topic) =
                other.outputs().find(|topic| other.kind != NodeKind::View && own.contains(topic))
            {
                return Err(format!(
                    "topic {topic} may have records of others: another part writes it, or has written it"
                ));
            }
        }
        let events = self.event_topics(parts);
        parts.iter().try_for_each(|part| self.check_part(part, parts, &own, events.first().copied()))
    }

    fn check_part(
        &self,
        part: &Part,
        parts: &[&Part],
        own: &BTreeSet<&String>,
        events: Option<&String>,
    ) -> Result<(), String> {
        let name = &part.name;
        if let Some(topic) = events
            && self.old_part(part).is_none_or(|old| (&old.from, &old.to) != (&part.from, &part.to))
        {
            return Err(format!(
                "stage {name:?} has other topics now, so the events in {topic} have no common past"
            ));
        }
        let was_events = |topic: &&String| {
            // The legacy rules have taken some tables for events.
            let old = self.old_part(part).filter(|old| old.to.contains(topic) && !self.is_moved(part));
            self.writes_rows(part, topic)
                && old.is_some_and(|old| !writes_rows(&self.all, &self.old.spec, old, topic))
        };
        if let Some(topic) = part.to.iter().find(was_events) {
            return Err(format!("topic {topic} has events, and would get rows"));
        }
        if let Some(topic) = part
            .dead_letter
            .iter()
            .find(|of| is_read_by(parts, of) || own.contains(of) || part.to.contains(of))
        {
            return Err(format!("its stages also use the dead letter topic {topic} for other records"));
        }
        for view in
            self.new.parts.iter().filter(|of| of.kind == NodeKind::View && part.from.contains(&of.name))
        {
            if self.is_changed(view)
                || parts.iter().any(|writer| writer.to.iter().any(|to| view.from.contains(to)))
            {
                return Err(format!(
                    "stage {name:?} reads view {}, which would show the old records",
                    view.name
                ));
            }
        }
        for stage in stages_of(&self.new.spec, name) {
            let has_hidden_offsets = own.iter().any(|topic| stage.takes_only_inserts(topic));
            if has_hidden_offsets || (stage.reading.checked_upstream != 0 && !self.is_none()) {
                return Err(format!("stage {name:?} relies on a check that no row before it changes"));
            }
        }
        Ok(())
    }
}

pub(crate) fn is_read_by(parts: &[&Part], topic: &String) -> bool {
    parts.iter().any(|reader| reader.from.contains(topic))
}
