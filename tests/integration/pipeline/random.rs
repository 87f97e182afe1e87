//! Random pipelines give the results of a plain computation, whatever their partitions, producers, pauses and restarts.
//!
//! `MILLSTREAM_PIPELINE_SEED=N` builds other pipelines. The seed also chooses their switches of `optimize`, unless
//! `MILLSTREAM_PIPELINE_OPTIMIZE` is `true` or `false`.

use std::fmt::Write as _;

use super::*;
use crate::dice::Dice;

const SEED: &str = "MILLSTREAM_PIPELINE_SEED";
const OPTIMIZE: &str = "MILLSTREAM_PIPELINE_OPTIMIZE";
/// They run on one node, at the same time. Each kind of last stage is among them.
const PIPELINES: usize = 7;
const ORDERS: i64 = 300;
const ROUNDS: usize = 6;
const SHOPS: u64 = 9;
/// 2026-03-01T00:00:00Z
const BEGIN_MS: i64 = 1_772_323_200_000;
/// How far a record can be behind the one that its producer has sent before.
const GRACE_MS: i64 = 5000;
const WITHIN_MS: i64 = 20_000;

/// An order or a payment.
#[derive(Clone)]
struct Event {
    id: i64,
    shop: u64,
    amount: i64,
    at: i64,
}

/// The records of one producer that it has not sent yet.
struct Feed {
    topic: String,
    /// None leaves it to the client's partitioner.
    partition: Option<i32>,
    partitioner: &'static str,
    /// False if the time is only in the value.
    has_timestamps: bool,
    events: Vec<Event>,
}

#[derive(Default)]
struct Case {
    name: String,
    topics: String,
    text: String,
    stages: Vec<String>,
    feeds: Vec<Feed>,
    /// Each result as a line. Of totals, only the last one of each group counts.
    expected: Vec<String>,
    is_total: bool,
}

fn pick(dice: &mut Dice, end: i64) -> i64 {
    dice.below(end.unsigned_abs()).cast_signed()
}

fn region(shop: u64) -> u64 {
    shop % 4
}

impl Case {
    fn new(number: usize, dice: &mut Dice) -> Self {
        let name = format!("p{number}");
        let mut case = Self { name, ..Self::default() };
        let order = |id| {
            let at = BEGIN_MS + id * 2000 - pick(dice, GRACE_MS);
            // Shop 0 is a hot key, whose records are added up before a shuffle.
            Event { id, shop: dice.below(2 * SHOPS).saturating_sub(SHOPS), amount: pick(dice, 100), at }
        };
        let mut orders: Vec<Event> = (0..ORDERS).map(order).collect();
        let (has_timestamps, (mut from, partitions)) = (dice.below(2) == 0, case.add_topic("orders", dice));
        case.add_feeds(&from, partitions, &orders, has_timestamps, dice);
        // The first stage reads the time.
        let mut time = if has_timestamps { "" } else { "time: at, " };
        let (kind, mut group) = (number % PIPELINES, ("shop", (|shop| shop) as fn(u64) -> u64));
        for step in 0..dice.below(3).max(u64::from(kind == 6)) {
            let plugin = match if (kind, step) == (6, 0) { 3 } else { dice.below(3) } {
                0 => {
                    orders.retain(|order| order.amount >= 30);
                    "plugin: builtin:filter, config: {field: amount, gte: 30}".to_owned()
                }
                1 => format!(
                    "plugin: builtin:rekey, config: {{by: {}}}",
                    ["shop", "amount"][usize::from(step == 0)]
                ),
                2 => "parallelism: 2".to_owned(),
                _ => {
                    group = ("place.region", region);
                    "tables: {place: shops}, plugin: builtin:enrich, config: {table: place, by: shop}"
                        .to_owned()
                }
            };
            let (to, _) = case.add_topic(&format!("t{step}"), dice);
            case.add_stage(&format!("from: {from}, {}{plugin}", std::mem::take(&mut time)), &to);
            from = to;
        }
        let (out, _) = case.add_topic("out", dice);
        if kind == 4 {
            let (payments, partitions) = case.add_topic("payments", dice);
            let paid = case.add_payments(&payments, partitions, &orders, dice);
            let by = format!("by: {{{from}: id, {payments}: $key}}");
            let config = format!(
                "topics: {{order: {from}, paid: {payments}}}, within: 20s, grace: 5s, unmatched: [order]"
            );
            let join =
                format!("from: [{from}, {payments}], {time}{by}, plugin: builtin:join, config: {{{config}}}");
            case.add_stage(&join, &out);
            case.expected = pairs(&orders, &paid);
        } else {
            let (window, expected) = windows(kind, &orders, group.1);
            let window = if kind == 3 && dice.below(2) == 0 { "emit: batch, " } else { window };
            let values = "values: {n: count, sum: {sum: amount}}";
            let count = format!(
                "from: {from}, {time}plugin: builtin:aggregate, config: {{by: [{}], {window}{values}}}",
                group.0
            );
            if kind == 5 {
                // Windows of ten seconds are added up to minutes.
                let (between, _) = case.add_topic("tens", dice);
                case.add_stage(&count.replace("window: 1m", "window: 10s"), &between);
                let config = "{by: [shop], window: 1m, values: {n: {sum: n}, sum: {sum: sum}}}";
                case.add_stage(
                    &format!("from: {between}, plugin: builtin:aggregate, config: {config}"),
                    &out,
                );
            } else {
                case.add_stage(&count, &out);
            }
            (case.expected, case.is_total) = (expected, kind == 3);
        }
        case.expected.sort();
        case.text = case.file(dice);
        case
    }

