//! Runs the plugin on a real directory, whose files change between its runs and while it waits.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use millstream_sdk::testing::{RunDone, RunTest};
use tempfile::TempDir;

use super::*;

const ALL: &str = r#"{"pattern": "**/*"}"#;
const FOLLOW: &str = r#"{"pattern": "*", "follow": true, "last_line_wait_ms": "20s"}"#;

/// A directory, and the position of a source that reads it.
struct Logs(TempDir, Option<Vec<u8>>);

impl Logs {
    fn new(files: &[(&str, &[u8])]) -> Self {
        let logs = Self(TempDir::new().unwrap(), None);
        files.iter().for_each(|(path, bytes)| append(logs.dir(), path, bytes));
        logs
    }

    fn dir(&self) -> &Path {
        self.0.path()
    }

    fn run(&mut self, test: RunTest, config: &str) -> RunDone {
        let config: Config = serde_json::from_str(config).unwrap();
        let test = self.1.iter().fold(test, |test, position| test.position(position.clone()));
        let done = test.read_directory("logs", self.dir()).source(|source| files(source, &config));
        self.1.clone_from(&done.position);
        done
    }

    #[track_caller]
    fn lines(&mut self, config: &str) -> String {
        let done = self.run(RunTest::new(), config);
        assert_eq!(done.result, Ok(()));
        text(&done)
    }

    /// Follows the directory, with one change after each listing. Returns the lines.
    fn follow(&mut self, changes: &[fn(&Path)], sleeps: u32) -> String {
        let test = changes.iter().copied().fold(RunTest::new(), |test, change| {
            let dir = self.dir().to_owned();
            test.then(move |_| change(&dir))
        });
        text(&self.run(test.sleeps(sleeps), FOLLOW))
    }
}

fn text(done: &RunDone) -> String {
    done.written.iter().map(|record| str::from_utf8(record.value()).unwrap()).collect::<Vec<_>>().join(" ")
}

fn append(dir: &Path, path: &str, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(dir.join(path))
        .unwrap()
        .write_all(bytes.as_ref())
        .unwrap();
}

fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes.as_ref()).unwrap();
    encoder.finish().unwrap()
}

fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

#[test]
fn files_are_read_by_name_and_rotated_ones_oldest_first() {
    let utf16: Vec<u8> = "\u{feff}7\r\n\u{1f600}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut logs = Logs::new(&[
        ("a/app.log", b"4\n"),
        ("a/app.log.1", b"\xef\xbb\xbf3"),
        ("a/app.log.10.gz", &gzip("1\n")),
        ("a/app.log.2.gz", &gzip("2\n")),
        ("a/skip.log", b"no\n"),
        ("b10/c/x.log", &utf16),
        ("b9.log", b"6\r\n"),
        ("b9.log-20260101", b"5\n"),
        ("empty.log", b""),
        ("other.txt", b"no\n"),
        (".hidden/x.log", b"no\n"),
    ]);
    let config = r#"{"pattern": "**/*.log*", "exclude": ["**/skip.*"]}"#;
    assert_eq!(logs.lines(config), "1 2 3 4 5 6 7 \u{1f600}");
    assert_eq!(logs.lines(config), "");
    let reason = logs.run(RunTest::new(), r#"{"pattern": "logs/*"}"#).result.unwrap_err();
    assert!(reason.reason().contains("no file matches \"logs/*\""), "{reason:?}");
}

#[test]
fn a_later_run_reads_only_what_is_new_under_any_name() {
    let mut logs =
        Logs::new(&[("app.log", b"1\n2"), ("same-a", b"x\n"), ("same-b", b"x\n"), ("z.gz", &gzip("g\n"))]);
    assert_eq!(logs.lines(ALL), "1 2 x x g");
    fs::remove_file(logs.dir().join("app.log")).unwrap();
    append(logs.dir(), "app.log.1.gz", gzip("1\n2\n3\n"));
    append(logs.dir(), "app.log", "4\n");
    append(logs.dir(), "same-c", "x\n");
    append(logs.dir(), "z.gz", gzip("h\n"));
    assert_eq!(logs.lines(ALL), "3 4 x h");
    assert_eq!(logs.lines(ALL), "");
}

