//! Runs the plugin on files that change while it waits.

use millstream_sdk::testing::{RunDone, RunTest};

use super::*;

/// Enough checks for the plugin to leave a renamed file.
const CHECKS: u32 = 10;

fn run(test: RunTest, config: &str) -> RunDone {
    let config: Config = serde_json::from_str(config).unwrap();
    test.source(|source| file_lines(source, &config))
}

fn lines(done: &RunDone) -> Vec<&str> {
    assert_eq!(done.result, Ok(()));
    done.written.iter().map(|message| str::from_utf8(message.value()).unwrap()).collect()
}

const FOLLOW: &str = r#"{"file": "f", "follow": true}"#;

#[test]
fn whole_lines_are_sent_and_the_position_is_saved() {
    let test = RunTest::new().file("f", "head\na\r\nb\npart").sleeps(1);
    let done = run(test, r#"{"file": "f", "follow": true, "skip_lines": 1}"#);
    assert_eq!(lines(&done), ["a", "b"]);
    let position = done.position.unwrap();
    assert!(position.starts_with(b"10 3 "), "{position:?}");
    // Older releases saved no checksum.
    for position in [position, b"10 3".to_vec(), b"10 3 d66043882033e1b1".to_vec()] {
        let test = RunTest::new().file("f", "head\na\r\nb\npart c\nd").position(position);
        assert_eq!(lines(&run(test, r#"{"file": "f", "skip_lines": 1}"#)), ["part c", "d"]);
    }
}

/// Regression: after a rotation, no more lines were sent, or only lines from the middle of the new file on. The plugin
/// continued at the old offset in whatever file had the name. So it keeps the file open, and identifies it by the bytes
/// that it has read.
#[test]
fn a_renamed_file_is_read_to_its_end_before_the_new_one() {
    let test = RunTest::new().file("f", "1\n2\n").then(|files| {
        files.rename("f", "f.1");
        files.append("f.1", "3\n");
    });
    let test = test.then(|files| files.create("f", "")).then(|files| {
        files.append("f.1", "4\nfive");
        files.create("f", "a longer line than all before\n7\n");
    });
    assert_eq!(
        lines(&run(test.sleeps(CHECKS), FOLLOW)),
        ["1", "2", "3", "4", "five", "a longer line than all before", "7"]
    );
}

/// Symptom: all lines of a file were missing if two rotations came within a second. Cause: after the old file, the plugin
/// opened the one that had the name by then. Fix: it keeps the first new file open.
#[test]
fn a_file_is_read_even_if_it_is_renamed_before_its_turn() {
    let rotate = |lines: &'static str| {
        move |files: &mut millstream_sdk::testing::Files| {
            files.rename("f", "f.1");
            files.create("f", lines);
        }
    };
    let test = RunTest::new().file("f", "1\n").then(rotate("2\n3\n")).then(rotate("4 is the last\n"));
    assert_eq!(lines(&run(test.sleeps(3 * CHECKS), FOLLOW)), ["1", "2", "3", "4 is the last"]);
}

#[test]
fn an_emptied_file_is_read_from_its_beginning() {
    for later in ["4\n", "40\n50\n60\n70\n"] {
        let empty = move |files: &mut millstream_sdk::testing::Files| {
            files.truncate("f");
            files.append("f", later);
        };
        let done = run(RunTest::new().file("f", "1\n2\n3\n").then(empty).sleeps(2), FOLLOW);
        assert_eq!(lines(&done).join("\n"), format!("1\n2\n3\n{}", later.trim_end()));
    }
}

/// Only the copy has the lines that were written between the last check and the rotation.
#[test]
fn the_rest_of_a_copy_is_read_first() {
    let config = r#"{"file": "f", "rotated": "old", "follow": true}"#;
    let rotate = |files: &mut millstream_sdk::testing::Files| {
        files.create("old", "1\n2\n3\n");
        files.truncate("f");
        files.append("f", "4\n");
    };
    let test = RunTest::new().file("old", "0\n").file("f", "1\n2\n").then(rotate).sleeps(CHECKS);
    let done = run(test, config);
    assert_eq!(lines(&done), ["1", "2", "3", "4"]);
    // The same, but the rotation happens while the plugin does not run.
    let test = RunTest::new().file("old", "").file("f", "1\n2\n").sleeps(1);
    let position = run(test, config).position.unwrap();
    let test = RunTest::new().file("old", "1\n2\n3\n").file("f", "4\n5").position(position);
    assert_eq!(lines(&run(test, r#"{"file": "f", "rotated": "old"}"#)), ["3", "4", "5"]);
}

/// Regression: a line over 256 KiB stopped the source for good. So it is cut or dropped.
#[test]
fn a_long_line_is_cut_or_dropped_on_request() {
    let long = "x".repeat(600_000);
    let text = format!("a\n{long}\nb\n");
    let done = run(RunTest::new().file("f", text.as_str()), r#"{"file": "f"}"#);
    assert_eq!(lines(&done), ["a", long.as_str(), "b"]);
    let cut = r#"{"file": "f", "max_line_bytes": 300000, "long_lines": "cut"}"#;
    let done = run(RunTest::new().file("f", text.as_str()), cut);
    assert_eq!(lines(&done), ["a", &long[..300_000], "b"]);
    let expect = Outgoing::new(&long[..300_000]).header("line", "1").header("cut-from-bytes", "600000");
    assert!(done.written[1] == expect);
    let rejected = run(RunTest::new().file("f", text), &cut.replace("cut", "reject"));
    assert_eq!((lines(&rejected), rejected.counters["long_lines"]), (vec!["a", "b"], 1));
}

#[test]
fn a_table_has_a_header_and_line_breaks_in_quotes() {
    let text = "\u{feff}id,note\r\n1,plain\r\n2,\"first\r\nsecond\"\r\n3,\"said \"\"hi\"\"\"\r\n";
    let config = r#"{"file": "f", "header": true, "quotes": true}"#;
    let done = run(RunTest::new().file("f", text), config);
    assert_eq!(lines(&done), ["1,plain", "2,\"first\r\nsecond\"", "3,\"said \"\"hi\"\"\""]);
    assert_eq!(done.written[0], Outgoing::new("1,plain").header("line", "1").header("columns", "id,note"));
    // A source that resumes in the middle still has the header.
    let test = RunTest::new().file("f", format!("{text}4,\"open\n5,x\n")).position(done.position.unwrap());
    let done = run(test, config);
    assert_eq!(lines(&done), ["4,\"open", "5,x"]);
    assert_eq!(done.written[1], Outgoing::new("5,x").header("line", "5").header("columns", "id,note"));
}

#[test]
fn an_unreadable_file_or_position_is_reported() {
    let reason = |test: RunTest, config| run(test, config).result.unwrap_err().reason().to_owned();
    let utf16 = b"\xff\xfea\0\n\0".to_vec();
    assert!(reason(RunTest::new().file("f", utf16), r#"{"file": "f"}"#).contains("UTF-16"));
    for packed in [&b"\x1f\x8b\x08\0\n"[..], b"PK\x03\x04\x14\0"] {
        assert!(reason(RunTest::new().file("f", packed), r#"{"file": "f"}"#).contains("compressed"));
    }
    let other = run(RunTest::new().file("f", "a\n10%\r20%"), r#"{"file": "f", "skip_lines": 2}"#);
    assert_eq!(other.result, Ok(()), "the file has line feeds");
    let foreign = RunTest::new().file("f", "a\n").position("here");
    assert!(reason(foreign, r#"{"file": "f"}"#).contains("not written by this plugin"));
    let none = r#"{"file": "f", "max_line_bytes": 0}"#;
    assert!(reason(RunTest::new().file("f", ""), none).contains("`max_line_bytes` is 0"));
}

#[test]
fn the_first_line_after_skipped_and_blank_ones_is_marked() {
    let done =
        run(RunTest::new().file("f", "Sales\n\n2025,2026\n1,2\n"), r#"{"file": "f", "skip_lines": 1}"#);
    let first = Outgoing::new("2025,2026").header("line", "2").header("csv-first", "");
    assert_eq!(done.written[1..], [first, Outgoing::new("1,2").header("line", "3")]);
}

#[test]
fn lines_may_end_with_a_carriage_return_alone() {
    let done = run(RunTest::new().file("f", "a,b\r1,\"2\n3\"\r4,5\r"), r#"{"file": "f", "header": true}"#);
    assert_eq!(lines(&done), ["1,\"2\n3\"", "4,5"]);
    assert_eq!(done.written[1], Outgoing::new("4,5").header("line", "2").header("columns", "a,b"));
    assert_eq!(lines(&run(RunTest::new().file("f", "a\rb\r"), r#"{"file": "f"}"#)), ["a", "b"]);
}

#[test]
fn each_line_of_a_table_has_the_header_line_below_its_title() {
    let report = || RunTest::new().file("f", "Stations, March\n\nLat , LON ,\n35.01,135.77,\n");
    let row = || Outgoing::new("35.01,135.77,").header("line", "3");
    let done = run(report(), r#"{"file": "f"}"#);
    let title = Outgoing::new("Stations, March").header("line", "0").header("csv-header", "Lat , LON ,");
    assert_eq!(done.written[0], title.header("csv-title", ""));
    assert_eq!(done.written[3], row().header("csv-header", "Lat , LON ,"));
    assert_eq!(run(report(), r#"{"file": "f", "skip_lines": 3}"#).written, done.written[3..]);
    assert_eq!(
        run(report(), r#"{"file": "f", "header": true}"#).written,
        [row().header("columns", "Lat , LON ,")]
    );
    assert_eq!(run(report(), r#"{"file": "f", "header": false}"#).written[3], row());
}

#[test]
fn a_second_header_line_counts_from_there_on_and_after_a_restart() {
    let (config, text) = (r#"{"file": "f", "header": true}"#, "lat,lon\n1,2\nlon,lat\n2,1\n");
    let row = |text: &str, line: &str, header: &str| {
        Outgoing::new(text).header("line", line).header("columns", header)
    };
    let done = run(RunTest::new().file("f", text), config);
    assert_eq!(done.written, [row("1,2", "1", "lat,lon"), row("2,1", "3", "lon,lat")]);
    let test = RunTest::new().file("f", format!("{text}4,3\n")).position(done.position.unwrap());
    assert_eq!(run(test, config).written, [row("4,3", "4", "lon,lat")]);
}

#[test]
fn the_header_line_of_a_file_that_grows_is_found() {
    let test = RunTest::new().file("f", "").then(|files| files.append("f", "lon,lat\n"));
    let done = run(test.then(|files| files.append("f", "2,1\n")).sleeps(3), FOLLOW);
    assert_eq!(done.written[1], Outgoing::new("2,1").header("line", "1").header("csv-header", "lon,lat"));
}

/// Returns a list of 3,000 rows. Those of two days differ only in one row in the middle.
fn stock(day: u32) -> String {
    (0..3000).map(|row| format!("{row}:{}\n", if row == 1500 { day } else { 0 })).collect()
}

#[test]
fn a_replaced_file_is_read_whole() {
    let once = r#"{"file": "f"}"#;
    // The position of an older release gets its checksum even if there is no new line.
    let old = RunTest::new().file("f", stock(1)).position(format!("{} 3000", stock(1).len()));
    let position = run(old, once).position.unwrap();
    for tuesday in [stock(2), stock(2) + "more\n"] {
        let done = run(RunTest::new().file("f", tuesday.as_str()).position(position.clone()), once);
        assert!(lines(&done).into_iter().eq(tuesday.lines()));
        for is_in_place in [true, false] {
            let text = tuesday.clone();
            let test = RunTest::new().file("f", stock(1)).then(move |files| {
                if is_in_place {
                    files.truncate("f");
                } else {
                    files.rename("f", "removed");
                    files.create("f", "");
                }
                files.append("f", text.as_str());
            });
            let done = run(test.sleeps(CHECKS), FOLLOW);
            assert!(lines(&done).into_iter().eq(stock(1).lines().chain(tuesday.lines())), "{is_in_place}");
        }
    }
}

#[test]
fn json_gives_the_same_records_in_each_layout_and_after_a_restart() {
    for text in ["\n{\"a\":[1]}\n \n{}\n\n", "[\n {\n  \"a\": [1]\n },\n {}\n]\n", "[{\"a\": [1]}, {}]"] {
        for end in 0..=text.len() {
            let first = run(RunTest::new().file("f", &text[..end]).sleeps(1), FOLLOW);
            let test = first.position.clone().into_iter().fold(RunTest::new(), RunTest::position);
            let second = run(test.file("f", text), r#"{"file": "f"}"#);
            assert_eq!(
                [lines(&first), lines(&second)].concat(),
                [r#"{"a":[1]}"#, "{}"],
                "{:?}",
                &text[..end]
            );
        }
    }
    let truncated = run(RunTest::new().file("f", "[\n{},"), r#"{"file": "f"}"#);
    assert!(truncated.result.unwrap_err().reason().contains("truncated"));
}

#[test]
fn the_source_stops_before_a_long_line_and_continues_there() {
    for text in ["a\nlong line\nb\n", "a\nlong line"] {
        let first = run(RunTest::new().file("f", text), r#"{"file": "f", "max_line_bytes": 4}"#);
        assert!(first.result.unwrap_err().reason().contains("line 1 has 9 bytes"));
        assert_eq!(first.written.len(), 1);
        let second =
            run(RunTest::new().file("f", text).position(first.position.unwrap()), r#"{"file": "f"}"#);
        assert_eq!(second.written[0], Outgoing::new("long line").header("line", "1"));
    }
}

#[test]
fn a_changed_file_can_be_an_error() {
    let config = r#"{"file": "f", "read_again": false}"#;
    let position = run(RunTest::new().file("f", "a\nb\n"), config).position.unwrap();
    let done = run(RunTest::new().file("f", "a\nc\n").position(position), config);
    assert!(done.written.is_empty() && done.result.unwrap_err().reason().contains("`read_again"));
}
