//! Plugins that ship with the binary, named as `builtin:NAME`.

use std::collections::BTreeSet;

use super::*;

const PIPELINE: &str = "\
pipeline: errors
topics:
  log: {partitions: 1}
  log.errors: {partitions: 1}
plugins:
  file-lines:
    file: builtin:file-lines
    config: {file: app, follow: true}
    grants: {files: {app: app.log}}
sources:
  file:
    plugin: builtin:file-lines
    to: log
ingests:
  check:
    topic: log
    plugin: builtin:filter
    config: {field: status, exists: true}
    budget_ms: 5000
stages:
  errors:
    from: log
    plugin: builtin:filter
    config: {field: status, gte: 400}
    to: log.errors
views:
  log.errors.public:
    from: log.errors
    plugin: builtin:mask
    config: {hide: [user]}
";

const LOG: &str =
    "{\"status\":200,\"user\":\"ann\"}\n{\"user\":\"bob\"}\n{\"status\":500,\"user\":\"cem\"}\n";

#[test]
fn a_pipeline_of_builtin_plugins_needs_no_file_and_no_signature() {
    let (dir, file) = pipeline_file(PIPELINE);
    fs::write(dir.path().join("app.log"), LOG).expect("the directory is writable");
    let keys = dir.path().join("trusted.keys");
    fs::write(&keys, "# nobody\n").expect("the directory is writable");
    let settings = Settings::default().with("plugin.files.dirs", &text(dir.path()));
    let settings = settings.with("plugin.signature.policy", "required");
    let node = Node::start_with(settings.with("plugin.signature.keys", &text(&keys)));
    let applied = succeed(&apply(&node, &file));
    assert!(names(&applied["started"]).contains(&"errors"), "{applied}");

    let masked = || -> Vec<Value> {
        let values = read(&node, "log.errors.public");
        values.iter().map(|value| serde_json::from_str(value).expect("JSON")).collect()
    };
    assert!(until_equal(|| stored(&node, "log.errors"), 1), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(masked(), [json!({"status": 500, "user": "***"})]);

    let deployed = admin(&node, &["plugin", "deploy", "errors/filter", "builtin:filter", "--json"]);
    assert_eq!(succeed(&deployed)["version"], 1, "it is the same component");
    let node = node.stop().start();
    let runs = || stage_of(&status(&node), "errors")["state"] == "running";
    assert!(until(runs), "{:#}\n{}", status(&node), node.stderr());
    assert!(node.stop().status.success());
}

#[test]
fn mistakes_with_builtin_plugins_are_errors_with_a_remedy() {
    let node = Node::start();
    let sink = "pipeline: p\ntopics: {in: {partitions: 1}}\nsinks:\n  s:\n    from: in\n    plugin: builtin:PLUGIN\n    \
                config: {url: \"http://localhost:1\"}\n";
    for (plugin, expected) in [
        ("webhok", ":6:13: error: there is no built-in plugin \"webhok\"; did you mean \"webhook\"?"),
        (
            "avro-to-parquet",
            "; built-in plugins: access-log-errors, access-log-parser, aggregate, csv-lines, ",
        ),
        ("webhook", " to the plugin: \"plugins: {webhook: {file: builtin:webhook, grants: ...}}\""),
    ] {
        let (_dir, file) = pipeline_file(&sink.replace("PLUGIN", plugin));
        for command in ["validate", "apply"] {
            let ended = admin(&node, &[command, &text(&file)]);
            assert_eq!(ended.status.code(), Some(1), "{command} {plugin}: {}", ended.stderr);
            assert!(ended.stderr.contains(expected), "{command} {plugin}: {}", ended.stderr);
        }
    }
    let inspected = millstream(&["plugin", "inspect", "builtin:msk"]);
    assert_eq!(inspected.status.code(), Some(2));
    assert!(inspected.stderr.contains("did you mean \"mask\"?"), "{}", inspected.stderr);
}

/// Returns the names of settings in the message with which a plugin refuses an unknown setting.
fn settings_of(plugin: &str, role: &str) -> BTreeSet<String> {
    // The plugin reads its settings only if it has the grants that it needs. The expected end is wrong on purpose, so
    // that the report has the real one.
    let run = "files: {f: \"\"}\nread: {d: {}}\nhttp: [\"http://localhost:1\"]\ntcp: [\"localhost:1\"]\n\
               end: {failed: otherwise}";
    let more = match role {
        "source" | "source or sink" => run.to_owned(),
        "sink" => format!("input: []\n{run}"),
        _ => "input: []".to_owned(),
    };
    let case = format!("name: n\nconfig: {{zzz: 1}}\nsecrets: {{s: x}}\noutput: []\n{more}\n");
    let (dir, case) = pipeline_file(&case);
    let builtin = millstream_builtin::BUILTINS.iter().find(|builtin| builtin.reference() == plugin);
    crate::compiled::copy_for_commands(builtin.expect("it is built in"), dir.path());
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["plugin", "test", plugin, &text(&case), "--json"]).env("XDG_CACHE_HOME", dir.path());
    let tested = run_to_end(&mut command);
    let reports: Value = serde_json::from_str(&tested.stdout).expect("JSON");
    let problem = reports[0]["problems"][0].as_str().unwrap_or_default();
    let (_, known) = problem.split_once("unknown field `zzz`, expected ").expect(problem);
    known.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_list_of_builtin_plugins_has_the_settings_that_each_takes() {
    let listed = succeed(&millstream(&["plugin", "list", "--builtin", "--json"]));
    let listed = listed.as_array().expect("a list");
    assert!(listed.len() >= 10, "{listed:?}");
    for plugin in listed {
        let text = |key: &str| plugin[key].as_str().expect("a text");
        let settings = plugin["settings"].as_array().expect("a list").iter();
        let settings = settings.map(|setting| setting["name"].as_str().expect("a name").to_owned());
        assert_eq!(settings.collect::<BTreeSet<_>>(), settings_of(text("name"), text("role")), "{plugin:#}");
    }
    let readable = millstream(&["plugin", "list", "--builtin"]).stdout;
    assert!(
        readable.contains("builtin:mask") && readable.contains("config: hide, remove, round"),
        "{readable}"
    );
    let inspected = succeed(&millstream(&["plugin", "inspect", "builtin:mask", "--json"]));
    assert_eq!(
        (&inspected["form"], &inspected["builtin"]["role"]),
        (&json!("transform-batch"), &json!("transform"))
    );
}

/// Updates `docs/pipeline.schema.json` if MILLSTREAM_UPDATE is set.
#[test]
fn the_published_schema_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/pipeline.schema.json");
    let printed = millstream(&["pipeline", "schema"]).stdout;
    if std::env::var_os("MILLSTREAM_UPDATE").is_some() {
        std::fs::write(&path, &printed).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == printed, "run the tests with MILLSTREAM_UPDATE=1");
}

#[test]
fn the_schema_of_a_file_describes_the_config_of_its_own_plugins() {
    let (dir, file) =
        pipeline_file("pipeline: p\nplugins: {mine: m.wasm}\nstages: {s: {from: a, to: b, plugin: mine}}\n");
    std::fs::write(dir.path().join("m.wasm"), millstream_builtin::find("mask").unwrap().component()).unwrap();
    let schema = succeed(&millstream(&["pipeline", "schema", &text(&file)]));
    assert_eq!(schema["$defs"]["stage"]["allOf"], json!([{"$ref": "#/$defs/configOfPlugin"}]));
    let rules = schema["$defs"]["configOfPlugin"]["allOf"].as_array().unwrap();
    let rule =
        rules.iter().find(|rule| rule["if"]["properties"]["plugin"]["enum"] == json!(["mine"])).unwrap();
    let reference = rule["then"]["properties"]["config"]["$ref"].as_str().unwrap();
    let config = schema.pointer(&reference[1..]).unwrap();
    assert_eq!(config["additionalProperties"], false);
    assert_eq!(config["properties"]["hide"]["items"], json!({"type": "string"}));
}
