//! `plan` says what `apply` does, for files, variables, topics and directories.

use std::os::unix::fs::symlink;

use super::*;

const SHOP: &str = "pipeline: shop
topics:
  in: {partitions: ${N:-1}, config: {retention.ms: ${KEEP:-7d}}}
  out: {partitions: 1}
  copies: {partitions: 1}
stages:
  keep: {from: in, to: out, plugin: builtin:filter, config: {field: n, gte: ${MIN:-2}}}
  copy: {from: in, to: copies, parallelism: ${TASKS:-1}}
  same: {from: out, to: copies}
";

fn run(node: &Node, command: &str, path: &Path, more: &str) -> Ended {
    let path = text(path);
    admin(node, &[vec![command, &path], more.split_whitespace().collect()].concat())
}

/// Plans a file and applies it. Checks that `apply` has done what the plan says, and returns both.
#[track_caller]
fn plan_and_apply(node: &Node, file: &Path, more: &str) -> (Value, Value) {
    let plan = succeed(&run(node, "plan", file, &format!("--json {more}")))["pipelines"][0].clone();
    let done = succeed(&run(node, "apply", file, &format!("--json {more}")));
    for (list, action, field) in [
        ("topics", "create", "created_topics"),
        ("topics", "change", "updated_topics"),
        ("parts", "start", "started"),
        ("parts", "restart", "restarted"),
        ("parts", "swap", "swapped"),
        ("parts", "unchanged", "unchanged"),
        ("parts", "paused", "paused"),
        ("parts", "remove", "removed"),
    ] {
        let planned = plan[list].as_array().into_iter().flatten().filter(|of| of["action"] == action);
        let planned: Value = planned.map(|of| of["name"].clone()).collect();
        assert_eq!(names(&planned), names(&done[field]), "{field}: {plan:#}\n{done:#}");
    }
    (plan, done)
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|of| of["name"] == name).unwrap_or(&Value::Null)
}

#[track_caller]
fn check_has(text: &str, expected: &[&str]) {
    assert!(expected.iter().all(|expected| text.contains(expected)), "{expected:#?} in\n{text}");
}

fn send_numbers(node: &Node, numbers: std::ops::Range<i32>) {
    let producer = producer(&node.bootstrap());
    numbers.for_each(|n| produce(&producer, "in", &json!({ "n": n }).to_string()));
    producer.flush(patience()).expect("everything is acknowledged");
}

#[test]
fn apply_does_what_the_plan_says_and_nothing_the_second_time() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(SHOP);
    let (_, first) = plan_and_apply(&node, &file, "");
    send_numbers(&node, 0..5);
    assert!(until_equal(|| stored(&node, "copies"), 5 + 3), "{:#}", status(&node));
    let stages = |field: &str| {
        let status = status(&node);
        ["keep", "copy", "same"].map(|name| stage_of(&status, name)[field].clone())
    };
    assert!(until(|| stages("state") == ["running"; 3]), "{:#}", status(&node));
    let started = stages("since_ms");

    let (plan, second) = plan_and_apply(&node, &file, "");
    assert_eq!((&plan["action"], &plan["stores_file"]), (&json!("unchanged"), &json!(false)));
    assert_eq!(second["pipeline_version"], first["pipeline_version"]);
    assert_eq!(names(&second["unchanged"]), ["copy", "keep", "same"]);
    assert_eq!(run(&node, "plan", &file, "--exit-code").status.code(), Some(0));
    assert_eq!(stages("since_ms"), started);

    let changed = "--set MIN=6 --set TASKS=2";
    assert_eq!(run(&node, "plan", &file, &format!("--exit-code {changed}")).status.code(), Some(4));
    let (plan, third) = plan_and_apply(&node, &file, changed);
    assert_ne!(third["pipeline_version"], first["pipeline_version"]);
    let (keep, copy) = (named(&plan["parts"], "keep"), named(&plan["parts"], "copy"));
    assert_eq!((&keep["action"], &copy["action"]), (&json!("swap"), &json!("restart")));
    assert_eq!(keep["changes"], json!([{"path": "config.gte", "old": 2, "new": 6}]));
    assert_eq!(
        copy["inputs"][0]["partitions"],
        json!([{"partition": 0, "offset": 5, "end": 5, "is_committed": true}])
    );
    let now = stages("since_ms");
    assert_eq!([0, 1, 2].map(|at| now[at] == started[at]), [true, false, true]);

    fs::write(&file, SHOP.replace("  copy:", "  again:")).unwrap();
    let shown = run(&node, "plan", &file, changed).stdout;
    check_has(
        &shown,
        &[
            "+ start stage again",
            "reads in from its beginning, 5 before",
            "- remove stage copy",
            "a second time",
        ],
    );
    fs::write(&file, SHOP.replace("  copy: {", "  again: {was: copy, ")).unwrap();
    let (plan, _) = plan_and_apply(&node, &file, changed);
    assert_eq!(
        (&named(&plan["parts"], "again")["inputs"][0]["partitions"][0]["offset"], &plan["problems"]),
        (&json!(5), &json!([]))
    );
    assert!(node.stop().status.success());
}

