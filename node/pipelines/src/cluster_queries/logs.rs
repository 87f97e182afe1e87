//! The lines that plugins have logged on all brokers. Each broker reports its own lines, and the broker that a client
//! has queried puts them in order.

use futures_util::future::BoxFuture;
use millstream_api::logs::{LogLine, Logs, LogsPosition};
use millstream_base::ids::BrokerId;
use millstream_runtime::plugin::{ANSWER_LINES_MAX, LineFilter};
use serde::{Deserialize, Serialize};

use super::ClusterQueries;
use super::broker_query::{BrokerQuery, by_time};
use crate::to_api;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LogsQuery {
    pub pipeline: Option<String>,
    pub stage: Option<String>,
    pub plugin: Option<String>,
    /// The number of last lines to return, if no lines were read before.
    pub newest: usize,
    /// The position up to which each broker's lines were read. Only later lines are returned.
    pub after: Vec<LogsPosition>,
}

/// The lines of one broker.
#[derive(Serialize, Deserialize)]
pub(super) struct BrokerLogs {
    begun_ms: i64,
    lines: Vec<LogLine>,
    /// The number of the last line that was read.
    after: u64,
    lost: u64,
}

impl ClusterQueries {
    pub(super) fn own_logs(&self, query: &LogsQuery) -> BrokerLogs {
        let LogsQuery { pipeline, stage, plugin, newest, after } = query.clone();
        let (filter, logs) = (LineFilter { pipeline, stage, plugin }, self.node.runtime.logs());
        let (own, begun_ms) = (self.node.peers.own_id(), logs.begun_ms());
        let kept = match after.iter().find(|read| read.broker == own.0) {
            Some(read) if read.begun_ms == begun_ms => logs.after(read.seq, &filter),
            Some(_) => logs.after(0, &filter),
            None => logs.newest(newest, &filter),
        };
        let lines = kept.lines.into_iter().map(to_api::log_line).collect();
        BrokerLogs { begun_ms, lines, after: kept.after, lost: kept.lost }
    }

    pub fn logs_everywhere<'a>(&'a self, query: &'a LogsQuery) -> BoxFuture<'a, Logs> {
        Box::pin(async move {
            let (answers, unheard) = self.query_all(&BrokerQuery::Logs(query.clone())).await;
            merge(query, answers, unheard)
        })
    }
}

/// Puts the lines of several brokers in order.
fn merge(query: &LogsQuery, answers: Vec<(BrokerId, BrokerLogs)>, unheard: Vec<BrokerId>) -> Logs {
    let are_several = answers.len() + unheard.len() > 1;
    let unheard: Vec<i32> = unheard.into_iter().map(|broker| broker.0).collect();
    let is_unheard = |read: &&LogsPosition| unheard.contains(&read.broker);
    let mut after: Vec<LogsPosition> = query.after.iter().filter(is_unheard).copied().collect();
    let (mut parts, mut lost) = (Vec::new(), 0);
    for (BrokerId(broker), kept) in answers {
        after.push(LogsPosition { broker, begun_ms: kept.begun_ms, seq: kept.after });
        lost += kept.lost;
        parts.push(kept.lines.into_iter().map(|line| (broker, line)).collect());
    }
    let mut lines = by_time(parts, |(_, line)| line.time_ms);
    if query.after.is_empty() {
        lines.drain(..lines.len().saturating_sub(query.newest));
    } else {
        // Lines beyond the limit are left for the next query: the position of each broker goes back to before its
        // first such line.
        for (broker, line) in lines.split_off(lines.len().min(ANSWER_LINES_MAX)).iter().rev() {
            if let Some(read) = after.iter_mut().find(|read| read.broker == *broker) {
                read.seq = line.seq.saturating_sub(1);
            }
        }
    }
    let marked = |(broker, line)| LogLine { broker: are_several.then_some(broker), ..line };
    Logs { lines: lines.into_iter().map(marked).collect(), after, lost, unheard }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(broker: i32, lines: &[(u64, i64)], lost: u64) -> (BrokerId, BrokerLogs) {
        let after = lines.last().map_or(0, |(seq, _)| *seq);
        let lines = lines
            .iter()
            .map(|(seq, time_ms)| LogLine { seq: *seq, time_ms: *time_ms, ..LogLine::default() })
            .collect();
        (BrokerId(broker), BrokerLogs { begun_ms: 7, lines, after, lost })
    }

    fn query(newest: usize, after: &[LogsPosition]) -> LogsQuery {
        let after = after.to_vec();
        LogsQuery { pipeline: None, stage: None, plugin: None, newest, after }
    }

    fn read(broker: i32, seq: u64) -> LogsPosition {
        LogsPosition { broker, begun_ms: 7, seq }
    }

    /// Returns the broker and the number of each line.
    fn numbers(logs: &Logs) -> Vec<(i32, u64)> {
        let number = |line: &LogLine| (line.broker.unwrap_or(0), line.seq);
        logs.lines.iter().map(number).collect()
    }

    #[test]
    fn lines_of_several_brokers_are_one_log() {
        // The clock of broker 2 was set back between its two lines.
        let parts = || vec![answer(1, &[(4, 10), (5, 30)], 1), answer(2, &[(8, 20), (9, 5)], 2)];
        let logs = merge(&query(3, &[]), parts(), vec![BrokerId(3)]);
        assert_eq!(numbers(&logs), [(2, 8), (2, 9), (1, 5)]);
        assert_eq!((logs.lost, &logs.after[..]), (3, &[read(1, 5), read(2, 9)][..]));
        let alone = merge(&query(3, &[]), parts().drain(..1).collect(), Vec::new());
        assert_eq!(numbers(&alone), [(0, 4), (0, 5)], "a single broker is not named");
    }

    #[test]
    fn the_position_of_a_broker_that_does_not_answer_is_kept() {
        let before = [read(1, 4), read(2, 9), read(3, 1)];
        let logs = merge(&query(3, &before), vec![answer(1, &[(5, 1)], 0)], vec![BrokerId(2)]);
        // Broker 3 has left the cluster.
        assert_eq!(logs.after, [read(2, 9), read(1, 5)]);
    }

    #[test]
    fn lines_beyond_the_limit_come_with_the_next_answer() {
        let many: Vec<(u64, i64)> = (1..=ANSWER_LINES_MAX as u64).map(|seq| (seq, 2 * seq as i64)).collect();
        let parts = vec![answer(1, &many, 0), answer(2, &[(1, 1), (2, 1_000_000)], 0)];
        let logs = merge(&query(0, &[read(1, 0), read(2, 0)]), parts, Vec::new());
        assert_eq!(logs.lines.len(), ANSWER_LINES_MAX);
        assert_eq!(logs.after, [read(1, ANSWER_LINES_MAX as u64 - 1), read(2, 1)]);
    }
}
