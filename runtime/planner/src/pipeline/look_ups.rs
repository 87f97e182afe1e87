//! Checks the table that a plugin looks up. The plugin can't: to it, a table that its stage lacks is an empty store.

use super::problem::{Problem, Problems, did_you_mean};
use super::spec::{PipelineSpec, PluginUse, StageDefinition};
use crate::stage::Position;

/// Returns an error for each table that a plugin looks up and its stage does not have. This is not part of
/// `validate`, because a pipeline that was applied with such a name must still start.
pub fn unknown_tables(spec: &PipelineSpec) -> Vec<Problem> {
    let mut problems = Problems::new(&spec.file);
    for stage in spec.stages.iter().filter(|stage| stage.position == Position::Stream) {
        for used in &stage.plugins {
            check_look_up(stage, used, used.step.description.looks_up.as_deref(), &mut problems);
        }
    }
    problems.into_sorted()
}

pub fn check_look_up(
    stage: &StageDefinition,
    used: &PluginUse,
    table: Option<&str>,
    problems: &mut Problems,
) {
    let names = || stage.tables.iter().map(|table| table.name.as_str());
    let Some(table) = table.filter(|table| names().all(|name| name != *table)) else { return };
    let of_topic = stage.tables.iter().find(|other| other.topic == table);
    let remedy = match (of_topic, did_you_mean(table, names())) {
        (Some(other), _) => format!("write the table's name, {:?}, not its topic", other.name),
        (None, Some(remedy)) => remedy,
        (None, None) if stage.tables.is_empty() => {
            format!("add \"tables: {{{table}: TOPIC}}\" to the stage")
        }
        (None, None) => format!("its tables: {}", names().collect::<Vec<_>>().join(", ")),
    };
    let message = format!(
        "plugin {:?} reads table {table:?}, which is not in \"tables\" of stage {:?}",
        used.name,
        stage.name_in_file()
    );
    problems.error(used.place, message, Some(remedy));
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn remedies(tables: &str, table: &str) -> Vec<String> {
        let text = format!(
            "pipeline: p\nstages: {{s: {{from: a, to: b, tables: {{{tables}}}, plugin: builtin:enrich, config: {{table: {table}}}}}}}"
        );
        let problems = unknown_tables(&parse("p.yaml", &text).unwrap());
        problems.into_iter().filter_map(|problem| problem.remedy).collect()
    }

    #[test]
    fn a_table_that_the_stage_lacks_is_an_error() {
        assert_eq!(remedies("shop: rows", "shop"), [""; 0]);
        assert_eq!(remedies("shop: rows", "shops"), ["did you mean \"shop\"?"]);
        assert_eq!(remedies("shop: rows", "rows"), ["write the table's name, \"shop\", not its topic"]);
        assert_eq!(remedies("shop: rows, user: users", "country"), ["its tables: shop, user"]);
        assert_eq!(remedies("", "shop"), ["add \"tables: {shop: TOPIC}\" to the stage"]);
    }
}
