//! Checks that a node has the capacity for a pipeline's stages beside those that run. This happens before the pipeline
//! is applied: a stage that finds no capacity when it starts would fail although the pipeline was accepted.

use crate::limits::{INSTANCES_MAX, TASKS_MAX};
use crate::pipeline::{PipelineSpec, Problem, Severity};

/// Returns the instances of one task. With a canary it has two chains of plugins.
pub(super) fn instances_of(plugins: usize, has_canary: bool) -> usize {
    if has_canary { plugins * 2 } else { plugins }
}

/// Returns an error if the stages need more tasks or instances than a node runs. `others` are the stages of the other
/// pipelines: their parallelism, and the instances of each task. `has_canary` returns true for a plugin that has a
/// canary.
pub(super) fn check(
    spec: &PipelineSpec,
    others: impl Iterator<Item = (u32, usize)>,
    has_canary: impl Fn(&str) -> bool,
) -> Result<(), Problem> {
    let mut tasks = 0;
    let mut instances = 0;
    let mut add = |parallelism: u32, instances_of_task: usize| {
        tasks += u64::from(parallelism);
        instances += u64::from(parallelism) * instances_of_task as u64;
        (tasks, instances)
    };
    for (parallelism, instances) in others {
        add(parallelism, instances);
    }
    for stage in &spec.stages {
        let has_canary = stage.plugins.iter().any(|plugin| has_canary(&plugin.name));
        let (tasks, instances) = add(stage.parallelism, instances_of(stage.plugins.len(), has_canary));
        let (what, wanted, max) = if tasks > TASKS_MAX.into() {
            ("tasks", tasks, TASKS_MAX)
        } else if instances > INSTANCES_MAX.into() {
            ("instances of plugins", instances, INSTANCES_MAX)
        } else {
            continue;
        };
        return Err(Problem {
            severity: Severity::Error,
            file: spec.file.clone(),
            place: stage.place,
            message: format!(
                "with stage {:?} the node's stages have {wanted} {what}, and the limit is {max}",
                stage.name
            ),
            remedy: Some(
                "lower its \"parallelism\", or that of others: `millstream status` shows them".to_owned(),
            ),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::parse;

    fn check_stages(stages: usize, parallelism: u32, plugins: &str) -> Result<(), String> {
        check_canary(stages, parallelism, plugins, "")
    }

    fn check_canary(stages: usize, parallelism: u32, plugins: &str, canary: &str) -> Result<(), String> {
        let mut text = "pipeline: p\nplugins: {a: a.wasm}\nstages:\n".to_owned();
        for stage in 0..stages {
            text += &format!("  s{stage}: {{from: in, to: out, parallelism: {parallelism}{plugins}}}\n");
        }
        let spec = parse("p.yaml", &text).unwrap();
        check(&spec, std::iter::empty(), |name| name == canary).map_err(|problem| problem.to_string())
    }

    /// Symptom: a pipeline was applied, and some of its stages failed permanently, because the pool of instances was
    /// exhausted; a file with thousands of stages had no errors. Cause: only each single stage was limited. Fix: all
    /// stages of a node are counted.
    #[test]
    fn the_stages_of_a_node_are_counted_together() {
        assert_eq!(check_stages(16, 64, ", plugins: [a, a]"), Ok(()));
        assert_eq!(check_stages(32, 32, ""), Ok(()));
        let error = check_stages(17, 64, "").unwrap_err();
        assert!(
            error.starts_with("p.yaml:20:3: error: with stage \"s16\" the node's stages have 1088 tasks"),
            "{error}"
        );
        let error = check_stages(11, 64, ", plugins: [a, a, a]").unwrap_err();
        assert!(
            error.contains("with stage \"s10\" the node's stages have 2112 instances of plugins"),
            "{error}"
        );
    }
    /// Symptom: a pipeline was applied whose stages did not fit the node. Cause: a canary has a chain of its own in
    /// each task, which was not counted.
    #[test]
    fn instances_of_canaries_are_counted() {
        assert_eq!(check_canary(8, 64, ", plugins: [a, a]", "a"), Ok(()));
        let error = check_canary(9, 64, ", plugins: [a, a]", "a").unwrap_err();
        assert!(error.contains("with stage \"s8\" the node's stages have 2304 instances"), "{error}");
        assert_eq!(check_canary(9, 64, ", plugins: [a, a]", "c"), Ok(()));
        // A canary of one plugin doubles the whole chain.
        let error = check_canary(9, 64, ", plugins: [a, b]", "b").unwrap_err();
        assert!(error.contains("with stage \"s8\" the node's stages have 2304 instances"), "{error}");
        let spec = parse("p.yaml", "pipeline: p\nstages:\n  s: {from: in, to: out}\n").unwrap();
        assert!(check(&spec, [(32, instances_of(64, true))].into_iter(), |_| false).is_err());
        assert!(check(&spec, [(32, instances_of(64, false))].into_iter(), |_| false).is_ok());
    }
}
