//! Runs the plugin on a real directory, and ends its writes at each step.

use std::fs;
use std::path::Path;

use millstream_sdk::testing::{RunDone, RunTest};
use tempfile::TempDir;

use super::*;

fn run(test: RunTest, dir: &Path, config: &str) -> RunDone {
    let config: Config = serde_json::from_str(config).unwrap();
    test.write_directory("out", dir).sink(|sink| file_sink(sink, &config))
}

fn polling<V: AsRef<str>>(first: i64, values: impl IntoIterator<Item = V>) -> RunTest {
    let add = |test: RunTest, (value, offset): (V, i64)| test.message("t", 0, offset, value.as_ref());
    values.into_iter().zip(first..).fold(RunTest::new(), add)
}

fn numbers(offsets: std::ops::Range<i64>) -> RunTest {
    polling(offsets.start, offsets.map(|offset| offset.to_string()))
}

/// Returns the texts of the finished files, by path.
fn finished(dir: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_file() {
            found.insert(name, fs::read_to_string(entry.path()).unwrap());
        } else if name != ".millstream" {
            found.extend(
                finished(&entry.path()).into_iter().map(|(path, text)| (format!("{name}/{path}"), text)),
            );
        }
    }
    found
}

fn written_numbers(dir: &Path) -> Vec<i64> {
    finished(dir).values().flat_map(|text| text.lines()).map(|line| line.parse().unwrap()).collect()
}

#[track_caller]
fn check(config: &str, values: &[&str], expect: &[(&str, &str)]) -> RunDone {
    let dir = TempDir::new().unwrap();
    let done = run(polling(0, values), dir.path(), config);
    assert_eq!(done.result, Ok(()));
    let expect: BTreeMap<_, _> =
        expect.iter().map(|(path, text)| (path.to_string(), text.to_string())).collect();
    assert_eq!(finished(dir.path()), expect);
    done
}

