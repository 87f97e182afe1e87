//! Compares sorted rows with a map, through rejected records, failed calls and both layouts.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::testing::{Harness, Input};

use super::SortedRows;

const GROUPS: [&str; 3] = ["a/", "b/", "c/"];

/// Runs the lines of a record: `put GROUP PLACE VALUE`, `delete GROUP PLACE`, `get GROUP PLACE`, `walk GROUP PLACE`,
/// `places GROUP PLACE`, `reject` and `stop`.
struct Script(SortedRows<Bytes>);

impl Script {
    fn run(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        for line in record.text()?.lines() {
            let mut found = Vec::new();
            match Vec::from_iter(line.split(' ').map(str::as_bytes))[..] {
                [b"put", group, place, value] => self.0.put(group, place, value.into())?,
                [b"delete", group, place] => self.0.delete(group, place)?,
                [b"get", group, place] => found.extend(self.0.get(group, place)?.map(|value| value.0)),
                [b"walk", group, from] => self.0.walk(group, from, |place, value| {
                    found.push([place, &value].concat());
                    Ok(found.len() < 30)
                })?,
                [b"places", group, from] => found = self.0.places(group, from, 5)?,
                [b"reject"] => return Err(Error::reject("as asked")),
                _ => return Err(Error::stop("as asked")),
            }
            found.into_iter().try_for_each(|value| out.record(record).value(value).emit())?;
        }
        Ok(())
    }
}

impl Transform for Script {
    type Config = ();

    fn new((): ()) -> Result<Self> {
        SortedRows::open("rows").map(Self)
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let outcome = self.run(&record, out);
        self.0.end_record(outcome)
    }

    fn end_batch<'a>(&mut self, _: impl Iterator<Item = Record<'a>>, _: &mut Output<'_>) -> Result<()> {
        self.0.end_call()
    }
}

/// Stores each record as a flat row.
struct Release04(State<Bytes>);

impl Transform for Release04 {
    type Config = ();

    fn new((): ()) -> Result<Self> {
        // The host expects format 0 in each store that a plugin does not know. The harness checks only the open ones.
        State::<Bytes>::open("rows.bags")?;
        State::open("rows").map(Self)
    }

    fn record(&mut self, record: Record<'_>, _: &mut Output<'_>) -> Result<()> {
        self.0.put(record.key(), Bytes::from(record.text()?))
    }
}

/// The rows by their group and place.
type Model = BTreeMap<String, String>;

/// Draws a line, runs it on the model, and adds its outputs to `expected`.
fn draw_line(
    below: &mut impl FnMut(usize) -> usize,
    model: &mut Model,
    expected: &mut Vec<String>,
) -> String {
    let (group, place) = (GROUPS[below(3).min(below(3))], format!("{:03}", below(200)));
    let key = format!("{group}{place}");
    match below(9) {
        0..4 => {
            let value = format!("{}{}", below(1000), "x".repeat([0, 30, 30, 300, 1021, 3000][below(6)]));
            model.insert(key, value.clone());
            format!("put {group} {place} {value}")
        }
        4..6 => {
            model.remove(&key);
            format!("delete {group} {place}")
        }
        6 => {
            expected.extend(model.get(&key).cloned());
            format!("get {group} {place}")
        }
        7 => {
            expected.extend(
                model.range(key..).map_while(|(key, _)| Some(key.strip_prefix(group)?.to_owned())).take(5),
            );
            format!("places {group} {place}")
        }
        _ => {
            let rows = model
                .range(key..)
                .map_while(|(key, value)| Some(key.strip_prefix(group)?.to_owned() + value));
            expected.extend(rows.take(30));
            format!("walk {group} {place}")
        }
    }
}

fn check(mut harness: Harness<Script>, mut model: Model, seed: u64) -> Harness<Script> {
    let mut state = seed;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(state >> 33).unwrap() % limit
    };
    for call in 0..60 {
        let (mut records, mut expected) = (Vec::new(), Vec::new());
        if below(10) == 0 {
            assert!(harness.run([Input::value("put a/ 100 lost\nstop")]).is_err());
        }
        for _ in 0..=below(20) {
            let (before, outputs) = (model.clone(), expected.len());
            let mut lines =
                Vec::from_iter((0..=below(5)).map(|_| draw_line(&mut below, &mut model, &mut expected)));
            if below(5) == 0 {
                lines.push("reject".to_owned());
                model = before;
                expected.truncate(outputs);
            }
            records.push(Input::value(lines.join("\n")));
        }
        let found = Vec::from_iter(harness.run(records).unwrap().outputs.iter().map(|output| output.text()));
        assert!(found == expected, "seed {seed}, call {call}");
    }
    let is_paged = !harness.state("rows.bags.pages").is_empty();
    assert_eq!(is_paged, harness.state("rows").is_empty(), "it has used one layout");
    harness.run(model.keys().map(|key| Input::value(format!("delete {} {}", &key[..2], &key[2..])))).unwrap();
    for store in ["rows", "rows.bags", "rows.bags.pages", "rows.large"] {
        assert!(harness.state(store).is_empty(), "seed {seed}: {store}");
    }
    harness
}

#[test]
fn rows_equal_those_of_a_map() {
    for seed in 0..10 {
        check(Harness::new("null").unwrap(), Model::new(), seed);
    }
}

#[test]
fn the_rows_of_release_0_4_keep_their_layout_until_the_last_one_leaves() {
    let rows =
        Model::from_iter((0..100).map(|row| (format!("{}{row:03}", GROUPS[row % 3]), row.to_string())));
    let mut earlier = Harness::<Release04>::new("null").unwrap();
    earlier.run(rows.iter().map(|(key, value)| Input::value(value).key(key))).unwrap();
    let mut harness = earlier.upgrade::<Script>("null").unwrap();
    harness.run([Input::value("put a/ 000 0")]).unwrap();
    let harness = harness.upgrade::<Release04>("null").unwrap().upgrade("null").unwrap();
    let mut harness = check(check(harness, rows, 1), Model::new(), 2);
    harness.run([Input::value("put a/ 000 0")]).unwrap();
    assert!(harness.upgrade::<Release04>("null").is_err(), "it would miss the row");
}
