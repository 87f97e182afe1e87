//! Tests of stores and timers, in both forms of the contract.

mod fields;

use std::time::Duration;

use crate::prelude::*;
use crate::state::{Bytes, Format};
use crate::testing::{Emitted, Harness, Input, Outcome};

fn keyed(keys: &[&str]) -> Vec<Input> {
    keys.iter().map(|key| Input::null().key(key)).collect()
}

fn texts(outcome: &Outcome) -> Vec<String> {
    outcome.outputs.iter().map(|output| format!("{}={}", output.key_text(), output.text())).collect()
}

/// Counts records by key, and rejects those with a value, after it has counted them.
#[transform]
fn count(record: Record, out: &mut Output, counts: &mut State<u64>, timers: &mut Timers) -> Result<()> {
    let count = counts.update(record.key(), |count| count.unwrap_or(0) + 1)?;
    out.record(&record).value(count.to_string()).emit()?;
    match record.value() {
        Some(b"retry") => Err(Error::retry("later")),
        Some(reason) => {
            timers.set(Clock::Event, record.key(), 5)?;
            Err(String::from_utf8_lossy(reason).into())
        }
        None => Ok(()),
    }
}

fn check_counts(mut harness: Harness<count>) {
    let outcome = harness.run(keyed(&["a", "b", "a"])).unwrap();
    assert_eq!(texts(&outcome), ["a=1", "b=1", "a=2"]);
    assert_eq!(texts(&harness.run(keyed(&["a"])).unwrap()), ["a=3"]);
    assert_eq!(harness.state("counts"), [("a", "3"), ("b", "1")].map(|(k, v)| (k.into(), v.into())).into());

    // Another partition has its own state.
    assert_eq!(texts(&harness.partition(1).run(keyed(&["a"])).unwrap()), ["a=1"]);
    assert_eq!(harness.partition(0).state("counts")["a"], "3");

    // A rejected record leaves no trace, and the ones around it do.
    let bad = Input::value("bad").key("a").timestamp(9);
    let outcome = harness.run([Input::null().key("a"), bad.clone(), Input::null().key("a")]).unwrap();
    assert_eq!(texts(&outcome), ["a=4", "a=5"]);
    assert_eq!((outcome.rejected.len(), outcome.rejected[0].input), (1, 1));
    let outcome = harness.run([bad, Input::null().key("c")]).unwrap();
    assert_eq!(texts(&outcome), ["c=1"]);
    assert_eq!(harness.state("counts")["a"], "5");

    // Neither does a batch that failed.
    let retried = harness.run([Input::null().key("a"), Input::value("retry").key("a")]);
    assert_eq!(retried, Err(Error::retry("later")));
    assert_eq!(texts(&harness.run(keyed(&["a"])).unwrap()), ["a=6"]);

    let outcome = harness.run([Input::null()]).unwrap();
    assert!(outcome.rejected[0].reason.contains("write records with a key"), "{outcome:?}");
}

#[test]
fn changes_count_with_their_records() {
    check_counts(Harness::new("null").unwrap());
    check_counts(Harness::typed("null").unwrap());
}

#[test]
fn a_batch_reads_and_writes_once() {
    for mut harness in [Harness::<count>::new("null").unwrap(), Harness::typed("null").unwrap()] {
        let batch = || (0..10_000).map(|key: u32| Input::null().key(key.to_string()));
        harness.run(batch()).unwrap();
        // The first read is small, because the size of the values is unknown.
        assert_eq!(harness.state_calls(), (2, 1));
        harness.run(batch()).unwrap();
        assert_eq!(harness.state_calls(), (1, 1));
        assert_eq!(harness.state("counts")["9999"], "2");
    }
}

/// Counts by value and second, and tells how many records it has seen ahead.
#[transform]
fn count_values(record: Record, out: &mut Output, counts: &mut State<u64>) -> Result<()> {
    let key = |value: Option<&[u8]>, time: i64| format!("{value:?} {}", time / 1000);
    let mut seen = 0;
    counts.prefetch(&record, |next, read| {
        seen += 1;
        read(key(next.value, next.timestamp).as_bytes());
    })?;
    metrics::counter("seen_ahead", seen)?;
    let counted = counts.update(key(record.value(), record.timestamp()), |before| before.unwrap_or(0) + 1)?;
    out.record(&record).json(&counted).emit()
}