    fn file(&self, dice: &mut Dice) -> String {
        // They are drawn in any case, so that a seed always gives the same stages and records.
        let drawn = ["narrow", "combine", "fuse"].map(|name| format!("{name}: {}", dice.below(3) > 0));
        let interval_ms = if self.text.len().is_multiple_of(3) { 100 } else { 0 };
        let optimize = std::env::var(OPTIMIZE)
            .unwrap_or_else(|_| format!("{{{}, commit_interval: {interval_ms}ms}}", drawn.join(", ")));
        let Self { name, topics, text: stages, .. } = self;
        format!("pipeline: {name}\noptimize: {optimize}\ntopics:\n{topics}stages:\n{stages}")
    }

    /// Returns the name of the topic, and its number of partitions.
    fn add_topic(&mut self, name: &str, dice: &mut Dice) -> (String, i32) {
        let (name, partitions) = (format!("{}.{name}", self.name), 1 + pick(dice, 5));
        writeln!(self.topics, "  {name}: {{partitions: {partitions}, config: {{retention.ms: -1}}}}")
            .expect("text");
        (name, i32::try_from(partitions).expect("it is small"))
    }

    fn add_stage(&mut self, keys: &str, to: &str) {
        let name = format!("s{}", self.stages.len());
        // However slow this machine is, no partition is idle.
        writeln!(self.text, "  {name}: {{{keys}, idle: never, to: {to}}}").expect("text");
        self.stages.push(name);
    }

    /// Adds one producer with a partitioner, or one for each partition. These don't wait for each other.
    fn add_feeds(
        &mut self,
        topic: &str,
        partitions: i32,
        events: &[Event],
        has_timestamps: bool,
        dice: &mut Dice,
    ) {
        let feed = |partition, partitioner, events| Feed {
            topic: topic.to_owned(),
            partition,
            partitioner,
            has_timestamps,
            events,
        };
        if let Some(partitioner) =
            ["consistent_random", "murmur2_random"].get(usize::try_from(dice.below(4)).expect("small"))
        {
            return self.feeds.push(feed(None, partitioner, events.to_vec()));
        }
        for partition in 0..partitions {
            let own = events.iter().filter(|event| event.id % i64::from(partitions) == i64::from(partition));
            self.feeds.push(feed(Some(partition), "consistent_random", own.cloned().collect()));
        }
    }

