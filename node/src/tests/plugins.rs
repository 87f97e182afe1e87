//! Tests of how nodes store and exchange the plugins of pipelines.

use std::collections::BTreeMap;
use std::fs;

use millstream_api::pipelines::ApplyRequest;
use millstream_api::plugins::plugin_hash;
use millstream_base::testing::tasks::until;
use millstream_pipelines::testing::{PIPELINE, PluginStore};

use super::test_node::{FILE, FILTER, STAGE, TOPICS, TestNode};

/// Symptom: a broker with a damaged copy of a plugin never ran it, though others had it and it was uploaded again.
/// Also, the disks of brokers without uploads filled with old plugins. Cause: an existing file counted as undamaged,
/// and only the broker that got an upload removed plugins. Fix: an uploaded plugin is sent to all brokers, and each
/// removes the plugins that it does not need.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_run_an_applied_pipeline_and_replace_damaged_plugins() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    let request = first.request("p", &[TOPICS, STAGE]);
    assert_eq!(first.apply(request.clone()).await.unwrap().warnings, []);
    assert_eq!(second.internals.progress("p").runs, first.document().1, "it runs when the answer comes");

    let plugins = second.dir.path().join("plugins");
    let plugin = plugins.join(format!("{}.wasm", request.plugins[FILE]));
    fs::write(&plugin, "damaged").unwrap();
    let unused = plugins.join(format!("{}.wasm", "0".repeat(64)));
    fs::File::create(&unused).unwrap().set_len(1 << 40).unwrap();
    assert_eq!(first.apply(request).await.unwrap().warnings, []);
    assert_eq!(fs::read(&plugin).unwrap(), fs::read(FILTER).unwrap());

    // A broker also replaces a damaged plugin that was not sent to it.
    fs::write(&plugin, "damaged").unwrap();
    first.change_elsewhere().await;
    until(|| second.internals.progress("p").runs == first.document().1).await;
    assert_eq!(fs::read(&plugin).unwrap(), fs::read(FILTER).unwrap());
    until(|| !unused.exists()).await;
    second.node.stop().await;
    first.node.stop().await;
}

/// After an upgrade, a pipeline keeps the built-in plugin of the previous binary. That plugin has no signature, and
/// this binary has another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_builtin_plugin_still_runs_after_an_upgrade() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let keys = ("plugin.signature.keys", keys.path().to_str().unwrap());
    let node = TestNode::start(&[("plugin.signature.policy", "required"), keys]).await;
    let stage = "stages: {s: {from: in, plugin: builtin:filter, config: {field: a, exists: true}, to: out}}";
    let (file, text) = ("p.yaml".to_owned(), format!("pipeline: p\n{TOPICS}\n{stage}\n"));
    // Nobody can pass another component off as a built-in one.
    let plugins = BTreeMap::from([("builtin:filter".to_owned(), "0".repeat(64))]);
    assert_eq!(node.apply(ApplyRequest { file, text, plugins }).await.unwrap().warnings, []);

    let mut bytes = fs::read(FILTER).unwrap();
    bytes.extend([0, 3, 1, b'n', 1]);
    let (document, read) = node.document();
    let (newer, older) = (document.versions["filter"].active().sha256.clone(), plugin_hash(&bytes));
    let store = PluginStore::open(&node.dir.path().join("plugins")).unwrap();
    store.put(&older, &bytes, None, 1).unwrap();
    let document = String::from_utf8(document.to_bytes()).unwrap().replace(&newer, &older);
    let put = async |text: &str, read| {
        let metadata = node.broker.metadata();
        metadata.put_document(PIPELINE, "p", text.as_bytes().to_vec(), Some(read)).await.unwrap()
    };
    let read = put(&document, read).await;
    until(|| node.internals.progress("p").runs == read).await;

    // The same component needs a signature if a client has uploaded it.
    assert!(document.contains("\"shipped\""), "{document}");
    put(&document.replace("\"shipped\"", "\"other\""), read).await;
    until(|| !node.queries.not_running().is_empty()).await;
    let problems = format!("{:?}", node.queries.not_running());
    assert!(problems.contains("it has no signature"), "{problems}");
    node.node.stop().await;
}
