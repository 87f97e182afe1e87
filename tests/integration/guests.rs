//! Checks the compiled test plugins: their format, and that they import nothing that the host does not offer.

use millstream_builtin::{BUILTINS, Builtin};
use millstream_runtime::engine::PluginForm;
use sha2::{Digest as _, Sha256};

const GUESTS: [(&str, &str); 7] = [
    (test_plugins::FILTER, "transform-batch"),
    (test_plugins::CSV_LINES, "transform-batch"),
    (test_plugins::MASK, "transform-batch"),
    (test_plugins::PSEUDONYMIZE, "transform-batch"),
    (test_plugins::IDENTITY, "transform-batch"),
    (test_plugins::IDENTITY_TYPED, "transform"),
    (test_plugins::HOSTILE, "transform-batch"),
];

const MODULES: [&str; 3] =
    [test_plugins::REDPANDA_IDENTITY, test_plugins::REDPANDA_MAPPER, test_plugins::REDPANDA_HOSTILE];

/// The first bytes of a component. A core module has version 1 and layer 0 instead.
const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";
const MODULE: &[u8] = b"\0asm\x01\0\0\0";

#[test]
fn guests_are_components_of_the_contract() {
    let files = GUESTS.map(|(path, form)| (path, std::fs::read(path).unwrap(), form));
    let embedded = ["access-log-parser", "access-log-errors"]
        .map(|name| (name, millstream_builtin::find(name).unwrap().component(), "transform-batch"));
    for (path, guest, form) in files.into_iter().chain(embedded) {
        assert!(guest.starts_with(COMPONENT), "{path}");
        assert!(contains(&guest, &format!("millstream:plugin/{form}@0.2.0#transform")), "{path}");
        for denied in ["wasi:filesystem", "wasi:sockets", "wasi:http"] {
            assert!(!contains(&guest, denied), "{path} imports {denied}");
        }
    }
}

#[test]
fn builtins_are_sorted_by_name_and_match_their_roles() {
    let names = millstream_builtin::names();
    assert!(names.is_sorted(), "{names:?}");
    let engine = crate::compiled::engine();
    for builtin @ Builtin { name, role, sha256, .. } in &BUILTINS {
        let component = builtin.component();
        assert_eq!(hex::encode(Sha256::digest(&component)), *sha256, "{name}");
        let plugin = engine.load(&component).unwrap();
        assert_eq!(plugin.form() == PluginForm::Run, *role != "transform", "{name}");
        let imports = |capability: &str| plugin.needs().iter().any(|need| need.interface() == capability);
        // The needs of a plugin that can be both leave these out.
        assert_eq!(
            (imports("positions"), imports("consumer") || plugin.uses_queue()),
            (*role == "source", *role == "sink"),
            "{name}"
        );
    }
}

/// These modules are built with Redpanda's SDK and rustc, and not changed afterwards.
#[test]
fn modules_of_redpandas_sdk_are_plugins() {
    let engine = crate::compiled::engine();
    for path in MODULES {
        let guest = std::fs::read(path).unwrap();
        assert!(guest.starts_with(MODULE), "{path}");
        assert!(contains(&guest, "check_abi_version_2"), "{path}");
        assert_eq!(engine.load(&guest).unwrap().form(), PluginForm::RedpandaTransform, "{path}");
    }
}

fn contains(guest: &[u8], name: &str) -> bool {
    guest.windows(name.len()).any(|window| window == name.as_bytes())
}

/// Each plugin imports only the interfaces that it uses, so that it needs few grants.
#[test]
fn sources_and_sinks_import_only_what_they_use() {
    let engine = crate::compiled::engine();
    for (path, imported, others) in [
        (test_plugins::FILE_LINES, &["producer", "positions", "files"][..], &["consumer", "secrets"][..]),
        (test_plugins::COUNTER, &["producer", "consumer", "metrics"], &["positions", "files", "secrets"]),
        (test_plugins::WEBHOOK, &["consumer", "secrets", "metrics"], &["producer", "positions", "files"]),
        (test_plugins::HTTP_POLL, &["producer", "positions", "secrets"], &["consumer", "files"]),
    ] {
        let guest = std::fs::read(path).unwrap();
        assert_eq!(engine.load(&guest).unwrap().form(), PluginForm::Run, "{path}");
        let imports = |interface: &&str| contains(&guest, &format!("millstream:plugin/{interface}@0.2.0"));
        assert!(imported.iter().all(imports) && !others.iter().any(imports), "{path}");
        let calls = contains(&guest, "wasi:http/outgoing-handler@0.2.");
        assert_eq!(calls, path.ends_with("webhook.wasm") || path.ends_with("http_poll.wasm"), "{path}");
    }
}