    /// Most orders are paid, some too late, and some twice.
    fn add_payments(
        &mut self,
        topic: &str,
        partitions: i32,
        orders: &[Event],
        dice: &mut Dice,
    ) -> Vec<Event> {
        let mut payments = Vec::new();
        for order in orders {
            for _ in 0..dice.below(3) {
                payments.push(Event { at: order.at + pick(dice, WITHIN_MS * 3 / 2), ..order.clone() });
            }
        }
        payments.sort_by_key(|payment| payment.at);
        self.add_feeds(topic, partitions, &payments, true, dice);
        payments
    }

    fn results(&self, node: &Node) -> Vec<String> {
        let results = read(node, &format!("{}.out", self.name));
        let mut lines = BTreeMap::new();
        for (at, result) in results.iter().enumerate() {
            let result: Value = serde_json::from_str(result).expect("JSON");
            let group = result.get("shop").or(result.get("place.region"));
            let line = match group {
                Some(group) => {
                    format!("{group} {} {} {} {}", result["start"], result["end"], result["n"], result["sum"])
                }
                None => format!("{} {}", result["order"]["id"], result["paid"]["at"]),
            };
            lines.insert(if self.is_total { result["shop"].to_string() } else { at.to_string() }, line);
        }
        let mut lines: Vec<String> = lines.into_values().collect();
        lines.sort();
        lines
    }
}

fn pairs(orders: &[Event], payments: &[Event]) -> Vec<String> {
    let mut lines = Vec::new();
    for order in orders {
        let paid =
            payments.iter().filter(|paid| paid.id == order.id && (paid.at - order.at).abs() <= WITHIN_MS);
        let times: Vec<String> = paid.map(|paid| paid.at.to_string()).collect();
        let times = if times.is_empty() { vec!["null".to_owned()] } else { times };
        lines.extend(times.iter().map(|time| format!("{} {time}", order.id)));
    }
    lines
}

/// Returns the settings of a kind of window, and its results.
fn windows(kind: usize, orders: &[Event], group: fn(u64) -> u64) -> (&'static str, Vec<String>) {
    let mut sorted = orders.to_vec();
    sorted.sort_by_key(|order| order.at);
    // By group and start: the end, the count and the sum.
    let mut found: BTreeMap<(u64, i64), (i64, i64, i64)> = BTreeMap::new();
    for Event { shop, amount, at, .. } in sorted {
        let (group, start) = (group(shop), |every: i64| at - at % every);
        let windows = match kind {
            1 => (0..3)
                .map(|back| start(10_000) - back * 10_000)
                .map(|start| (start, start + 30_000))
                .collect(),
            2 => {
                let open = found.iter().find(|((of, _), (end, ..))| *of == group && at < *end);
                vec![(open.map_or(at, |((_, start), _)| *start), at + 15_000)]
            }
            3 => vec![(0, 0)],
            _ => vec![(start(60_000), start(60_000) + 60_000)],
        };
        for (start, end) in windows {
            let (_, count, sum) = found.get(&(group, start)).copied().unwrap_or_default();
            found.insert((group, start), (end, count + 1, sum + amount));
        }
    }
    let lines = found.into_iter().map(|((group, start), (end, count, sum))| match kind {
        3 => format!("{group} null null {count} {sum}"),
        _ => format!("{group} {start} {end} {count} {sum}"),
    });
    let settings = match kind {
        1 => "window: {hopping: 30s, every: 10s}, grace: 5s, ",
        2 => "window: {session: 15s}, grace: 5s, ",
        3 => "",
        _ => "window: 1m, grace: 5s, ",
    };
    (settings, lines.collect())
}

type Producers = BTreeMap<&'static str, ThreadedProducer<DefaultProducerContext>>;

