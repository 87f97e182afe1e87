//! Warns of readers of a view that drops bad records without saying so.

use millstream_runtime::pipeline::{PipelineSpec, Problem, Severity, StageDefinition};

use crate::backend::Snapshot;
use crate::stored::applied_specs;

pub(super) fn check_skipping_views(snapshot: &Snapshot, spec: &PipelineSpec) -> Vec<Problem> {
    let mut others = applied_specs(snapshot);
    others.retain(|other| other.name != spec.name);
    let warning = |view: &StageDefinition| {
        let reader = spec.stages.iter().find(|part| part.loses_records_of(view))?;
        Some(Problem {
            severity: Severity::Warning,
            file: spec.file.clone(),
            place: reader.place,
            message: format!(
                "{:?} would miss the records that view {:?} rejects",
                reader.name_in_file(),
                view.name
            ),
            remedy: Some(
                "give the view \"on_error: stop\", or \"on_error: skip\" if that is meant".to_owned(),
            ),
        })
    };
    others.iter().chain([spec]).flat_map(|other| &other.stages).filter_map(warning).collect()
}
