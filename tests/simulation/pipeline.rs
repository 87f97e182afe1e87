//! The pipeline that a seed runs, and the machine code of its plugins.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::thread::sleep;

use millstream_runtime::engine::EngineConfig;
use millstream_runtime::loader::PluginEngine;
use rand::RngExt as _;
use serde_json::{Map, Value, json};
use simulated_machines::{Content, Machine, outside};

use crate::admin;
use crate::clients::GROUPS;
use crate::history::{EVENTS, PAYMENTS, ROWS};
use crate::kafka::{Client, Failure, ProducerId, Record, Target, base_offset, batch_of, produce_request};
use crate::settings::one_of;
use crate::story::{World, eventually};

pub(crate) const NAME: &str = "shop";
/// Each stage writes the topic `shop.NAME`.
pub(crate) const PARTS: [&str; 8] = ["copy", "counts", "totals", "paid", "query", "lookup", "join", "sink"];
/// The table that `lookup` and `join` read. Their rows are written before the pipeline starts.
pub(crate) const NAMES: &str = "names";
/// The cache of machine code on each simulated machine. A simulated node can't start the process that compiles.
pub(crate) const COMPILED_DIR: &str = "/compiled";
const PLUGINS: [&str; 8] = ["aggregate", "enrich", "filter", "http-sink", "join", "regroup", "rekey", "sql"];

/// The cache on the real machine, which the other tests share.
fn real_cache() -> PathBuf {
    let program = std::env::current_exe().expect("this program has a path");
    let is_target = |dir: &&std::path::Path| dir.join("CACHEDIR.TAG").exists();
    program
        .ancestors()
        .find(is_target)
        .map_or_else(std::env::temp_dir, |target| target.join("tmp"))
        .join("simulation")
}

fn builtins() -> impl Iterator<Item = &'static millstream_builtin::Builtin> {
    PLUGINS.into_iter().map(|name| millstream_builtin::find(name).expect("it is built in"))
}

pub(crate) fn compile_plugins() {
    let engine = PluginEngine::new(EngineConfig { cache_dir: Some(real_cache()), ..EngineConfig::default() });
    builtins().for_each(|plugin| drop(engine.load(&plugin.component()).expect("a built-in plugin compiles")));
}

pub(crate) fn install_plugins(machine: Machine) {
    static FILES: OnceLock<Vec<(String, Content)>> = OnceLock::new();
    let read = || {
        let entries = fs::read_dir(real_cache()).expect("the plugins are compiled").flatten();
        let mut names = Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()));
        names.retain(|name| builtins().any(|plugin| name.starts_with(plugin.sha256)));
        names.sort();
        let content = |name: &String| Content::new(&fs::read(real_cache().join(name)).expect("it is listed"));
        names.iter().map(|name| (format!("{COMPILED_DIR}/{name}"), content(name))).collect()
    };
    outside(|| FILES.get_or_init(read))
        .iter()
        .for_each(|(path, content)| machine.add_file(path, content.clone()));
}

/// Returns a configuration of the plugin `pass`. Each lets all records through, so a deploy changes no result.
pub(crate) fn filter(version: i64) -> Value {
    json!({"field": "x", "gte": -version})
}

fn stage(name: &str) -> Value {
    let values = json!({"n": "count", "x": {"sum": "x"}});
    let totals = json!({"plugin": "builtin:aggregate", "config": {"by": "g", "values": values}});
    let with = |mut stage: Value, from: &str| {
        stage["from"] = from.into();
        stage
    };
    match name {
        "copy" => json!({"from": EVENTS, "plugin": "pass"}),
        // Its state has the partitions of its input, and no shuffle.
        "counts" => json!({"from": EVENTS, "plugin": "builtin:aggregate", "config": {"values": values}}),
        "totals" => with(totals, ROWS),
        "paid" => with(totals, PAYMENTS),
        "query" => json!({"sql": format!("SELECT g, count(*) AS n, sum(x) AS x FROM {EVENTS} GROUP BY g")}),
        "lookup" => {
            let config = json!({"table": "name", "by": "g"});
            json!({"from": EVENTS, "plugin": "builtin:enrich", "config": config, "tables": {"name": NAMES}})
        }
        "join" => {
            let config = json!({"topics": {"row": ROWS, "name": NAMES}, "by": {"row": "g"}});
            json!({"from": [ROWS, NAMES], "plugin": "builtin:join", "config": config})
        }
        other => unreachable!("{other} is not a stage"),
    }
}