#[test]
fn other_keys_are_prefetched_unless_they_repeat() {
    for mut harness in [Harness::<count_values>::new("null").unwrap(), Harness::typed("null").unwrap()] {
        let batch =
            |keys: i64| (0..2000).map(move |at| Input::value((at % keys).to_string()).timestamp(5000 + at));
        harness.run(batch(500)).unwrap();
        harness.state_calls();
        let expected = Vec::from_iter((0..2000).map(|at| (3 + at % 1000 / 500).to_string()));
        assert_eq!(values(&harness.run(batch(500)).unwrap()), expected);
        assert_eq!(harness.state_calls(), (32, 1), "for 1,000 keys");
        let seen = [(); 8].map(|()| harness.run(batch(3)).map(|_| harness.counter("seen_ahead")).unwrap());
        assert_eq!(seen[6], seen[7]);
    }
}

#[transform]
fn grow(record: Record, _: &mut Output, texts: &mut State<String>) -> Result<()> {
    texts.update(record.key(), |text| text.unwrap_or_else(|| "x".repeat(100_000)) + "y").map(drop)
}

#[test]
fn large_values_are_read_and_written_in_parts() {
    let mut harness = Harness::<grow>::new("null").unwrap();
    let batch = || (0..120).map(|key: u32| Input::null().key(key.to_string()));
    harness.run(batch()).unwrap();
    harness.state_calls();
    harness.run(batch()).unwrap();
    let (reads, writes) = harness.state_calls();
    assert!((3..20).contains(&reads) && (2..10).contains(&writes), "{reads} reads, {writes} writes");
    assert!(harness.state("texts").values().all(|text| text.len() == 100_004), "a change is lost");
}

#[derive(serde::Deserialize)]
struct Weights {
    weight: u64,
}

/// Has every kind of parameter.
#[transform]
fn weigh(
    record: Record,
    out: &mut Output,
    timers: &mut Timers,
    totals: &mut State<u64>,
    config: &Weights,
    r#type: &mut State<String>,
) -> Result<()> {
    if record.timer().is_some() {
        return out.record(&record).json(&totals.get(record.key())?).emit();
    }
    r#type.put(record.key(), record.text()?.to_owned())?;
    totals.update(record.key(), |total| total.unwrap_or(0) + config.weight)?;
    timers.set(Clock::Event, record.key(), record.timestamp())
}

