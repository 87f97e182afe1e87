//! Tests of the plugin: records, configuration, mistakes and limits.

mod like_jq;
mod options;

use millstream_sdk::testing::{Harness, Input, Outcome};
use serde_json::json;

use super::Jq;

fn run_with<I: Into<Input>>(config: serde_json::Value, records: impl IntoIterator<Item = I>) -> Outcome {
    Harness::<Jq>::new(&config.to_string()).unwrap().topic("orders").partition(3).run(records).unwrap()
}

fn run<I: Into<Input>>(program: &str, records: impl IntoIterator<Item = I>) -> Outcome {
    run_with(json!({"program": program}), records)
}

fn values(outcome: &Outcome) -> Vec<String> {
    outcome.outputs.iter().map(|output| output.text()).collect()
}

/// Returns the reason for which a record is rejected, without any output.
#[track_caller]
fn rejection(program: &str, record: impl Into<Input>) -> String {
    let outcome = run(program, [record]);
    assert_eq!((outcome.outputs.len(), outcome.rejected.len()), (0, 1), "{program}");
    outcome.rejected[0].reason.clone()
}

#[test]
fn a_record_that_is_not_changed_keeps_its_bytes() {
    let record = "{ \"a\" : 1E+400,\r\n \"b\": [\"\\u0061\"] }\n";
    for program in
        [".", "select(.a > 1)", "select(.b[] == \"a\")", "if .c then 1 end", "emit({topic: \"t\"})"]
    {
        let outcome = run(program, [record]);
        assert_eq!(values(&outcome), [record], "{program}");
        assert!(outcome.outputs[0].unchanged, "{program}");
    }
    assert_eq!(values(&run(".c = 1", [record])), [r#"{"a":1E+400,"b":["\u0061"],"c":1}"#]);
    assert_eq!(values(&run("select(.a)", ["\u{feff}{\"a\": \" \\\" \"}"])), [r#"{"a":" \" "}"#]);
}

#[test]
fn simple_selects_do_not_need_the_interpreter() {
    let decide = |program: &str| {
        let selection = crate::Program::compile(program, &["$min"]).unwrap().selection;
        selection?.decide(br#"{"a": {"b": [5]}, "s": "xy"}"#, &[5.0.into()])
    };
    assert_eq!(decide(r#"select(.a.b[0] >= $min and (.s | test("^x"))) | select(has("a"))"#), Some(true));
    assert_eq!(decide(r#"select((.s | IN("a", "b")) or .c.d != null)"#), Some(false));
    assert_eq!(decide("select(.s.t)"), None);
}

#[test]
fn long_lists_and_tables_can_be_written_in_the_program() {
    let list = |item: fn(usize) -> String| (0..5000).map(item).collect::<Vec<_>>().join(", ");
    let program = format!(
        "select(IN({})) | {{{}}}[tostring]",
        list(|n| n.to_string()),
        list(|n| format!("\"{n}\": -{n}"))
    );
    assert_eq!(values(&run(&program, ["4999", "5000"])), ["-4999"]);
}

#[test]
fn a_program_reads_the_parts_of_a_record_and_its_arguments() {
    let record =
        Input::value("1").key("k").header("a", "1").header("a", "2").null_header("n").header("b", [0xff]);
    let config = json!({
        "program": "[$key, $headers, $topic, $partition, $offset, $time, $min, $ARGS.named.min]",
        "args": {"unused": 1, "min": {"n": 5}},
    });
    let outcome = run_with(config, [record.timestamp(1_700_000_000_123), Input::value("1")]);
    assert_eq!(
        values(&outcome),
        [
            r#"["k",{"a":"2","n":null,"b":"�"},"orders",3,0,1700000000123,{"n":5},{"n":5}]"#,
            r#"[null,{},"orders",3,1,0,{"n":5},{"n":5}]"#,
        ]
    );
    assert!(rejection("$key", Input::value("1").key([0xff])).contains("not UTF-8"));
    assert_eq!(run(". + 1", [Input::value("1").key([0xff])]).outputs[0].key, Some(vec![0xff]));
}

#[test]
fn emit_sets_the_parts_of_its_own_output() {
    let record = Input::value(r#"{"id": 7}"#).key("k").header("old", "1").header("bin", [0xff]).timestamp(5);
    let program = r#"
        def route($topic): emit({$topic, key: .id, time: "1970-01-01T01:00:01+01:00"});
        route("a"), .id, emit({value: [.id], key: null, time: 9, headers: ($headers + {old: null, new: 2})}),
        emit({tombstone: true, headers: null})"#;
    let outcome = run(program, [record]);
    let outputs = outcome.outputs.iter();
    let parts: Vec<_> =
        outputs.map(|o| (o.topic.as_deref(), o.key.as_deref(), o.value.as_deref(), o.timestamp)).collect();
    let bytes = |text: &'static str| Some(text.as_bytes());
    assert_eq!(
        parts,
        [
            (Some("a"), bytes("7"), bytes(r#"{"id": 7}"#), 1000),
            (None, bytes("k"), bytes("7"), 5),
            (None, None, bytes("[7]"), 9),
            (None, bytes("k"), None, 5),
        ]
    );
    assert_eq!(outcome.outputs[1].headers.len(), 2);
    assert_eq!(
        outcome.outputs[2].headers,
        [("bin".into(), Some(vec![0xff])), ("new".into(), Some(b"2".to_vec()))]
    );
    assert_eq!(outcome.outputs[3].headers, []);
    for parts in [
        "{topic: null}",
        "{topic: \"a b\"}",
        "{time: null}",
        "{time: -1}",
        "{time: nan}",
        "{headers: 1}",
        ".",
    ] {
        rejection(&format!("1, emit({parts})"), r#"{"typo": 1}"#);
    }
}

#[test]
fn raw_text_is_read_and_written() {
    let with = |program: &str, raw_input: bool, raw_output: bool, record: &str| {
        values(&run_with(
            json!({"program": program, "raw_input": raw_input, "raw_output": raw_output}),
            [record],
        ))
    };
    assert_eq!(with(".", true, false, "a \"b\""), [r#""a \"b\"""#]);
    assert_eq!(with("select(test(\"a\")), split(\" \")", true, true, "a b"), ["a b", r#"["a","b"]"#]);
    assert_eq!(with(".", false, true, r#""a\tb""#), ["a\tb"]);
    assert_eq!(with("select(true)", true, false, "{}"), ["\"{}\""]);
}

#[test]
fn tombstones_stay_tombstones_and_null_is_not_one() {
    let with = |program: &str, tombstones: Option<&str>| {
        let outcome =
            run_with(json!({"program": program, "tombstones": tombstones}), [Input::null().key("k")]);
        let outputs = outcome.outputs.iter().map(|output| (output.key_text(), output.value.is_some()));
        (outputs.collect::<Vec<_>>(), outcome.rejected.len())
    };
    assert_eq!(with("select(.a) | emit({time: 1})", None), (vec![("k".into(), false)], 0));
    assert_eq!(with("emit({key: .id})", None), (vec![], 1));
    assert_eq!(with("emit({key: .id})", Some("keep")), (vec![("k".into(), false)], 0));
    assert_eq!(with(".", Some("drop")), (vec![], 0));
    assert_eq!(with(".", Some("reject")), (vec![], 1));
    assert_eq!(
        with("emit({key: ($key + \"2\")}), {}", Some("run")),
        (vec![("k2".into(), false), ("k".into(), true)], 0)
    );
    assert_eq!(values(&run(".a", ["{}"])), ["null"]);
}

#[test]
fn a_value_that_is_not_json_rejects_only_its_record() {
    let deep = format!("{{\"b\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    let bad: [&[u8]; 9] = [
        b"",
        b"text",
        b"{\"a\":1} {}",
        b"{\"a\":1,\"b\":NaN}",
        b"{\"a\":1,\"b\":\"\xff\"}",
        b"{\"a\":1,\"b\":[01]}",
        b"{1:2}",
        b"\"\\x\"",
        deep.as_bytes(),
    ];
    for program in ["select(.a == 1)", "select(true)", ".a"] {
        let records = bad.into_iter().chain([&b"{\"a\":1}"[..]]).map(Input::value);
        let outcome = run(program, records);
        assert_eq!((outcome.rejected.len(), outcome.outputs.len()), (bad.len(), 1), "{program}");
        assert!(outcome.rejected[1].reason.ends_with("set `raw_input: true`"));
        assert!(outcome.rejected[8].reason.contains("nested more than 128 levels"));
    }
    assert_eq!(values(&run(".a + \"\"", [r#"{"a": "\ud800x"}"#])), ["\"\u{fffd}x\""]);
}

#[test]
fn loops_and_large_values_end_with_an_error_that_cannot_be_caught() {
    for (program, reason) in [
        ("def f: f; f", "more than 1000 steps"),
        ("[repeat(1)]", "more than 1000 steps"),
        ("until(false; .)", "more than 1000 steps"),
        ("last(range(infinite))", "more than 1000 steps"),
        ("recurse(.)", "more than 1000 steps"),
        ("reduce range(300) as $i (0; [.])", "nested more than 256 levels"),
        ("setpath([range(300) | 0]; 1)", "nested more than 256 levels"),
        ("\"x\" * 1e12", "text of more than"),
        (".[1e12] = 1", "array of more than"),
        ("reduce range(60) as $i (\"x\"; . + .)", "text of more than"),
    ] {
        let outcome =
            run_with(json!({"program": format!("1, try ({program}) catch 2"), "steps_max": 1000}), ["null"]);
        assert_eq!(outcome.outputs, [], "{program}");
        assert!(outcome.rejected[0].reason.contains(reason), "{program}: {:?}", outcome.rejected);
    }
    assert!(rejection("def f: 1 + f; f", "1").contains("recurses too deeply"));
    assert_eq!(rejection("\"too old\\n\" | halt_error", "1"), "too old");
    assert_eq!(run("if . then repeat(1) | empty end", ["true", "false"]).outputs.len(), 1);
}

#[test]
fn mistakes_have_their_line_and_column() {
    for (program, expected) in [
        (".a |\n  selct(.b)", "program:2:3: the function selct/1 is not defined"),
        ("\"é\" | sub(\"a\", \"b\")", "program:1:7: the function sub/1 is not defined: use sub/2 or sub/3"),
        ("{a: (.b}", "program:1:8: expected: closing parenthesis"),
        (".a | [1,\n 2\n", "program:1:6: this [ is not closed"),
        (".a |\n", "program:1:5: unexpected end of the program"),
        ("", "program:1:1: unexpected end of the program"),
        ("if . then 1", "program:1:12: unexpected end of the program"),
        ("select(.a == 'b')", "program:1:14: unexpected ': write texts in double quotes"),
        (".a .b c", "program:1:7: unexpected c"),
        ("1 + $mni", "program:1:5: $mni is not defined"),
        ("$ENV.HOME", "program:1:1: $ENV is not available"),
        ("[inputs]", "program:1:2: inputs is not available"),
        ("import \"a\" as a; 1", "program:1:1: modules are not available"),
        ("test(\"a(?=b)\")", "program:1:7: the regular expression \"a(?=b)\" can't be used"),
        ("test(\"(a{999}){999}\")", "program:1:7: the regular expression \"(a{999}){999}\" can't be used"),
        ("emit({kye: 1})", "program:1:7: emit has no \"kye\""),
        ("emit({key: 1}) | .a", "program:1:1: emit writes a record"),
        ("def f: emit({}); [f]", "program:1:19: f writes a record"),
        (&"(".repeat(5000), "program:1:101: more than 100 brackets"),
    ] {
        let error = Harness::<Jq>::new(&json!({"program": program}).to_string()).err().expect(program);
        assert!(error.reason().starts_with(expected), "{program}: {}", error.reason());
    }
}

/// The manual lists these.
#[test]
fn differences_from_jq_are_deliberate() {
    for (program, expected) in [
        ("1e3", "1e3"),
        ("\"é,\" | index(\",\")", "1"),
        ("\"2026-03-01T12:00:00.5+02:00\" | fromdate", "1772359200.5"),
        ("\" a \" | trim", "\"a\""),
    ] {
        assert_eq!(values(&run(program, ["null"])), [expected], "{program}");
    }
}

#[test]
fn a_program_for_an_array_does_not_take_an_element_for_the_array() {
    let element = || Input::value(r#"{"a":[7],"n":1}"#).header(millstream_csv::ELEMENT, "");
    let for_arrays = [".[] | .n", ".[]?.n", "def f: .n; . | .[] | f", ".[] as $x | $x.n"];
    let for_elements = [".n", ".a | length", ".a |= length | .a", r#"if type == "array" then .[] end | .n"#];
    for program in for_arrays.into_iter().chain(for_elements) {
        let outcome = run(program, [element()]);
        assert_eq!(values(&outcome), ["1"], "{program}");
        assert!(outcome.outputs[0].headers.is_empty(), "{program}");
    }
    for program in ["length", "{n: length}", "map(.) | add", "[.[]]", ".[0]", "reduce .[] as $x (0; . + 1)"] {
        assert!(rejection(program, element()).contains("takes a whole array"), "{program}");
    }
    assert_eq!(values(&run(".[]", [r#"{"n":1}"#])), ["1"]);
}

#[test]
fn a_program_gets_the_whole_array_only_if_no_element_is_missing() {
    for (marks, outputs, rejected) in [
        ("0/2/14 1/2/14 0/1/7", &["2", "1"][..], 0),
        ("0/3/21 1/3/21", &[], 2),
        ("0/3/21 2/3/21 0/1/7", &["1"], 2),
        ("0/2/14 1/2/15", &[], 2),
        ("0/0/0 0/99999999999/1", &[], 2),
    ] {
        let element = |mark| Input::value(r#"{"n":1}"#).header(millstream_csv::ELEMENT, mark);
        let outcome = run("map(.n) | add", marks.split(' ').map(element));
        assert_eq!(values(&outcome), outputs, "{marks}");
        assert_eq!(outcome.rejected.len(), rejected, "{marks}");
    }
}

#[test]
fn elements_that_are_arrays_are_not_joined() {
    let element = |mark: &'static str| Input::value("[1,2,3]").header(millstream_csv::ELEMENT, mark);
    assert_eq!(values(&run("length", ["0/2/14", "1/2/14"].map(element))), ["3", "3"]);
}

#[test]
fn json_lacks_the_row_that_was_taken_for_a_header_line() {
    let mut harness = Harness::<Jq>::new(r#"{"program": "{city: .[3:]}", "raw_input": true}"#).unwrap();
    let outputs = harness.run([Input::value("Bo,Oslo").header("csv-header", "Al,Rome")]).unwrap().outputs;
    assert_eq!(outputs[0].text(), r#"{"city":"Oslo"}"#);
    assert!(outputs[0].headers.is_empty());
}