#[test]
fn each_row_has_its_file_and_header_line_also_after_a_restart() {
    let config = r#"{"pattern": "*.csv", "header": true}"#;
    let mut logs =
        Logs::new(&[("a.csv", b"id,note\n1,\"two\nlines\"\n"), ("b.csv", b"note,id\n\"open,2\nx,3\n")]);
    assert_eq!(logs.lines(config), "1,\"two\nlines\" \"open,2 x,3");
    append(logs.dir(), "b.csv", "y,4\n");
    let row = Outgoing::new("y,4").header("line", "3").header("columns", "note,id").header("file", "b.csv");
    assert_eq!(logs.run(RunTest::new(), config).written, [row]);
}

#[test]
fn a_truncated_gzip_file_is_reported_and_continued_when_it_is_whole() {
    let whole = gzip(numbers(0..100_000));
    let (first, second) = whole.split_at(whole.len() / 2);
    let mut logs = Logs::new(&[("a.gz", first), ("b", b"b\n")]);
    let done = logs.run(RunTest::new(), ALL);
    let before = text(&done);
    assert!(done.result.unwrap_err().reason().starts_with("a.gz: the gzip file is truncated; correct"));
    assert_eq!(text(&logs.run(RunTest::new(), ALL)), "");
    append(logs.dir(), "a.gz", second);
    let all = format!("{} {} ", before.strip_suffix(" b").unwrap(), logs.lines(ALL));
    assert!(all == numbers(0..100_000).replace('\n', " "));
}

#[test]
fn a_followed_file_is_read_once_however_it_is_rotated() {
    let changes: &[fn(&Path)] = &[
        |dir| append(dir, "app.log", "2\n3"),
        |dir| fs::rename(dir.join("app.log"), dir.join("app.log.1")).unwrap(),
        |dir| append(dir, "app.log.1", "3\n"),
        |dir| append(dir, "app.log", "4\n"),
        // Compression, and the removal of the original.
        |dir| append(dir, "app.log.1.gz", &gzip("1\n2\n33\n")[..20]),
        |dir| append(dir, "app.log.1.gz", &gzip("1\n2\n33\n")[20..]),
        |dir| fs::remove_file(dir.join("app.log.1")).unwrap(),
        // A copy, after which the original is emptied.
        |dir| {
            ["app.log", "app.log.0"]
                .into_iter()
                .zip(["5\n", "4\n5\n"])
                .for_each(|(to, text)| append(dir, to, text))
        },
        |dir| fs::write(dir.join("app.log"), "6\nlast").unwrap(),
    ];
    assert_eq!(Logs::new(&[("app.log", b"1\n")]).follow(changes, 45), "1 2 33 4 5 6 last");
}

#[test]
fn a_large_followed_file_is_not_read_again_when_it_grows() {
    let mut logs = Logs::new(&[("big", numbers(0..100_000).as_bytes())]);
    let dir = logs.dir().to_owned();
    let test = RunTest::new().then(move |_| append(&dir, "big", "more\n"));
    let done = logs.run(test, FOLLOW);
    assert_eq!(
        done.written[100_000..],
        [Outgoing::new("more").header("line", "100000").header("file", "big")]
    );
    assert_eq!(done.counters["bytes_read"], fs::metadata(logs.dir().join("big")).unwrap().len());
}

#[test]
fn positions_are_kept_while_the_directory_is_empty() {
    let mut logs = Logs::new(&[("a", b"1\n"), ("b", b"2\n")]);
    let unmount: fn(&Path) = |dir| {
        fs::rename(dir.join("a"), dir.join(".a")).unwrap();
        fs::rename(dir.join("b"), dir.join(".b")).unwrap();
    };
    let mut changes = vec![unmount];
    changes.resize(150, |_| {});
    changes.push(|dir| append(dir, ".a", "3\n"));
    changes.push(|dir| fs::rename(dir.join(".a"), dir.join("a")).unwrap());
    changes.push(|dir| fs::rename(dir.join(".b"), dir.join("b")).unwrap());
    assert_eq!(logs.follow(&changes, 170), "1 2 3");
}

