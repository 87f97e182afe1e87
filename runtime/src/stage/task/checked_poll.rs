//! The checks of a stage with state between a fetch and the mapping of its records. The checks come after the fetch, so they
//! see each change that was made before one of the records was written.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millstream_port::{AnyPort, Polled, PortError};

use super::grown_input::GrownInput;
use crate::stage::has_bit;
use crate::stage::spec::StageSpec;
use crate::stage::status::{StageShared, StageState};
use crate::state::StageStates;

/// The interval at which a stage that waits for its tables updates its status.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the port. Returns records only if the state has the partitions of the input, and when the tables and the check
/// stages have everything that was committed before them.
pub(super) async fn checked_poll(
    shared: &StageShared,
    port: &AnyPort,
    max_wait: Duration,
) -> Result<Polled, PortError> {
    let polled = port.poll(max_wait).await?;
    if let Some(time) =
        shared.event_time.as_ref().filter(|_| shared.states.is_some() || !polled.fetched.is_empty())
        && let Some(reason) = time.flows.reason_to_stop(&shared.spec.pipeline, &shared.spec.name)
    {
        return Err(PortError::Fatal(reason));
    }
    if !polled.fetched.is_empty() && shared.spec.keys.checked_upstream != 0 {
        until_checked(shared).await;
    }
    let Some(states) = &shared.states else { return Ok(polled) };
    check_input(&shared.spec, states)?;
    if !polled.fetched.is_empty() && !shared.spec.tables.is_empty() {
        // A source may have been changed or reset.
        if shared.until_loaded().await {
            shared.set_state(StageState::Running);
        }
        let partitions = polled.fetched.iter().map(|fetched| fetched.partition).collect();
        with_table_waits(shared, states, states.update_tables(&partitions)).await?;
    }
    Ok(polled)
}

/// Waits until the check stages have passed the rows that the fetched records were made of.
async fn until_checked(shared: &StageShared) {
    let Some(time) = &shared.event_time else { return };
    let is_waiting = AtomicBool::new(false);
    let report = |reason| {
        is_waiting.store(true, Ordering::Relaxed);
        shared.set_state(StageState::Waiting { reason });
    };
    time.flows.until_checked(&shared.spec.pipeline, &shared.spec.name, &shared.spec.from, &report).await;
    if is_waiting.load(Ordering::Relaxed) {
        shared.set_state(StageState::Running);
    }
}

/// Returns an error if an input has more partitions than the state.
pub(crate) fn check_input(spec: &StageSpec, states: &StageStates) -> Result<(), PortError> {
    for (at, topic) in spec.from.iter().enumerate() {
        if let Some((partitions, state_partitions)) = states.outgrown_by(topic) {
            let (pipeline, stage) = (spec.pipeline.clone(), spec.name.clone());
            let grown = GrownInput {
                pipeline,
                stage,
                topic: topic.to_string(),
                partitions,
                state_partitions,
                is_sink: spec.runner.is_some(),
                is_piece: spec.keys.piece.is_some(),
                checks_inserts: has_bit(spec.keys.only_inserts, at),
            };
            return Err(PortError::Fatal(format!("{grown}; {}", grown.remedy())));
        }
    }
    Ok(())
}

/// Runs `work`. While a table holds it up, the status of the stage shows why.
pub(super) async fn with_table_waits<T>(
    shared: &StageShared,
    states: &StageStates,
    work: impl Future<Output = T>,
) -> T {
    let is_waiting = AtomicBool::new(false);
    let report = async {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let Some(reason) = states.table_wait() else { continue };
            if !is_waiting.swap(true, Ordering::Relaxed) {
                tracing::info!(
                    pipeline = shared.spec.pipeline,
                    stage = shared.spec.name,
                    "stage waits: {reason}"
                );
            }
            shared.set_state(StageState::Waiting { reason });
        }
    };
    let done = tokio::select! {
        biased;
        done = work => done,
        never = report => never,
    };
    if is_waiting.load(Ordering::Relaxed) {
        shared.set_state(StageState::Running);
    }
    done
}
