//! Describes the pieces and the result of a query, and says which states stay.

use millstream_runtime::pipeline::StageDefinition;

use super::comparison::Comparison;

impl Comparison<'_> {
    /// Returns the notes on a piece of a query, or on a stage that is rebuilt.
    pub(super) fn query_notes(&self, stage: &StageDefinition) -> Vec<String> {
        let mut notes = Vec::new();
        let is_rebuilt = self.document.rebuilds(stage.name_in_file());
        let has_state = |stage: &StageDefinition| {
            self.snapshot.topic(&stage.stored_name(&self.spec.name).changelog()).is_some()
        };
        if let Some(piece) = stage.piece.as_ref().filter(|piece| piece.is_last()) {
            let kind = if piece.query.is_table { "a table" } else { "events" };
            let key = piece.query.columns.key.join(", ");
            notes.push(match key.is_empty() {
                true => format!("its result is {kind}"),
                false => format!("its result is {kind} with the key {key}"),
            });
            let pieces = self.spec.pieces_of(&stage.name).filter(|of| of.state_grows_with().is_some());
            let states: Vec<&str> =
                pieces.filter(|of| is_rebuilt || has_state(of)).map(|of| of.name.as_str()).collect();
            if !states.is_empty() {
                let fate = if is_rebuilt { "are rebuilt" } else { "stay" };
                notes.push(format!("these states {fate}: {}", states.join(", ")));
            }
        }
        if self.document.built.contains(&stage.name) {
            notes
                .push("it is rebuilt from the beginning of its input, beside the running version".to_owned());
        }
        if let Some(rebuilding) = &self.document.rebuilding
            && let Some(reason) = rebuilding.stages.get(&stage.name)
        {
            notes.push(format!("it is rebuilt from the beginning of its input, because {reason}"));
            let cleared = stage.to.iter().filter(|(topic, _)| rebuilding.cleared.contains(topic));
            notes.extend(cleared.map(|(topic, _)| format!("the old rows in {topic} are deleted first")));
        }
        notes
    }
}