/// Returns a list of 3,000 rows. Those of two days differ only in one row in the middle.
fn stock(day: u32) -> String {
    (0..3000).map(|row| format!("{row}:{}\n", if row == 1500 { day } else { 0 })).collect()
}

fn joined(files: &[String]) -> String {
    files.concat().trim_end().replace('\n', " ")
}

/// Writes a file in place, with a time of its own even if the file system's clock is coarse.
fn write(dir: &Path, path: &str, bytes: impl AsRef<[u8]>, day: u64) {
    let mut file = fs::File::create(dir.join(path)).unwrap();
    file.write_all(bytes.as_ref()).unwrap();
    file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(day * 86_400)).unwrap();
}

/// Removes Monday's file from the listing. Its inode stays in use, because the ids of these tests are only inodes.
fn remove(dir: &Path) {
    fs::rename(dir.join("mon"), dir.join(".removed")).unwrap();
}

#[test]
fn a_new_or_replaced_file_is_read_whole() {
    let longer = |day| stock(day) + "more\n";
    for (is_removed, path, tuesday) in [
        (true, "tue", stock(2)),
        (true, "tue", stock(1)),
        (true, "tue", longer(1)),
        (true, "tue.gz", stock(2)),
        (true, "mon", stock(2)),
        (true, "mon", stock(1)),
        (false, "mon", stock(2)),
        (false, "mon", longer(2)),
    ] {
        let bytes = if path.ends_with(".gz") { gzip(&tuesday) } else { tuesday.clone().into_bytes() };
        let change = move |dir: &Path| {
            if is_removed {
                remove(dir);
            }
            write(dir, path, &bytes, 2);
        };
        let expected = joined(&[stock(1), tuesday]);
        let mut logs = Logs::new(&[("mon", stock(1).as_bytes())]);
        let monday = logs.lines(ALL);
        change(logs.dir());
        assert!(format!("{monday} {}", logs.lines(ALL)) == expected, "{path}, between runs");
        assert_eq!(logs.lines(ALL), "");
        let mut logs = Logs::new(&[("mon", stock(1).as_bytes())]);
        let dir = logs.dir().to_owned();
        let done = logs.run(RunTest::new().then(move |_| change(&dir)).sleeps(10), FOLLOW);
        assert!(text(&done) == expected, "{path}, followed");
    }
}

#[test]
fn only_a_file_with_a_related_name_continues_another() {
    for (old, new, lines) in [
        ("mon.csv", "tue.csv.gz", "1 2"),
        ("stock.mon.csv", "stock.tue.csv", "1 2"),
        ("stock-01.csv", "stock-02.csv.gz", "1 2"),
        ("app.log.1", "app.log.2.gz", "2"),
        ("app.1.log", "app.2.log.gz", "2"),
        ("app.log", "app-2026-01-02.log.gz", "2"),
        ("app.log", "app.1.log", "2"),
    ] {
        let mut logs = Logs::new(&[(old, b"1\n")]);
        assert_eq!(logs.lines(ALL), "1");
        append(logs.dir(), new, if new.ends_with(".gz") { gzip("1\n2\n") } else { b"1\n2\n".to_vec() });
        write(logs.dir(), old, "", 2);
        assert_eq!(logs.lines(ALL), lines, "{new}");
    }
}

