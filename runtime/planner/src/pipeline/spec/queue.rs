//! The keys `queue` and `start` of a sink.

use std::time::Duration;

use millstream_api::position::Position;

use super::super::fields::{Fields, strings};
use super::super::node::{self, Node, Value};
use super::super::problem::{Problem, Problems};
use super::yaml_options;
use crate::queue::{CONCURRENCY_MAX, Order, QueueSpec};

const DELAYS_MAX: usize = 100;

pub(super) fn read(
    fields: &mut Fields<'_>,
    what: &str,
    problems: &mut Problems,
) -> (Option<QueueSpec>, Option<Position>) {
    (fields.take("queue").and_then(|node| queue(node, what, problems)), start(fields, problems))
}

/// Parses the value of `queue` alone, as a test case has it.
pub fn parse_queue(text: &str) -> Result<Option<QueueSpec>, Vec<Problem>> {
    let mut problems = Problems::new("queue");
    let root = node::parse(text, yaml_options(), &mut problems);
    let spec = root.and_then(|root| queue(&root, "the case", &mut problems));
    if problems.error_count() == 0 { Ok(spec) } else { Err(problems.into_sorted()) }
}

fn queue(node: &Node, what: &str, problems: &mut Problems) -> Option<QueueSpec> {
    let usual = QueueSpec::default();
    if let Value::Bool(is_on) = node.value {
        return is_on.then_some(usual);
    }
    let what = format!("the queue of {what}");
    let mut fields = Fields::of(node, &what, problems)?;
    let named = |text: &str| Order::ALL.into_iter().find(|order| order.name() == text);
    let order = fields.parsed("order", named, "write key, partition or none", problems);
    let concurrency = fields.number("concurrency", 1, CONCURRENCY_MAX.into(), problems);
    let retry = fields.take("retry").and_then(|node| delays(node, &what, problems));
    let attempts = fields.number("attempts", 1, i32::MAX.into(), problems);
    let not_before = fields
        .take("not_before")
        .and_then(|node| super::time::field(node, &format!("\"not_before\" of {what}"), problems));
    let bytes_max = fields.number("bytes_max", 1, i64::MAX, problems);
    fields.finish(problems);
    Some(QueueSpec {
        order: order.unwrap_or_default(),
        concurrency: concurrency.and_then(|number| number.try_into().ok()),
        retry: retry.unwrap_or(usual.retry),
        attempts: attempts.and_then(|number| number.try_into().ok()),
        not_before,
        bytes_max: bytes_max.map_or(usual.bytes_max, i64::unsigned_abs),
    })
}

fn delays(node: &Node, what: &str, problems: &mut Problems) -> Option<Vec<Duration>> {
    let texts = strings(node, &format!("a delay of {what}"), problems);
    let parse = |(text, _): &(String, _)| millstream_units::duration(text).ok().filter(|of| !of.is_zero());
    let delays: Option<Vec<Duration>> = texts.iter().map(parse).collect();
    let delays = delays.filter(|delays| (1..=DELAYS_MAX).contains(&delays.len()));
    if delays.is_none() {
        let remedy = format!("write 1 to {DELAYS_MAX} times above zero, like [1s, 1m, 1h]");
        problems.error(node.place, format!("\"retry\" of {what} is not a list of delays"), Some(remedy));
    }
    delays
}

fn start(fields: &mut Fields<'_>, problems: &mut Problems) -> Option<Position> {
    let parse = |text: &str| {
        let time = || format!("@{text}").parse().ok();
        match text.parse() {
            // An offset means something else in each partition.
            Ok(Position::Offset(_)) => None,
            parsed => parsed.ok().or_else(time),
        }
    };
    fields.parsed("start", parse, "write beginning, end, or a time like 2026-01-31T12:00Z", problems)
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn sink(keys: &str) -> Option<(Option<QueueSpec>, Option<Position>)> {
        let text = format!("pipeline: p\nsinks: {{s: {{from: a, plugin: builtin:http-sink, {keys}}}}}");
        parse("p.yaml", &text).ok().map(|spec| (spec.stages[0].queue.clone(), spec.stages[0].start))
    }

    #[test]
    fn a_queue_has_defaults_and_refuses_mistakes() {
        for keys in ["queue: true", "queue: {}", "queue: "] {
            assert_eq!(sink(keys), Some((Some(QueueSpec::default()), None)), "{keys}");
        }
        let queue = sink("queue: {order: none, retry: 2s, attempts: 3, bytes_max: 1KiB}").unwrap().0.unwrap();
        assert_eq!(
            (queue.order, queue.retry, queue.attempts, queue.bytes_max),
            (Order::None, vec![Duration::from_secs(2)], Some(3), 1024)
        );
        for wrong in ["order: keys", "retry: []", "retry: [0s]", "retry: [soon]", "attempts: 0", "delay: 1s"]
        {
            assert_eq!(sink(&format!("queue: {{{wrong}}}")), None, "{wrong}");
        }
    }

    #[test]
    fn a_start_is_an_end_or_a_time() {
        assert_eq!(sink("start: end"), Some((None, Some(Position::End))));
        for time in ["\"@1970-01-01T00:01Z\"", "\"1970-01-01T00:01Z\""] {
            assert_eq!(sink(&format!("start: {time}")), Some((None, Some(Position::Timestamp(60_000)))));
        }
        assert_eq!(sink("start: 7"), None);
    }
}