impl Feed {
    fn send(&mut self, producers: &Producers, count: usize) {
        for Event { id, shop, amount, at } in self.events.drain(..count.min(self.events.len())) {
            let key = id.to_string();
            // A shuffle narrows only records that get much shorter.
            let note = if id % 5 == 0 { "" } else { "a text that no stage reads" };
            let value = json!({"id": id, "shop": shop, "amount": amount, "at": at, "note": note}).to_string();
            let mut record = BaseRecord::to(&self.topic).key(&key).payload(&value);
            (record.partition, record.timestamp) = (self.partition, self.has_timestamps.then_some(at));
            producers[self.partitioner].send(record).map_err(|(error, _)| error).expect("the queue has room");
        }
    }
}

fn run(node: &Node, args: &[&str]) {
    let ended = admin(node, args);
    assert!(ended.status.success(), "{args:?}: {}{}\n{}", ended.stdout, ended.stderr, node.stderr());
}

#[test]
fn random_pipelines_give_the_results_of_a_plain_computation() {
    let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().expect("a number"));
    println!("{SEED}={seed}");
    let (mut dice, mut node) = (Dice::new(seed), Node::start());
    let producer = |partitioner| {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", node.bootstrap()).set("partitioner", partitioner);
        config.set("enable.idempotence", "true").set("reconnect.backoff.max.ms", "100");
        (partitioner, config.create().expect("valid settings"))
    };
    let producers: Producers = ["consistent_random", "murmur2_random"].map(producer).into();
    let acknowledge =
        || producers.values().for_each(|producer| producer.flush(patience()).expect("it is acknowledged"));
    let created =
        millstream(&["topic", "create", "shops", "--partitions", "3", "--bootstrap", &node.bootstrap()]);
    assert!(created.status.success(), "{}", created.stderr);
    for shop in 0..SHOPS {
        let (key, value) = (shop.to_string(), json!({"region": region(shop)}).to_string());
        let record = BaseRecord::to("shops").key(&key).payload(&value);
        producers["consistent_random"].send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    acknowledge();
    let mut cases: Vec<Case> = (0..PIPELINES).map(|number| Case::new(number, &mut dice)).collect();
    for case in &cases {
        succeed(&apply(&node, &pipeline_file(&case.text).1));
    }
    let restart = usize::try_from(dice.below(ROUNDS as u64 - 1)).expect("small") + 1;
    let mut paused: Vec<String> = Vec::new();
    for round in 0..=ROUNDS {
        for feed in cases.iter_mut().flat_map(|case| &mut case.feeds) {
            let count = usize::try_from(dice.below(feed.events.len() as u64 / 2 + 1)).expect("small");
            feed.send(&producers, if round == ROUNDS { usize::MAX } else { count });
        }
        acknowledge();
        if round == restart {
            node = node.kill().start();
            let stages = |status: &Value| status["stages"].as_array().cloned().unwrap_or_default();
            assert!(until(|| cases
                .iter()
                .all(|case| stages(&status(&node)).iter().any(|stage| stage["pipeline"] == *case.name))));
        }
        // A pause waits for the stage, so the others have time to close windows.
        paused.drain(..).for_each(|stage| run(&node, &["pipeline", "resume", &stage]));
        for case in cases.iter().filter(|_| round < ROUNDS) {
            if let Some(stage) = case.stages.get(usize::try_from(dice.below(5)).expect("small")) {
                paused.push(format!("{}/{stage}", case.name));
                run(&node, &["pipeline", "pause", &paused[paused.len() - 1]]);
            }
        }
    }
    for case in &cases {
        run(&node, &["pipeline", "flush", &case.name]);
        assert_eq!(
            case.results(&node),
            case.expected,
            "{}\n{:#}\n{}",
            case.text,
            status(&node),
            node.stderr()
        );
    }
    assert!(node.stop().status.success());
}
