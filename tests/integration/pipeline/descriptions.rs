//! Plugins that are users' files get the plans and the warnings of the built-in ones.

use super::*;

/// Returns a pipeline with these stages. Its plugins `sum` and `program` are copies of built-in ones.
fn file(stages: &str) -> (TempDir, PathBuf) {
    let copies =
        [("sum", "aggregate"), ("program", "jq")].into_iter().filter(|(name, _)| stages.contains(name));
    let config = |name| if name == "sum" { "{values: {n: count}}" } else { "{program: .}" };
    let plugins =
        copies.clone().map(|(name, _)| format!("{name}: {{file: {name}.wasm, config: {}}}", config(name)));
    let (dir, path) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{in: {{partitions: 3}}, out: {{partitions: 1}}}}\nplugins: {{{}}}\nstages: {{{stages}}}",
        Vec::from_iter(plugins).join(", ")
    ));
    for (name, builtin) in copies {
        let component = millstream_builtin::find(builtin).expect("it is built in").component();
        fs::write(dir.path().join(format!("{name}.wasm")), component).expect("it can be written");
    }
    (dir, path)
}

#[test]
fn plan_shows_kinds_and_shuffles_and_the_effects_of_a_change() {
    let node = Node::start();
    let stage = "s: {from: in, read: table, plugin: sum, config: {by: shop, values: {n: {max: a}}}, to: out}";
    let planned = admin(&node, &["plan", &text(&file(stage).1)]).stdout;
    for note in ["it shuffles the records of s", "it writes the table in out", "its state grows with rows"] {
        assert!(planned.contains(note), "{note}: {planned}");
    }
    succeed(&apply(&node, &file(stage).1));
    let edited = file(&stage.replace("max", "min"));
    assert!(admin(&node, &["plan", &text(&edited.1)]).stdout.contains("would rebuild s of p"));
    let warnings = admin(&node, &["plan", "--swap", &text(&edited.1)]).stdout;
    assert!(warnings.contains(r#"stage "s": "values" has changed: it stops"#), "{warnings}");
    assert!(node.stop().status.success());
}

#[test]
fn a_description_that_lies_stops_only_its_stage() {
    let node = Node::start();
    let lies = ["keeps_records", "keeps_values"];
    for field in lies.into_iter().chain(["is_slow"]) {
        let plugins = json!({"l": {"file": test_plugins::LIAR, "config": {field: true}}});
        let stages = json!({field: {"from": "in", "plugin": "l", "to": field}});
        let file =
            json!({"pipeline": field, "topics": {"in": {}, field: {}}, "plugins": plugins, "stages": stages});
        succeed(&apply(&node, &pipeline_file(&file.to_string()).1));
    }
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", "1");
    for field in lies {
        let said = || admin(&node, &["status", "--json"]).stdout;
        assert!(until(|| said().contains(&format!("its description says `{field}`"))), "{}", said());
        assert_eq!(stored(&node, field), 0);
    }
    assert!(until(|| read(&node, "is_slow") == ["{}", "{}"]));
}

#[test]
fn a_deploy_that_needs_a_new_shuffle_is_refused() {
    let node = Node::start();
    succeed(&apply(&node, &file("s: {from: in, plugins: [program, sum], to: out}").1));
    let deploy = |program| {
        admin(
            &node,
            &[
                "plugin",
                "deploy",
                "p/program",
                "--config",
                &json!({"program": program}).to_string(),
                "--json",
            ],
        )
    };
    succeed(&deploy("{a}"));
    let refused = deploy("emit({key: .a, value: .})");
    let said = refused.stdout + &refused.stderr;
    assert!(!refused.status.success() && said.contains("needs a shuffle"), "{said}");
    assert!(node.stop().status.success());
}

#[test]
fn a_plugin_can_refuse_a_change_and_a_bad_answer_is_a_warning() {
    let node = Node::start();
    let keeping = |effects: &str| {
        let plugin = json!({"file": test_plugins::CONFORMANCE_KEEPING, "config": {"effects": effects}});
        let stage = json!({"from": "in", "plugin": "k", "to": "out"});
        let topics = json!({"in": {"partitions": 1}, "out": {"partitions": 1}});
        pipeline_file(
            &json!({"pipeline": "p", "topics": topics, "plugins": {"k": plugin}, "stages": {"s": stage}})
                .to_string(),
        )
    };
    succeed(&apply(&node, &keeping("[]").1));
    for (effects, is_accepted, expected) in [
        (r#"[{"message": "sums restart"}]"#, true, r#"stage "s": sums restart"#),
        (r#"[{"message": "no", "remedy": "wait", "refuses": true}]"#, false, "wait; or to compute all"),
        ("error", true, r#"{"config":{"effects":"[]"},"is_other_component":false,"#),
        ("trap", true, "can't say what the change does"),
        (&" ".repeat(9000), true, "more than 8192"),
    ] {
        let ended = admin(&node, &["plan", "--swap", &text(&keeping(effects).1)]);
        let said = ended.stdout + &ended.stderr;
        assert!(ended.status.success() == is_accepted && said.contains(expected), "{expected}: {said}");
        // Without `--swap`, a build makes a new state.
        let planned = admin(&node, &["plan", &text(&keeping(effects).1)]);
        assert!(planned.status.success(), "{}", planned.stderr);
        assert_eq!(planned.stdout.contains("would rebuild s"), !is_accepted);
    }
    assert!(node.stop().status.success());
}

#[test]
fn status_names_the_stages_that_take_updates_as_new_records() {
    const SUM: &str = "plugin: builtin:aggregate, config: {by: shop, values: {n: {sum: n}}}";
    let reader = format!(
        "{{pipeline: r, topics: {{shops: {{}}, all: {{}}}}, stages: {{total: {{from: shops, {SUM}, to: all}}}}}}"
    );
    let writer =
        format!("{{pipeline: w, topics: {{in: {{}}}}, stages: {{each: {{from: in, {SUM}, to: shops}}}}}}");
    // At level 3, no file gets a plan.
    for (level, at_last) in [("3", 1), ("4", 0)] {
        let node = Node::start_with(Settings::default().with("cluster.level.max", level));
        for (text, expected) in [(&reader, 0), (&writer, 1), (&reader, at_last)] {
            succeed(&apply(&node, &pipeline_file(text).1));
            let count = |of: &Value| of.to_string().matches("so results can be wrong").count();
            let stops = level == "4" && expected == 1;
            assert!(until(|| (stage_of(&status(&node), "total")["state"] == "failed") == stops));
            let status = status(&node);
            let total = stage_of(&status, "total");
            assert_eq!(
                [count(&status), count(&total["warnings"]) + usize::from(stops)],
                [expected; 2],
                "{status:#}"
            );
        }
        assert!(node.stop().status.success());
    }
}
