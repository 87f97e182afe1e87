//! Finds the names under which the stages, sources and sinks of a file have their offsets, state and position. A part
//! keeps that name for good: also when it is renamed again, when `was` is deleted, and while its pipeline is deleted.

use std::collections::BTreeMap;

use millstream_runtime::pipeline::{PipelineSpec, Problem, parse};
use millstream_runtime::stage::StoredName;

use crate::backend::Snapshot;
use crate::problems::error_at;
use crate::stored::history::History;
use crate::stored::parts::Part;

/// Returns the stored names that differ from the names in a file that was just parsed.
pub(crate) fn stored_names(spec: &PipelineSpec, snapshot: &Snapshot) -> BTreeMap<String, StoredName> {
    let known = [Part::applied(snapshot), History::of_all(snapshot).parts].concat();
    resolve(&Part::all_of(spec), &known)
}

/// `known` are the applied parts, and then the former ones.
fn resolve(parts: &[Part], known: &[Part]) -> BTreeMap<String, StoredName> {
    let find = |pipeline: &str, name: &str| {
        known.iter().find(|part| part.has_progress() && part.pipeline == pipeline && part.name == name)
    };
    let mut names = BTreeMap::new();
    for part in parts.iter().filter(|part| part.has_progress()) {
        let own = find(&part.pipeline, &part.name);
        // A `was` that has taken effect is not followed again: its name may belong to another part now.
        let was = part.was.as_ref().filter(|was| own.is_none_or(|own| own.was.as_ref() != Some(was)));
        let before = was.and_then(|was| find(&was.pipeline, &was.stage)).or(own);
        let stored = before.map(|before| &before.stored_as).or(was);
        if let Some(stored) = stored.filter(|stored| **stored != part.stored_as) {
            names.insert(part.name.clone(), stored.clone());
        }
    }
    names
}

/// Returns an error if two parts would have the same stored name. `others` are the other applied pipelines.
pub(crate) fn check_stored_names(spec: &PipelineSpec, others: &[PipelineSpec]) -> Result<(), Problem> {
    let mut taken: Vec<Part> = others.iter().flat_map(Part::all_of).collect();
    for part in Part::all_of(spec).into_iter().filter(Part::has_progress) {
        let Some(other) =
            taken.iter().find(|other| other.has_progress() && other.stored_as == part.stored_as)
        else {
            taken.push(part);
            continue;
        };
        let (label, other_label) = (part.label_in(&spec.name), other.label_in(&spec.name));
        let message =
            format!("{label} and {other_label} would both use the offsets and state of {}", part.stored_as);
        let remedy = match other.pipeline != spec.name && part.was.is_some() {
            true => format!("first remove {other_label}, or run `millstream pipeline delete {}`", other.pipeline),
            false => "only one of them can continue that work: give the other a name that no stage has had, without \"was\""
                .to_owned(),
        };
        return Err(error_at(&spec.file, part.place, message, Some(remedy)));
    }
    Ok(())
}

/// Returns the pipeline that a file would become now; none if the file can't be parsed.
pub(crate) fn spec_of_file(snapshot: &Snapshot, file: &str, text: &str) -> Option<PipelineSpec> {
    let spec = parse(file, text).ok()?;
    let names = stored_names(&spec, snapshot);
    Some(spec.with_stored_names(&names))
}

/// Returns the name that a stage of `after` has in the applied pipeline `before`.
pub(crate) fn name_before<'a>(
    before: &'a PipelineSpec,
    after: &PipelineSpec,
    stage: &str,
) -> Option<&'a str> {
    let stored = after.stages.iter().find(|other| other.name == stage)?.stored_name(&after.name);
    before.stages.iter().find(|old| old.stored_name(&before.name) == stored).map(|old| old.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies files with these stages one after the other. Returns the groups of the last one, or its error.
    fn groups_after(files: &[&str]) -> String {
        let (mut known, mut groups) = (Vec::new(), Vec::new());
        for stages in files {
            let stages = stages.replace('{', "{from: in, to: out, ");
            let spec = parse("p.yaml", &format!("pipeline: p\nstages: {{{stages}}}")).unwrap();
            let names = resolve(&Part::all_of(&spec), &known);
            let spec = spec.with_stored_names(&names);
            if let Err(problem) = check_stored_names(&spec, &[]) {
                return problem.message;
            }
            groups = spec.stages.iter().map(|stage| stage.group.clone()).collect();
            known.splice(..0, Part::all_of(&spec));
        }
        groups.join(" ")
    }

    #[test]
    fn a_stage_keeps_its_first_name_through_renames() {
        assert_eq!(groups_after(&["a: {}", "b: {was: a}", "c: {was: b}", "c: {was: b}", "c: {}"]), "p.a");
        assert_eq!(groups_after(&["a: {}", "b: {was: a}", "c: {was: a}", "b: {}"]), "p.a");
        assert_eq!(groups_after(&["a: {}", "b: {was: a}", "b: {was: typo}"]), "p.a");
        assert_eq!(groups_after(&["a: {by: k}", "b: {by: k, was: a}"]), "p.a p.a.by");
        assert_eq!(groups_after(&["a: {group: g}", "b: {group: g, was: a}"]), "g");
        assert_eq!(groups_after(&["b: {was: old/a}"]), "old.a");
        let swapped = "a: {was: b}, b: {was: a}";
        assert_eq!(groups_after(&["a: {}, b: {}", swapped, swapped]), "p.b p.a");
        for last in ["b: {was: a}, c: {was: a}", "a: {}, b: {was: a}"] {
            assert!(groups_after(&["a: {}", last]).ends_with("would both use the offsets and state of p/a"));
        }
    }
}
