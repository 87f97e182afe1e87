//! Concurrent calls of sources and sinks. They work for a short time after a stop, so that a sink can finish its records.

use wasmtime::Result;

use super::RunnerState;
use crate::plugin::bindings::calls;

impl calls::Host for RunnerState {
    async fn start(&mut self, request: calls::Request) -> Result<u32> {
        self.begin_short_call().await;
        self.host.start_call(request, self.session.shutdown.cut_off.clone().cancelled_owned())
    }

    async fn next(&mut self) -> Result<Option<calls::Answer>> {
        self.host.begin_time();
        self.end_turn(false);
        self.pay_cpu_debt().await;
        self.session.rounds.note_concurrency(self.host.calls.concurrency());
        let answer = self.host.calls.next().await;
        if let Ok(Some(calls::Answer { outcome: Ok(response), .. })) = &answer {
            self.session.rounds.answered(response.status);
        }
        self.turn.begin(0);
        answer
    }
}
