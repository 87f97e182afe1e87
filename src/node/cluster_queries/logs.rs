//! The lines that plugins have logged on all brokers. Each broker reports its own lines, and the broker that a client
//! has queried puts them in order.

use millstream_base::ids::BrokerId;
use millstream_runtime::plugin::{ANSWER_LINES_MAX, LineFilter, LogLines};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ClusterQueries;
use super::broker_query::{BrokerQuery, by_time};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogsQuery {
    pub(crate) pipeline: Option<String>,
    pub(crate) stage: Option<String>,
    pub(crate) plugin: Option<String>,
    /// The number of last lines to return, if no lines were read before.
    pub(crate) newest: usize,
    /// The position up to which each broker's lines were read. Only later lines are returned.
    pub(crate) after: Vec<LogsPosition>,
}

/// The position up to which a broker's lines were read.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogsPosition {
    broker: BrokerId,
    /// The time when the broker started. A restarted broker numbers its lines from the beginning again.
    begun_ms: i64,
    seq: u64,
}

/// The lines of all brokers that answer.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct Logs {
    /// Each line has the field `broker` if there are several brokers.
    pub(crate) lines: Vec<Value>,
    /// The positions for the next query.
    pub(crate) after: Vec<LogsPosition>,
    /// The number of lines that were dropped before they were read.
    pub(crate) lost: u64,
    /// Brokers that don't answer.
    pub(crate) unheard: Vec<BrokerId>,
}

/// The lines of one broker.
#[derive(Serialize, Deserialize)]
pub(super) struct BrokerLogs<L = ParsedLines> {
    begun_ms: i64,
    #[serde(flatten)]
    kept: L,
}

/// [`LogLines`] as they are parsed from a broker's answer.
#[derive(Deserialize)]
pub(super) struct ParsedLines {
    lines: Vec<Value>,
    after: u64,
    lost: u64,
}

impl ClusterQueries {
    pub(super) fn own_logs(&self, query: &LogsQuery) -> BrokerLogs<LogLines> {
        let LogsQuery { pipeline, stage, plugin, newest, after } = query.clone();
        let (filter, logs) = (LineFilter { pipeline, stage, plugin }, self.runtime.logs());
        let (own, begun_ms) = (self.peers.own_id(), logs.begun_ms());
        let kept = match after.iter().find(|read| read.broker == own) {
            Some(read) if read.begun_ms == begun_ms => logs.after(read.seq, &filter),
            Some(_) => logs.after(0, &filter),
            None => logs.newest(newest, &filter),
        };
        BrokerLogs { begun_ms, kept }
    }

    pub(crate) async fn logs_everywhere(&self, query: &LogsQuery) -> Logs {
        let (answers, unheard) = self.query_all(&BrokerQuery::Logs(query.clone())).await;
        Logs::new(query, answers, unheard)
    }
}

impl Logs {
    fn new(query: &LogsQuery, answers: Vec<(BrokerId, BrokerLogs)>, unheard: Vec<BrokerId>) -> Self {
        let are_several = answers.len() + unheard.len() > 1;
        let is_unheard = |read: &&LogsPosition| unheard.contains(&read.broker);
        let mut after: Vec<LogsPosition> = query.after.iter().filter(is_unheard).copied().collect();
        let (mut parts, mut lost) = (Vec::new(), 0);
        for (broker, BrokerLogs { begun_ms, kept }) in answers {
            after.push(LogsPosition { broker, begun_ms, seq: kept.after });
            lost += kept.lost;
            parts.push(kept.lines.into_iter().map(|line| (broker, line)).collect());
        }
        let mut lines = by_time(parts, |(_, line)| line["time_ms"].as_i64().unwrap_or_default());
        if query.after.is_empty() {
            lines.drain(..lines.len().saturating_sub(query.newest));
        } else {
            // Lines beyond the limit are left for the next query: the position of each broker goes back to before its
            // first such line.
            for (broker, line) in lines.split_off(lines.len().min(ANSWER_LINES_MAX)).iter().rev() {
                let read = after.iter_mut().find(|read| read.broker == *broker);
                if let (Some(read), Some(seq)) = (read, line["seq"].as_u64()) {
                    read.seq = seq.saturating_sub(1);
                }
            }
        }
        let marked = |(broker, mut line): (BrokerId, Value)| {
            // The line may come from another release.
            if let Some(fields) = line.as_object_mut().filter(|_| are_several) {
                fields.insert("broker".to_owned(), broker.0.into());
            }
            line
        };
        Self { lines: lines.into_iter().map(marked).collect(), after, lost, unheard }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(broker: i32, lines: &[(u64, i64)], lost: u64) -> (BrokerId, BrokerLogs) {
        let after = lines.last().map_or(0, |(seq, _)| *seq);
        let lines = lines.iter().map(|(seq, time_ms)| json!({"seq": seq, "time_ms": time_ms})).collect();
        (BrokerId(broker), BrokerLogs { begun_ms: 7, kept: ParsedLines { lines, after, lost } })
    }

    fn query(newest: usize, after: &[LogsPosition]) -> LogsQuery {
        let after = after.to_vec();
        LogsQuery { pipeline: None, stage: None, plugin: None, newest, after }
    }

    fn read(broker: i32, seq: u64) -> LogsPosition {
        LogsPosition { broker: BrokerId(broker), begun_ms: 7, seq }
    }

    /// Returns the broker and the number of each line.
    fn numbers(logs: &Logs) -> Vec<(i64, u64)> {
        let number = |line: &Value| (line["broker"].as_i64().unwrap_or(0), line["seq"].as_u64().unwrap());
        logs.lines.iter().map(number).collect()
    }

    #[test]
    fn lines_of_several_brokers_are_one_log() {
        // The clock of broker 2 was set back between its two lines.
        let parts = || vec![answer(1, &[(4, 10), (5, 30)], 1), answer(2, &[(8, 20), (9, 5)], 2)];
        let logs = Logs::new(&query(3, &[]), parts(), vec![BrokerId(3)]);
        assert_eq!(numbers(&logs), [(2, 8), (2, 9), (1, 5)]);
        assert_eq!((logs.lost, &logs.after[..]), (3, &[read(1, 5), read(2, 9)][..]));
        let alone = Logs::new(&query(3, &[]), parts().drain(..1).collect(), Vec::new());
        assert_eq!(numbers(&alone), [(0, 4), (0, 5)], "a single broker is not named");
    }

    #[test]
    fn the_position_of_a_broker_that_does_not_answer_is_kept() {
        let before = [read(1, 4), read(2, 9), read(3, 1)];
        let logs = Logs::new(&query(3, &before), vec![answer(1, &[(5, 1)], 0)], vec![BrokerId(2)]);
        // Broker 3 has left the cluster.
        assert_eq!(logs.after, [read(2, 9), read(1, 5)]);
    }

    #[test]
    fn lines_beyond_the_limit_come_with_the_next_answer() {
        let many: Vec<(u64, i64)> = (1..=ANSWER_LINES_MAX as u64).map(|seq| (seq, 2 * seq as i64)).collect();
        let parts = vec![answer(1, &many, 0), answer(2, &[(1, 1), (2, 1_000_000)], 0)];
        let logs = Logs::new(&query(0, &[read(1, 0), read(2, 0)]), parts, Vec::new());
        assert_eq!(logs.lines.len(), ANSWER_LINES_MAX);
        assert_eq!(logs.after, [read(1, ANSWER_LINES_MAX as u64 - 1), read(2, 1)]);
    }
}
