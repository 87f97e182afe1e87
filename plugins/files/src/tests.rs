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
    assert!(done.result.unwrap_err().reason().starts_with("a.gz: the gzip file is truncated; repair"));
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
        fs::remove_file(dir.join("a")).unwrap();
        fs::remove_file(dir.join("b")).unwrap();
    };
    let mut changes = vec![unmount];
    changes.resize(150, |_| {});
    changes.push(|dir| append(dir, "a", "1\n3\n"));
    changes.push(|dir| append(dir, "b", "2\n"));
    assert_eq!(logs.follow(&changes, 170), "1 2 3");
}