#[test]
fn a_plan_stores_nothing_and_shows_drift() {
    let node = Node::start();
    let text = FILTERING
        .replace("FILTER", FILTER)
        .replace("plugin: filter\n", "plugin: filter\n    on_error: skip\n");
    let (dir, file) = pipeline_file(&text);
    // This file comes first by its name, but needs a topic of the other one.
    let next = "pipeline: next\ntopics: {last: {}}\nstages: {hide: {from: some, to: last, plugin: builtin:mask, config: {hide: [a]}}}";
    fs::write(dir.path().join("next.yaml"), next).unwrap();
    fs::write(dir.path().join("next.test.yaml"), "cases: none").unwrap();
    let plans = succeed(&run(&node, "plan", dir.path(), "--json"));
    assert_eq!([0, 1].map(|at| plans["pipelines"][at]["pipeline"].as_str()), ["filtering", "next"].map(Some));
    assert_eq!(status(&node)["topics"], 0);
    assert_eq!(fs::read_dir(node.data_dir().join("plugins")).unwrap().count(), 0);

    fs::write(dir.path().join("wrong.yaml"), "pipeline: wrong\nstages: {s: {from: missing, to: last}}")
        .unwrap();
    check_has(
        &run(&node, "apply", dir.path(), "").stderr,
        &["wrong.yaml:2:20: error: topic \"missing\" does not exist"],
    );
    assert_eq!(status(&node)["pipelines"], json!([]));
    fs::remove_file(dir.path().join("wrong.yaml")).unwrap();
    assert!(run(&node, "apply", dir.path(), "").status.success());

    for command in [
        &["plugin", "limits", "filtering/filter", "--set", "handles_max=7"][..],
        &["pipeline", "pause", "filtering"],
    ] {
        let ended = admin(&node, command);
        assert!(ended.status.success(), "{}", ended.stderr);
    }
    assert!(millstream(&["topic", "delete", "all", "--bootstrap", &node.bootstrap()]).status.success());
    let shown = run(&node, "plan", &file, "").stdout;
    check_has(
        &shown,
        &[
            "drift: topic all was deleted",
            "drift: plugin filter runs version 2",
            "limits.handles_max: 7 -> 1000",
            "drift: stage keep is paused",
        ],
    );
    plan_and_apply(&node, &file, "");
    assert!(node.stop().status.success());
}

#[test]
fn topics_are_updated_unless_that_makes_state_wrong() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(SHOP);
    succeed(&apply(&node, &file));
    let changed = "--set N=3 --set KEEP=1h";
    let (plan, _) = plan_and_apply(&node, &file, changed);
    let changes = json!([
        {"path": "partitions", "old": 1, "new": 3},
        {"path": "config.retention.ms", "old": "604800000", "new": "3600000"},
    ]);
    assert_eq!((&plan["topics"], &plan["drift"][0]["changes"]), (&json!([]), &changes));
    let (plan, _) = plan_and_apply(&node, &file, &format!("{changed} --update-topics"));
    assert_eq!(plan["topics"][0]["changes"], changes);
    check_has(&plan["problems"].to_string(), &["deletes its records that are older"]);
    assert_eq!(ends(&consumer(&node), "in").len(), 3);
    assert_eq!(run(&node, "plan", &file, &format!("{changed} --exit-code")).status.code(), Some(0));

    let refused = |more: &str| run(&node, "apply", &file, &format!("--update-topics {more}")).stderr;
    check_has(
        &refused("--set N=2"),
        &["pipeline.yaml:3:3: error: topic \"in\" has 3 partitions, and can't get fewer"],
    );
    check_has(&refused("--set N=4 --set KEEP=-5"), &["can't get its configuration"]);
    let count = "  count: {from: in, to: out, plugin: builtin:aggregate, config: {values: {n: count}}}";
    fs::write(&file, format!("{SHOP}{count}")).unwrap();
    check_has(&refused("--set N=4"), &["can't get 4 partitions: stage shop/count has state"]);
    assert_eq!(ends(&consumer(&node), "in").len(), 3);
    assert!(node.stop().status.success());
}

/// The directory changes as a ConfigMap of Kubernetes does: its files are links through a link that is replaced.
#[test]
fn a_directory_stays_applied() {
    let dir = TempDir::new().unwrap();
    let publish = |version: &str, text: &str| {
        fs::create_dir(dir.path().join(version)).unwrap();
        fs::write(dir.path().join(version).join("p.yaml"), text).unwrap();
        symlink(version, dir.path().join("..new")).unwrap();
        fs::rename(dir.path().join("..new"), dir.path().join("..data")).unwrap();
    };
    let file = |stage: &str| {
        format!(
            "pipeline: ${{NAME}}\ntopics: {{in: {{}}, out: {{}}}}\nstages: {{{stage}: {{from: in, to: out}}}}"
        )
    };
    publish("..1", &file("one"));
    symlink("..data/p.yaml", dir.path().join("p.yaml")).unwrap();
    for skipped in [".p.yaml", "p.yaml~", "p.test.yaml"] {
        fs::write(dir.path().join(skipped), "not: [a pipeline").unwrap();
    }
    let node = Node::start_with(Settings::default().with_flags(&[
        "--pipelines",
        &text(dir.path()),
        "--set",
        "NAME=p",
    ]));
    let runs = |stage: &str| stage_of(&status(&node), stage)["pipeline"] == "p";
    assert!(until(|| runs("one")), "{}", node.stderr());
    assert_eq!(status(&node)["problems"], json!([]));

    publish("..2", &file("two").replace("from:", "form:"));
    assert!(
        until(|| status(&node)["problems"].to_string().contains("p.yaml can't be applied")),
        "{}",
        node.stderr()
    );
    assert!(
        until(|| node.stderr().contains("p.yaml:3:16: error: unknown key \"form\"")),
        "{}",
        node.stderr()
    );
    assert!(runs("one"));
    publish("..3", &file("two"));
    assert!(until(|| runs("two") && status(&node)["problems"] == json!([])), "{}", node.stderr());

    fs::remove_file(dir.path().join("p.yaml")).unwrap();
    assert!(until(|| node.stderr().contains("no file defines the pipeline any more")), "{}", node.stderr());
    assert!(runs("two"));
    assert!(node.stop().status.success());
}
