//! Finds the new readers of rows whose versions an earlier stage may have swapped. That stage's input got more partitions while
//! no part needed the order of its records.

use millstream_runtime::growth::{CopiedRows, Cuts};
use millstream_runtime::pipeline::{
    PipelineSpec, Problem, Severity, StageDefinition, ordered_rows, unordered_inputs_before,
};

use crate::backend::Snapshot;
use crate::problems::warning_at;
use crate::stored::applied_specs;
use crate::stored::cuts::cuts_of;

/// Returns a problem for each. In the first edition, it is a warning: the rows are right if the stage had no lag then.
pub(super) fn check(snapshot: &Snapshot, spec: &PipelineSpec) -> Vec<Problem> {
    let applied = applied_specs(snapshot);
    let was_read = |reader: &StageDefinition, topic: &str| {
        let mut before = applied.iter().filter(|of| of.name == spec.name).flat_map(|of| &of.stages);
        before.any(|old| old.name == reader.name && old.from.iter().any(|(input, _)| input == topic))
    };
    let mut problems = Vec::new();
    let keeps_rows = |reader: &&StageDefinition| {
        (reader.reads_rows() || reader.runner.is_some())
            && ordered_rows(&[], spec, reader) == Some(CopiedRows::All)
    };
    for reader in spec.stages.iter().filter(keeps_rows) {
        for (topic, place) in reader.from.iter().filter(|(topic, _)| !was_read(reader, topic)) {
            let has_moved =
                |input: &&str| cuts_of(snapshot, input).as_ref().is_some_and(Cuts::may_split_keys);
            let Some(input) = unordered_inputs_before(&applied, &applied, topic).into_iter().find(has_moved)
            else {
                continue;
            };
            let message = format!(
                "{topic} can have an older version of a row behind a newer one: {input} has got more partitions, and the stage \
                 that reads it did not know it as a table"
            );
            let remedy =
                format!("let a new stage with \"read: table\" pass {input} on to a new topic, and read that");
            let severity = if spec.edition > 1 { Severity::Error } else { Severity::Warning };
            problems.push(Problem { severity, ..warning_at(&spec.file, *place, message, Some(remedy)) });
        }
    }
    problems
}
