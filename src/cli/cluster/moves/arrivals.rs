//! Waits until all moving partitions have arrived, including those that other commands have started.

use std::io::IsTerminal as _;
use std::time::Duration;

use millstream_api::cluster::{ClusterHealth, ElectRequest};
use millstream_api::route;
use serde_json::json;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::cli::cluster::problem_text;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, human_bytes, remark};
use crate::terminal::progress;

const POLL: Duration = Duration::from_millis(300);
/// How long a broker may take to answer. After that, the query is repeated.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// Time between two lines about the progress, if there is no terminal for a bar.
const LINE_SECONDS: f64 = 10.0;
/// The command fails if the broker does not answer for this long. A broker that restarts is back earlier.
const UNANSWERED_SECONDS_MAX: f64 = 60.0;
/// If no partition arrives for this long, the problems of the cluster are printed.
const STALLED_SECONDS: f64 = 30.0;

/// Waits until no partition moves any more. Then it removes the throttle and elects the preferred leaders.
pub(super) fn watch(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::with_timeout(connection, ANSWER_TIME_MAX);
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let mut health = client.call(&route::GetCluster::request())?;
    let watched = match wait_for_moves(&client, &mut health, &interrupt) {
        Ok(Some(total)) => finish(&AdminClient::new(connection)).map(|()| total),
        Ok(None) => {
            remark(
                "the moves go on without this command: `millstream cluster move` shows them again; `millstream cluster move \
                 --cancel` cancels them",
            );
            report_throttle(&health);
            return Ok(());
        }
        Err(error) => Err(error),
    };
    let total = watched.inspect_err(|_| report_throttle(&health))?;
    let line = if total == 0 { "no partition is being moved" } else { "all partitions have been moved" };
    output.result(&json!({ "moved": total }), line)
}

/// Waits until no partition moves. Returns the number of partitions that moved; none if the user interrupts.
fn wait_for_moves(
    client: &AdminClient,
    health: &mut ClusterHealth,
    interrupt: &Interrupt,
) -> Result<Option<u64>, Failure> {
    let is_terminal = std::io::stderr().is_terminal();
    let mut total = health.moving.count as u64;
    let bar = progress::bar("moving partitions", total);
    let (clock, mut reported_at) = (Stopwatch::start(), 0.0);
    let mut patience = Patience { left: total, arrived_at: 0.0, answered_at: 0.0 };
    while patience.left > 0 {
        let left = patience.left;
        // Another command may start more moves.
        total = total.max(left);
        bar.set_length(total);
        bar.set_position(total - left);
        if !is_terminal && clock.seconds() - reported_at > LINE_SECONDS {
            remark(format_args!("{} of {total} partitions have been moved", total - left));
            reported_at = clock.seconds();
        }
        if interrupt.requested() {
            bar.abandon();
            return Ok(None);
        }
        std::thread::sleep(POLL);
        match client.call(&route::GetCluster::request()) {
            Ok(now) => {
                *health = now;
                patience.update(health.moving.count as u64, clock.seconds());
            }
            Err(error) if patience.is_over(clock.seconds()) => {
                bar.abandon();
                return Err(error);
            }
            Err(_) => {}
        }
        if patience.is_stalled(clock.seconds()) {
            bar.suspend(|| report_problems(health));
        }
    }
    bar.finish_and_clear();
    Ok(Some(total))
}

fn finish(client: &AdminClient) -> Result<(), Failure> {
    client.call(&route::LiftThrottle::request())?;
    let all = ElectRequest { partitions: None, unclean: false };
    // Some preferred leaders can't lead yet. The controller elects them later.
    client.send(&route::Elect::request(), &all).map(drop)
}

fn report_problems(health: &ClusterHealth) {
    remark(format_args!("no move has finished for {STALLED_SECONDS} s"));
    health.problems.iter().map(problem_text).for_each(remark);
}

/// Warns if a throttle stays. It would also slow down replicas that have nothing to do with the moves.
fn report_throttle(health: &ClusterHealth) {
    if let Some(rate) = health.throttle {
        remark(format_args!(
            "replication stays throttled to {}/s per broker: `millstream cluster move` without arguments \
             waits for the remaining moves, and removes the throttle",
            human_bytes(rate)
        ));
    }
}

/// The number of moving partitions, and the times of the last progress and of the last answer, in seconds since the
/// start of the command.
#[derive(Debug)]
struct Patience {
    /// Number of partitions that still move.
    left: u64,
    arrived_at: f64,
    answered_at: f64,
}

impl Patience {
    fn update(&mut self, left: u64, now: f64) {
        if left != self.left {
            (self.left, self.arrived_at) = (left, now);
        }
        self.answered_at = now;
    }

    /// Returns true if no broker has answered for too long.
    fn is_over(&self, now: f64) -> bool {
        now - self.answered_at >= UNANSWERED_SECONDS_MAX
    }

    /// Returns true if no partition has arrived for [`STALLED_SECONDS`]. Then the time counts from the beginning.
    fn is_stalled(&mut self, now: f64) -> bool {
        let is_still = self.left > 0 && now - self.arrived_at >= STALLED_SECONDS;
        if is_still {
            self.arrived_at = now;
        }
        is_still
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: one query without an answer ended the command and left the throttle in place. And if a broker had died,
    /// the command waited without saying so.
    #[test]
    fn a_restart_is_waited_for_and_stalled_moves_are_reported() {
        let mut patience = Patience { left: 3, arrived_at: 0.0, answered_at: 0.0 };
        assert!(!patience.is_over(UNANSWERED_SECONDS_MAX - 1.0));
        patience.update(3, 59.0);
        assert!(!patience.is_over(100.0) && patience.is_over(59.0 + UNANSWERED_SECONDS_MAX));
        assert!(patience.is_stalled(59.0) && !patience.is_stalled(60.0));
        patience.update(2, 80.0);
        assert!(!patience.is_stalled(100.0) && patience.is_stalled(110.0));
        patience.update(0, 111.0);
        assert!(!patience.is_stalled(200.0));
    }
}