#[test]
fn a_function_takes_its_parameters_in_any_order() {
    let mut harness = Harness::<weigh>::new(r#"{"weight": 7}"#).unwrap();
    let outcome = harness.run([Input::value("x").key("a")]).unwrap();
    assert_eq!((texts(&outcome), harness.state("type")["a"].as_str()), (vec!["a=7".to_owned()], r#""x""#));
}

/// Follows commands, so that a test can use each function.
struct Commands {
    texts: State<String>,
    raw: State<Bytes>,
    timers: Timers,
}

#[transform]
impl Transform for Commands {
    type Config = NoConfig;

    fn new(_: NoConfig) -> Result<Self> {
        Ok(Self { texts: State::open("texts")?, raw: State::open("raw")?, timers: Timers::open()? })
    }

    fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
        if let Some(timer) = record.timer() {
            return out.record(&record).value(format!("{:?} {}", timer.clock, timer.at)).emit();
        }
        let words: Vec<&str> = record.text()?.split(' ').collect();
        match words[..] {
            ["put", key, value] => self.texts.put(key, value.to_owned()),
            ["put_for", key, value] => self.texts.put_for(key, value.to_owned(), Duration::from_secs(1)),
            ["delete", key] => self.texts.delete(key),
            ["get", key] => {
                let value = self.texts.get(key)?.unwrap_or_else(|| "none".to_owned());
                out.record(&record).value(value).emit()
            }
            ["scan", prefix] => {
                let found: Result<Vec<_>> = self.texts.scan(prefix)?.collect();
                let found = found?
                    .into_iter()
                    .map(|(key, value)| String::from_utf8_lossy(&key).into_owned() + &value);
                out.record(&record).value(found.collect::<Vec<_>>().join(" ")).emit()
            }
            ["range", start, end] => {
                out.record(&record).value(self.texts.range(start, end)?.count().to_string()).emit()
            }
            ["raw", value] => self.raw.put("key", value.into()),
            ["event", at] => self.timers.set(Clock::Event, "timer", at.parse()?),
            ["wall", at] => self.timers.set(Clock::Wall, "timer", at.parse()?),
            ["cancel", at] => self.timers.cancel(Clock::Wall, "timer", at.parse()?),
            ["time"] => out.record(&record).value(format!("{:?}", self.timers.event_time()?)).emit(),
            _ => Err("no such command".into()),
        }
    }
}

fn commands() -> Harness<Commands> {
    Harness::new("null").unwrap()
}

fn values(outcome: &Outcome) -> Vec<String> {
    assert_eq!(outcome.rejected, []);
    outcome.outputs.iter().map(Emitted::text).collect()
}

#[test]
fn scans_see_the_changes_of_their_batch() {
    let mut harness = commands();
    harness.run(["put a/1 x", "put a/2 x", "put a/3 x", "put b x"]).unwrap();
    let commands =
        ["scan a/", "delete a/1", "put a/2 y", "put a/0 z", "scan a/", "range a/2 b", "put a/2 w", "scan "];
    let seen = values(&harness.run(commands).unwrap());
    assert_eq!(seen, ["a/1x a/2x a/3x", "a/0z a/2y a/3x", "2", "a/0z a/2w a/3x bx"]);
    assert_eq!(harness.state("texts").len(), 4);
}

#[test]
fn long_scans_read_all_pages() {
    let mut harness = commands();
    harness.run((0..3000).map(|key| format!("put {key:04} x"))).unwrap();
    assert_eq!(values(&harness.run(["range 0 9", "range 1000 1001"]).unwrap()), ["3000", "1"]);
}

#[test]
fn values_end_with_their_lifetime() {
    let mut harness = commands();
    harness.run(["put_for a x", "put_for b x", "put b y"]).unwrap();
    assert_eq!(values(&harness.run(["get a"]).unwrap()), ["x"]);
    harness.advance_clock(Duration::from_secs(1)).unwrap();
    assert_eq!(values(&harness.run(["get a", "get b", "scan "]).unwrap()), ["none", "y", "by"]);
}

#[test]
fn bytes_are_kept_as_they_are() {
    let mut harness = commands();
    harness.run(["raw \"x", "put key x"]).unwrap();
    assert_eq!(
        (harness.state("raw")["key"].as_str(), harness.state("texts")["key"].as_str()),
        ("\"x", "\"x\"")
    );
}

#[test]
fn event_timers_follow_the_records() {
    let mut harness = commands();
    assert_eq!(values(&harness.run(["event 10", "event 11", "event 10", "time"]).unwrap()), ["None"]);
    let outcome =
        harness.run([Input::value("time").timestamp(10), Input::value("time").timestamp(3)]).unwrap();
    assert_eq!(values(&outcome), ["Some(0)", "Some(0)", "Event 10"]);
    assert_eq!((outcome.outputs[2].input, outcome.outputs[2].timestamp), (2, 10));
    // Another partition has its own time. A timer whose time has passed is due at once.
    assert_eq!(values(&harness.partition(1).run(["time"]).unwrap()), ["None"]);
    assert_eq!(values(&harness.partition(0).run(["time", "event 4"]).unwrap()), ["Some(10)", "Event 4"]);
}

#[test]
fn wall_timers_follow_the_clock() {
    let mut harness = commands();
    harness.run(["wall 1000", "wall 2000", "wall 3000", "cancel 2000"]).unwrap();
    harness.partition(1).run(["wall 1000"]).unwrap();
    assert_eq!(values(&harness.advance_clock(Duration::from_millis(999)).unwrap()), [""; 0]);
    assert_eq!(
        values(&harness.advance_clock(Duration::from_secs(5)).unwrap()),
        ["Wall 1000", "Wall 3000", "Wall 1000"]
    );
    assert_eq!(values(&harness.advance_clock(Duration::from_secs(5)).unwrap()), [""; 0]);
}

#[test]
fn a_negative_time_rejects_the_record() {
    let outcome = commands().run(["event -1"]).unwrap();
    assert!(outcome.rejected[0].reason.contains("before 1970"), "{outcome:?}");
}

/// A transform that keeps another type in the store of `count`.
struct Opened<const FORMAT: u32>(State<Vec<u64>>);

impl<const FORMAT: u32> Transform for Opened<FORMAT> {
    type Config = NoConfig;

    fn new(_: NoConfig) -> Result<Self> {
        let format = match FORMAT {
            1 => Format::new(1).older(0, |count: u64| Ok(vec![count])),
            2 => Format::new(2).older(1, |bytes: Bytes| Err(format!("{} bytes", bytes.len()).into())),
            _ => Format::new(FORMAT),
        };
        State::open_format("counts", format).map(Self)
    }

    fn record(&mut self, record: Record, _: &mut Output) -> Result<()> {
        self.0.modify(record.key(), |counts| counts.get_or_insert_default().push(0))
    }
}

#[test]
fn values_of_older_formats_are_converted() {
    let counted = || {
        let mut harness = Harness::<count>::new("null").unwrap();
        harness.run(keyed(&["a", "b"])).unwrap();
        harness
    };
    let mut harness = counted().upgrade::<Opened<1>>("null").unwrap();
    harness.run(keyed(&["a"])).unwrap();
    assert_eq!(
        (harness.state("counts")["a"].as_str(), harness.state("counts")["b"].as_str()),
        ("[1,0]", "1")
    );

    let refused = counted().upgrade::<Opened<2>>("null").err().unwrap();
    assert!(refused.reason().contains("values of format 0"), "{refused:?}");

    let failed = counted().upgrade::<Opened<0>>("null").unwrap().run(keyed(&["a"])).unwrap_err();
    assert!(
        matches!(&failed, Error::Stop(reason) if reason.contains(r#"store "counts", key "a""#)),
        "{failed:?}"
    );
}

/// Does what can't be done.
struct Misuse;

impl Transform for Misuse {
    type Config = String;

    fn new(what: String) -> Result<Self> {
        let mut counts = State::<u64>::open("counts")?;
        match what.as_str() {
            "twice" => State::<u64>::open("counts").map(drop)?,
            "name" => State::<u64>::open("a/b").map(drop)?,
            "use" => counts.put("a", 1)?,
            _ => {}
        }
        Ok(Self)
    }

    fn record(&mut self, _: Record, _: &mut Output) -> Result<()> {
        State::<u64>::open("late").map(drop)
    }
}

#[test]
fn misuse_is_an_error_that_says_what_to_do() {
    let check = |what: &str, expected: &str| {
        let error = Harness::<Misuse>::new(what).err().unwrap();
        assert!(matches!(&error, Error::Stop(reason) if reason.contains(expected)), "{error:?}");
    };
    check("\"twice\"", "open it once");
    check("\"name\"", "use 1 to 100 letters");
    check("\"use\"", "`new` can't read or change it");
    let error = Harness::<Misuse>::new("\"\"").unwrap().run(["a"]).unwrap_err();
    assert!(error.reason().contains("only in a transform's `new`"), "{error:?}");
}

#[transform]
fn count_each_word(record: Record, _out: &mut Output, counts: &mut State<u64>) -> Result<()> {
    let mut words = record.text()?.split(' ');
    counts.prefetch_keys(words.clone())?;
    words.try_for_each(|word| counts.update(word, |count| count.unwrap_or(0) + 1).map(drop))
}

#[test]
fn prefetched_keys_are_read_together_and_keep_their_changes() {
    let mut harness = Harness::<count_each_word>::new("null").unwrap();
    harness.run(["a b c a"]).unwrap();
    assert_eq!(harness.state_calls(), (1, 1));
    harness.run(["a b", "b c d", "d a"]).unwrap();
    assert_eq!(harness.state_calls(), (2, 1));
    assert_eq!(Vec::from_iter(harness.state("counts").into_values()), ["4", "3", "2", "2"]);
}
