//! Security settings that do not take effect stop a node, unless it ran with them before an upgrade.

use std::fs;
use std::process::Command;

use super::{ANY_PORT, USAGE, assert_refused};
use crate::node::{Node, Settings, command, run_to_end, until};

const POLICY: &str = "create.topic.policy.class.name";
const BUILDER: &str = "principal.builder.class";

fn output(node: &Node, arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let ended = run_to_end(command.args(arguments).arg("--admin").arg(node.admin().to_string()));
    assert!(ended.status.success(), "{}", ended.stderr);
    ended.stdout
}

#[track_caller]
fn assert_key_is_refused(data_dir: &std::path::Path, key: &str) {
    let variable = format!("MILLSTREAM_CONFIG_{}", key.to_ascii_uppercase().replace('.', "_"));
    let mut up = command(data_dir, ANY_PORT, ANY_PORT);
    assert_refused(up.env(variable, "com.example.Own"), USAGE, &[key, "is not honoured"]);
}

#[test]
fn a_security_setting_without_effect_stops_the_start() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    assert_key_is_refused(&data, POLICY);
    assert!(!data.exists());
    let stopped = Node::start().stop();
    assert_key_is_refused(&stopped.data_dir(), POLICY);
}

#[test]
fn an_upgraded_node_starts_with_the_settings_that_it_had_and_reports_them() {
    let stopped = Node::start().stop();
    // Earlier releases wrote no such file.
    fs::remove_file(stopped.data_dir().join("tolerated-settings")).unwrap();
    let mut stopped = stopped.with_settings(Settings::default().with(POLICY, "com.example.Own"));
    for _ in 0..2 {
        let node = stopped.start();
        for arguments in [&["status"][..], &["cluster", "status"]] {
            let status = output(&node, arguments);
            assert!(status.contains(POLICY) && !status.contains("all is well"), "{status}");
        }
        stopped = node.stop();
    }
    assert_key_is_refused(&stopped.data_dir(), BUILDER);
    let corrected = stopped.with_settings(Settings::default()).start();
    assert!(output(&corrected, &["cluster", "status"]).contains("all is well"));
    let stopped = corrected.stop();
    assert_key_is_refused(&stopped.data_dir(), POLICY);
}

#[test]
fn a_node_without_keys_for_tokens_says_so() {
    let file = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\n\
        listener.name.plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=file:/no/such/keys.json\n\
        sasl.oauthbearer.expected.audience=kafka\nsasl.oauthbearer.expected.issuer=ours\n";
    let node = Node::start_with(Settings::default().with_file(file));
    assert!(until(
        || output(&node, &["status"]).contains("listener PLAINTEXT has no keys for OAUTHBEARER tokens")
    ));
}