/// Returns a configuration of the plugin `post`. A deploy of it starts the sink's plugin again.
pub(crate) fn post(world: &World, version: i64) -> Value {
    json!({"url": format!("{}/receiver?version={version}", world.services.url())})
}

fn write_names(client: &mut Client<'_>, names: impl Iterator<Item = (i64, String)>) -> Result<i64, Failure> {
    let record = |(group, name): (i64, String)| Record {
        key: group.to_string(),
        value: Some(json!(name).to_string()),
    };
    let batch = batch_of(&Vec::from_iter(names.map(record)), ProducerId::NONE, -1, false);
    client.call(Target::Leader((NAMES, 0)), 11, &produce_request((NAMES, 0), &batch, None), base_offset)
}

/// Returns a row that no record looks up. Over a slow link, one fetch of a large row takes seconds.
fn unused_name(client: &mut Client<'_>) -> (i64, String) {
    (GROUPS, "x".repeat(one_of(&mut client.random, &[100, 900_000])))
}

/// Changes that row, once in a round.
pub(crate) fn change_unused_name(world: &World) {
    let mut client = Client::new(&world.cluster);
    sleep(world.settings.round_time.mul_f64(client.random.random()));
    let name = unused_name(&mut client);
    let _ = write_names(&mut client, [name].into_iter());
}

/// Writes the table of names, and applies the pipeline.
pub(crate) fn apply(world: &World, client: &mut Client<'_>) {
    eventually(&world.cluster, "the names are not written", || {
        let unused = world.settings.stages.contains(&"lookup").then(|| unused_name(client));
        let names = (0..GROUPS).map(|group| (group, format!("name {group}")));
        write_names(client, names.chain(unused)).map_err(|failure| format!("{failure:?}"))
    });
    let request = apply_request(world);
    let apply = || admin::post(&world.cluster.brokers[0], "/v1/pipelines", &request);
    eventually(&world.cluster, "the pipeline is not applied", apply);
}

fn apply_request(world: &World) -> Value {
    let settings = &world.settings;
    let (mut topics, mut stages) = (Map::new(), Map::new());
    topics.insert(EVENTS.to_owned(), json!({"columns": "g bigint, x bigint", "kind": "events"}));
    for name in settings.stages.iter().filter(|name| **name != "sink") {
        let policy = if ["copy", "lookup"].contains(name) { "delete" } else { "compact" };
        let config = json!({"cleanup.policy": policy, "retention.ms": -1});
        topics.insert(format!("{NAME}.{name}"), json!({"partitions": settings.partitions, "config": config}));
        let mut stage = stage(name);
        stage["parallelism"] = settings.parallelism.into();
        stage["to"] = format!("{NAME}.{name}").into();
        stages.insert((*name).to_owned(), stage);
    }
    let mut file = json!({"pipeline": NAME, "edition": 2, "topics": topics, "stages": stages});
    if settings.stages.contains(&"copy") {
        file["plugins"]["pass"] = json!({"file": "builtin:filter", "config": filter(0)});
    }
    if settings.stages.contains(&"sink") {
        let url = world.services.url();
        let config = post(world, 0);
        file["plugins"]["post"] =
            json!({"file": "builtin:http-sink", "config": config, "grants": {"http": [url]}});
        file["sinks"] = json!({"sink": {"from": EVENTS, "plugin": "post"}});
    }
    json!({"file": "shop.yaml", "text": file.to_string(), "plugins": {}})
}