#[test]
fn json_is_written_on_one_line_and_rolled_by_size() {
    let values = ["{\"a\":\r\n 1.50}\n", "oops", "[1]", "\"a text that is longer than a file\"", "2"];
    let expect = [
        ("t-0-00000001.jsonl", "{\"a\": 1.50}\n[1]\n"),
        ("t-0-00000002.jsonl", "\"a text that is longer than a file\"\n"),
        ("t-0-00000003.jsonl", "2\n"),
    ];
    let done = check(r#"{"roll_bytes": 16}"#, &values, &expect);
    assert!(done.rejected("t", 0, 1).unwrap().contains("format: lines"));
}

#[test]
fn csv_for_programs_keeps_each_text() {
    let values = [r#"{"@phone": "+15555550100", "sum": "-12,50", "note": "=1+1"}"#];
    let escaped = "'@phone,sum,note\n'+15555550100,\"'-12,50\",'=1+1\n";
    check(r#"{"format": "csv"}"#, &values, &[("t-0-00000001.csv", escaped)]);
    let kept = [("t-0-00000001.csv", "@phone,sum,note\n+15555550100,\"-12,50\",=1+1\n")];
    check(r#"{"format": "csv", "formulas": "keep"}"#, &values, &kept);
    check(r#"{"columns": ["@phone", "sum", "note"], "formulas": "keep"}"#, &values, &kept);
}

#[test]
fn csv_has_no_formula_and_loses_no_field() {
    let values = [
        r#"{"id": -1.50, "c": {"=name": "=1+1"}}"#,
        r#"{"c": {"=name": "a \"b\",\nc"}, "id": "-7", "other": null}"#,
        r#"{"id": "-1+cmd|x", "c": {"=name": " @x"}}"#,
        r#"{"id": [1]}"#,
        r#"{"id": 1, "c": {"age": 3}}"#,
    ];
    let text = "id,c.=name\n-1.50,'=1+1\n-7,\"a \"\"b\"\",\nc\"\n\"'-1+cmd|x\",' @x\n[1],\n";
    let done = check(r#"{"columns": ["id", "c.=name"]}"#, &values, &[("t-0-00000001.csv", text)]);
    assert!(done.rejected("t", 0, 4).unwrap().contains("\"c.age\" is not in `columns`"));
    let values = [r#"{"=a": 1}"#, r#"{"=a": 2, "b": 3}"#, r#"{"=a": null}"#];
    let expect = [("x-0-00000001.tsv", "'=a\n1\n\"\"\n"), ("x-0-00000002.tsv", "'=a\tb\n2\t3\n")];
    check(r#"{"name": "x.tsv"}"#, &values, &expect);
}

#[test]
fn fields_cannot_steer_a_file_out_of_the_directory() {
    let values = [r#"{"k":".."}"#, r#"{"k":"/a\u0000"}"#, r#"{"k":"Zoë"}"#, "{}"];
    let expect = [
        ("%2E./1970-01-01-0-00000001.jsonl", "{\"k\":\"..\"}\n"),
        ("%2Fa%00/1970-01-01-0-00000002.jsonl", "{\"k\":\"/a\\u0000\"}\n"),
        ("Zoë/1970-01-01-0-00000003.jsonl", "{\"k\":\"Zoë\"}\n"),
        ("null/1970-01-01-0-00000004.jsonl", "{}\n"),
    ];
    check(r#"{"name": "{value.k}/{date}", "max_open_files": 2}"#, &values, &expect);
    for name in ["../x", "/x", "a//b", ".millstream/x", "{nothing}", "{key"] {
        assert!(name::Template::parse(name).is_err(), "{name}");
    }
    assert_eq!(name::escaped("é".repeat(1000).as_bytes()).len(), 99);
}

#[test]
fn a_second_run_writes_all_records_again_under_new_names() {
    let dir = TempDir::new().unwrap();
    run(numbers(0..3), dir.path(), "{}");
    run(numbers(0..3), dir.path(), "{}");
    assert_eq!(written_numbers(dir.path()), [0, 1, 2, 0, 1, 2]);
}

#[test]
fn finished_files_without_the_hidden_directory_stop_the_sink_until_it_is_created() {
    let dir = TempDir::new().unwrap();
    let config = r#"{"name": "{topic}/{date}/"}"#;
    fs::write(dir.path().join("other-1-20260301.txt"), "").unwrap();
    assert_eq!(run(numbers(0..3), dir.path(), config).result, Ok(()));
    fs::remove_dir_all(dir.path().join(".millstream")).unwrap();
    let done = run(numbers(3..5), dir.path(), config);
    let Err(Error::Stop(reason)) = &done.result else { panic!("{:?}", done.result) };
    assert!(reason.contains("t/1970-01-01/0-00000001.jsonl exists"), "{reason}");
    assert_eq!(done.committed("t", 0), None);
    fs::create_dir(dir.path().join(".millstream")).unwrap();
    assert_eq!(run(numbers(3..5), dir.path(), config).result, Ok(()));
    assert_eq!(written_numbers(dir.path()), [0, 1, 2, 3, 4]);
}

#[test]
fn a_journal_that_is_deleted_under_a_running_sink_stops_it() {
    let dir = TempDir::new().unwrap();
    let hidden = dir.path().join(".millstream");
    let write = |sink: &mut Sink| -> Result<()> {
        let config: Config = serde_json::from_str("{}")?;
        let encoder = Encoder::new(&config)?;
        let mut writers = Writers {
            config: &config,
            directory: Directory::to_write(None)?,
            home: ".millstream/test".to_owned(),
            open: BTreeMap::new(),
            journals: BTreeSet::new(),
            was_assigned: true,
        };
        writers.poll(sink, &encoder)?;
        fs::remove_dir_all(&hidden).unwrap();
        writers.poll(sink, &encoder)
    };
    let done = numbers(0..RECORDS).write_directory("out", dir.path()).sink(write);
    let Err(Error::Stop(reason)) = &done.result else { panic!("{:?}", done.result) };
    assert!(reason.contains(".millstream/test/t-0 was deleted"), "{reason}");
    assert_eq!(done.committed("t", 0), Some(i64::from(POLL_RECORDS_MAX)));
}

/// Makes the writes in the range `steps` fail.
fn failing(test: RunTest, steps: std::ops::Range<u32>) -> RunTest {
    let mut step = 0;
    test.before_write(move |_| {
        step += 1;
        if steps.contains(&(step - 1)) { Err(DirectoryError::Full("full".to_owned())) } else { Ok(()) }
    })
}

/// More than one poll, and more than one file.
const RECORDS: i64 = POLL_RECORDS_MAX as i64 + 20;
const ROLLING: &str = r#"{"roll_bytes": 15000}"#;
/// More steps than a run has.
const STEPS: u32 = 45;

#[test]
fn each_record_is_written_once_after_a_failure_at_any_step() {
    for step in 0..STEPS {
        // A crash, which also hits the recovery; and one failed call.
        for failures in [[step..u32::MAX, step % 16..u32::MAX], [step..step + 1, 0..0]] {
            let dir = TempDir::new().unwrap();
            let mut next = 0;
            for steps in failures.into_iter().chain(std::iter::once(0..0)) {
                let done = run(failing(numbers(next..RECORDS), steps), dir.path(), ROLLING);
                next = done.committed("t", 0).unwrap_or(next);
            }
            assert!(written_numbers(dir.path()).into_iter().eq(0..RECORDS), "step {step}");
        }
    }
    let dir = TempDir::new().unwrap();
    assert_eq!(run(failing(numbers(0..RECORDS), STEPS..u32::MAX), dir.path(), ROLLING).result, Ok(()));
}

#[test]
fn a_writer_that_is_overtaken_at_any_step_adds_nothing_twice() {
    let config: Config = serde_json::from_str(ROLLING).unwrap();
    for step in 0..25 {
        let dir = TempDir::new().unwrap();
        let path = dir.path().to_owned();
        let mut steps = 0..;
        // The next owner writes the same records, and does not commit them.
        let overtake = move |_: &str| {
            if steps.next() == Some(step) {
                let write = |sink: &mut Sink| write_without_commit(sink, &serde_json::from_str(ROLLING)?);
                let next_owner = || numbers(0..9).write_directory("out", &path).sink(write).result;
                assert_eq!(std::thread::scope(|scope| scope.spawn(next_owner).join().unwrap()), Ok(()));
            }
            Ok(())
        };
        let test = numbers(0..6).before_write(overtake).write_directory("out", dir.path());
        assert_eq!(test.sink(|sink| write_without_commit(sink, &config)).result, Ok(()));
        run(numbers(0..12), dir.path(), ROLLING);
        let mut found = written_numbers(dir.path());
        found.sort_unstable();
        assert!(found.iter().copied().eq(0..12), "step {step}: {found:?}");
    }
}

fn write_without_commit(sink: &mut Sink, config: &Config) -> Result<()> {
    let (directory, home) = (Directory::to_write(None)?, ".millstream/test".to_owned());
    let mut writers = Writers {
        config,
        directory,
        home,
        open: BTreeMap::new(),
        journals: BTreeSet::new(),
        was_assigned: true,
    };
    let messages = sink.poll(100, Duration::ZERO)?;
    for (partition, batch) in encode(sink, &Encoder::new(config)?, messages).0 {
        writers.write(sink, &partition, &batch, "")?;
    }
    writers.close_all()
}