#[test]
fn the_user_decides_on_a_file_that_may_be_new_or_rotated() {
    let replaced = |old: &str, new: &str| {
        let mut logs = Logs::new(&[(old, b"1\n")]);
        assert_eq!(logs.lines(ALL), "1");
        append(logs.dir(), new, gzip("1\n2\n"));
        fs::remove_file(logs.dir().join(old)).unwrap();
        logs
    };
    for (old, new) in [
        ("stock.csv", "stock-2.csv.gz"),
        ("stock.1.csv", "stock.2.csv.gz"),
        ("stock.csv", "stock.tue.gz"),
        ("stock", "stock-tue.gz"),
    ] {
        for (rotated, lines) in [(true, "2"), (false, "1 2")] {
            let mut logs = replaced(old, new);
            let done = logs.run(RunTest::new(), ALL);
            assert_eq!(text(&done), "");
            assert!(done.result.unwrap_err().reason().contains("set `rotated`"));
            assert_eq!(logs.lines(&format!(r#"{{"pattern": "*", "rotated": {rotated}}}"#)), lines, "{new}");
        }
    }
    for (old, new) in [("a.csv.1", "a.csv.2.gz"), ("syslog.1", "syslog.2.gz"), ("a.log", "a-0301.log.gz")] {
        assert_eq!(replaced(old, new).lines(ALL), "2", "{new}");
    }
    let pack: fn(&Path) = |dir| {
        append(dir, "stock.1.csv.gz", gzip("1\n2\n"));
        fs::remove_file(dir.join("stock.1.csv")).unwrap();
    };
    assert_eq!(Logs::new(&[("stock.1.csv", b"1\n")]).follow(&[pack], 12), "1 2");
}

#[test]
fn a_longer_file_at_a_path_that_was_missing_is_read_whole() {
    let create: fn(&Path) = |dir| write(dir, "mon", "1\n2\n", 2);
    assert_eq!(Logs::new(&[("mon", b"1\n")]).follow(&[remove, create], 10), "1 1 2");
    assert_eq!(Logs::new(&[("mon", b"1\n"), ("x", b"x\n")]).follow(&[remove, create], 10), "1 x 1 2");
    let mut logs = Logs::new(&[("mon", b"1\n")]);
    assert_eq!(logs.follow(&[remove], 3), "1");
    create(logs.dir());
    assert_eq!(logs.lines(ALL), "1 2");
    // As rsync does it, the path is never missing.
    write(logs.dir(), ".next", "1\n2\n3\n", 3);
    fs::rename(logs.dir().join(".next"), logs.dir().join("mon")).unwrap();
    assert_eq!(logs.lines(ALL), "3");
}

#[test]
fn a_file_that_changes_back_is_read_again_and_a_touched_one_is_not() {
    let changes: &[fn(&Path)] =
        &[|dir| write(dir, "a", "2\n", 2), |dir| write(dir, "a", "1\n", 3), |dir| write(dir, "a", "1\n", 4)];
    assert_eq!(Logs::new(&[("a", b"1\n")]).follow(changes, 10), "1 2 1");
}

#[test]
fn a_change_in_a_large_file_that_keeps_growing_is_found() {
    fn large(middle: &str, end: &str) -> String {
        let half = format!("{}\n", "x".repeat(9999)).repeat(100);
        format!("{half}{middle}\n{half}{end}")
    }
    let changes: &[fn(&Path)] =
        &[|dir| append(dir, "a", "1\n"), |dir| write(dir, "a", large("new", "1\n2\n"), 2)];
    let lines = Logs::new(&[("a", large("old", "").as_bytes())]).follow(changes, 10);
    assert!(lines.ends_with(&joined(&[large("new", "1\n2\n")])));
}

#[test]
fn a_rotation_between_runs_repeats_nothing() {
    let mut logs = Logs::new(&[("app.log", b"1\n")]);
    assert_eq!(logs.lines(ALL), "1");
    write(logs.dir(), "app-monday.log", "1\n2\n", 1);
    write(logs.dir(), "app.log", "3\n", 2);
    assert_eq!(logs.lines(ALL), "2 3");
    append(logs.dir(), "app.log", "4\n");
    fs::rename(logs.dir().join("app.log"), logs.dir().join("tuesday")).unwrap();
    assert_eq!(logs.lines(ALL), "4");
}

#[test]
fn a_position_without_checksums_continues_and_gets_them() {
    let mut logs = Logs::new(&[("a.1.gz", &gzip("1\n2\n3\n")), ("b", numbers(0..2000).as_bytes())]);
    logs.1 = Some(b"files 1\n\x04\x2e\x01\x2b\xe8\x46\xb6\x45\x94\xac\xac\x42\x10".to_vec());
    assert_eq!(logs.lines(ALL), "3");
    let changed = numbers(0..2000).replace("1000", "last");
    write(logs.dir(), "b", &changed, 2);
    assert!(logs.lines(ALL) == joined(&[changed]));
}

#[test]
fn a_position_has_room_for_the_most_files() {
    let origin = Some(origin::Origin { path: 1, id: 2, version: 3, stem: 4 });
    let mark = |file| {
        mark::Head::new(b"").mark(&line_records::Trail { offset: file * 100_000, ..Default::default() })
    };
    for (count, kept) in [(3000, origin), (mark::FILES_MAX as u64, None)] {
        let position = mark::encode((0..count).map(|file| (mark(file), origin)).collect()).unwrap();
        assert!(mark::decode(&position).unwrap().into_iter().eq((0..count).map(|file| (mark(file), kept))));
    }
}

#[test]
fn json_gives_the_same_records_in_each_layout() {
    let files: &[(&str, &[u8])] = &[
        ("a", b"\xef\xbb\xbf\r\n{\"n\":1}\r\n \r\n"),
        ("b.gz", &gzip("[{\"n\": 2}, {\"n\": 3}]")),
        ("c", b"[\n {\n  \"n\": 4\n }\n]\n\n"),
        ("d.json", b"[5, 6]"),
        ("e", b"[{}]\n[7]\n"),
    ];
    let expected = r#"{"n":1} {"n":2} {"n":3} {"n":4} 5 6 [{}] [7]"#;
    let mut logs = Logs::new(files);
    assert_eq!(logs.follow(&[], 1), expected);
    assert_eq!(logs.lines(ALL), "");
    assert_eq!(Logs::new(files).lines(ALL), expected);
    assert_eq!(Logs::new(&files[3..4]).lines(r#"{"pattern": "*", "json": false}"#), "[5, 6]");
}

#[test]
fn a_large_truncated_array_is_reported_and_continued_when_it_is_whole() {
    let elements: Vec<String> = (0..3000).map(|n| format!(r#"{{"n":"{n:0400}"}}"#)).collect();
    let whole = format!("[{}]", elements.join(", "));
    let (first, second) = whole.split_at(1_100_000);
    let mut logs = Logs::new(&[("a", first.as_bytes())]);
    let done = logs.run(RunTest::new(), ALL);
    let before = text(&done);
    assert!(done.result.unwrap_err().reason().starts_with("a: the JSON is truncated"));
    append(logs.dir(), "a", second);
    assert!(format!("{before} {}", logs.lines(ALL)) == elements.join(" "));
}

#[test]
fn the_source_stops_before_a_long_line_and_continues_there() {
    let mut logs = Logs::new(&[("a", b"1\n23456\n7\n")]);
    let done = logs.run(RunTest::new(), r#"{"pattern": "*", "max_line_bytes": 4}"#);
    assert_eq!(text(&done), "1");
    assert!(done.result.unwrap_err().reason().contains("line 1 has 5 bytes"));
    assert_eq!(logs.lines(ALL), "23456 7");
}

#[test]
fn a_changed_file_can_be_an_error() {
    let config = r#"{"pattern": "*", "read_again": false}"#;
    let mut logs = Logs::new(&[("a", b"1\n2\n")]);
    assert_eq!(logs.lines(config), "1 2");
    write(logs.dir(), "a", "1\n3\n", 2);
    for _ in 0..2 {
        let done = logs.run(RunTest::new(), config);
        assert!(done.written.is_empty() && done.result.unwrap_err().reason().contains("`read_again"));
    }
    write(logs.dir(), "a", "1\n2\n4\n", 3);
    assert_eq!(logs.lines(config), "4");
}
