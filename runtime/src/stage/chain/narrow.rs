//! The steps of a chain before and behind a narrow shuffle.

use millstream_description::PARTIAL_HEADER;
use millstream_port::TopicRules;

use super::{Chain, Link};
use crate::batch::InputBatch;
use crate::plugin::PluginError;
use crate::stage::narrowing::reader::{has_marks, unmarked};
use crate::stage::narrowing::writer::Marks;
use crate::stage::narrowing::{Forms, Narrowing};
use crate::stage::output::repartition::without_header;
use crate::stage::rejection::Rejection;
use crate::stage::spec::StageSpec;

/// A topic that takes less might refuse a partial, although it takes its records.
const BATCH_BYTES_MIN: usize = 128 * 1024;

/// The settings of a chain, and the facts about its last batch.
#[derive(Default)]
pub(in crate::stage) struct Narrow {
    narrowing: Option<Narrowing>,
    /// The forms that the first plugin may get.
    forms: Forms,
    /// False in a trial or a shadow, which has only whole records.
    is_live: bool,
    output: Option<TopicRules>,
    written: Option<Marks>,
    has_read_marks: bool,
    writes_letters: bool,
    /// The index of each partial in the input, and the number of its further records.
    read: Vec<(u32, usize)>,
    /// True if the batch must be mapped again, with whole records.
    pub(in crate::stage) needs_originals: bool,
}

impl Narrow {
    pub(super) fn new(spec: &StageSpec, first: Option<&Link>) -> Self {
        let forms = first.map(|link| Forms::of(&link.description)).unwrap_or_default();
        let writes_letters = spec.on_error.dead_letter().is_some();
        Self { narrowing: spec.shuffle.narrowing.clone(), forms, writes_letters, ..Self::default() }
    }

    /// Prepares for a batch of a running stage. Without the rules of its output, a writer leaves all records whole.
    pub(in crate::stage) fn prepare(&mut self, output: Option<TopicRules>) {
        self.is_live = true;
        self.output = output;
        self.needs_originals = false;
    }

    /// True if the last batch has records that are not whole, and a rejected one gets a dead letter.
    pub(in crate::stage) fn letters_need_originals(&self) -> bool {
        self.has_read_marks && self.writes_letters
    }

    /// Returns the number of input records that the partials with certain indexes stand for, beyond one each.
    pub(in crate::stage) fn further_inputs(&self, is_counted: impl Fn(u32) -> bool) -> usize {
        self.read.iter().filter(|(index, _)| is_counted(*index)).map(|(_, further)| *further).sum()
    }

    /// Returns the same for the outputs with certain origins.
    pub(in crate::stage) fn further_outputs(&self, is_counted: impl Fn(u32) -> bool) -> usize {
        let partials = self.written.iter().flat_map(|marks| &marks.partials);
        partials.filter(|(origin, _)| is_counted(*origin)).map(|(_, records)| records.len() - 1).sum()
    }

    /// Replaces a writer's rejection of a partial by one for each of its records.
    pub(in crate::stage) fn for_each_record(&self, rejections: Vec<Rejection>) -> Vec<Rejection> {
        let Some(Marks { partials, .. }) = &self.written else { return rejections };
        let mut all = Vec::new();
        for rejection in rejections {
            match partials.binary_search_by_key(&rejection.origin, |(origin, _)| *origin) {
                Ok(at) => {
                    all.extend(partials[at].1.iter().map(|&origin| Rejection { origin, ..rejection.clone() }))
                }
                Err(_) => all.push(rejection),
            }
        }
        all
    }
}

impl Chain {
    /// Narrows the input of a writer, or removes the marks from that of a reader.
    pub(super) fn begin_narrow(&mut self, input: &InputBatch) -> Result<(), (usize, PluginError)> {
        let current = self.derived.as_ref().unwrap_or(input);
        self.narrow.written = None;
        self.narrow.read.clear();
        self.narrow.has_read_marks = self.narrow.is_live && has_marks(current);
        if self.narrow.has_read_marks {
            let Some(opened) = unmarked(current, self.narrow.forms) else {
                return Err(self.ask_for_originals());
            };
            self.derived = Some(opened.batch);
            self.narrow.read = opened.partials;
        } else if let Some(narrowing) = &self.narrow.narrowing
            && let Some(rules) = &self.narrow.output
            && self.stamps.are_complete()
        {
            let now_ms = self.clock.wall_ms();
            let takes =
                |time: i64| rules.batch_bytes_max >= BATCH_BYTES_MIN && rules.takes_timestamp(time, now_ms);
            let Some((batch, marks)) = narrowing.apply(current, &takes) else { return Ok(()) };
            self.derived = Some(batch);
            self.narrow.written = Some(marks);
        }
        Ok(())
    }

    /// Marks the outputs of a writer, or checks those of a reader.
    pub(super) fn end_narrow(&mut self) -> Result<(), (usize, PluginError)> {
        if let (Some(marks), Some(narrow), Some(last)) = (&self.narrow.written, &self.derived, self.last) {
            marks.attach(narrow, &mut self.links[last].out);
        }
        let Some(first) = self.links.first().filter(|_| self.narrow.has_read_marks) else { return Ok(()) };
        if first.out.outputs.iter().any(|output| output.body.is_none()) {
            self.changes = None;
            let why = "its description has `fields`, but it has passed a record on as it is: correct its `describe`";
            return Err((0, PluginError::Stop(why.to_owned())));
        }
        let is_partial = |index: u32| self.narrow.read.binary_search_by_key(&index, |(at, _)| *at).is_ok();
        if self.rejected.iter().any(|rejection| is_partial(rejection.origin)) {
            return Err(self.ask_for_originals());
        }
        Ok(())
    }

    /// Removes the header with which a producer or an earlier plugin could pass one record off as many.
    pub(super) fn remove_false_partials(&mut self, input: &InputBatch, plugin: usize) {
        if self.links[plugin].description.combines.is_some()
            && (plugin > 0 || !self.narrow.has_read_marks)
            && let Some(plain) = without_header(self.derived.as_ref().unwrap_or(input), PARTIAL_HEADER)
        {
            self.derived = Some(plain);
        }
    }

    fn ask_for_originals(&mut self) -> (usize, PluginError) {
        self.narrow.needs_originals = true;
        self.changes = None;
        (0, PluginError::Stop("it needs whole records".to_owned()))
    }
}
