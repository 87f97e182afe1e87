//! Signed plugins, on a node that requires signatures.

use super::*;

const PIPELINE: &str = "pipeline: p\ntopics: {in: {partitions: 1}, out: {partitions: 1}}\nplugins: {f: {file: FILE, \
                        config: {header: none, action: drop, equals: x}}}\nstages: {s: {from: in, plugin: f, to: out}}\n";

/// A temporary directory with a component, a pipeline that uses it, and keys.
struct Files {
    dir: TempDir,
}

impl Files {
    fn new() -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let files = Self { dir };
        files.component("filter.wasm", 0);
        fs::write(files.path("pipeline.yaml"), PIPELINE.replace("FILE", "filter.wasm"))
            .expect("it can be written");
        for key in ["release", "other"] {
            let made = millstream(&["plugin", "keygen", &files.text(key)]);
            assert!(made.status.success(), "{}", made.stderr);
        }
        files.trust("release.pub");
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        super::text(&self.path(name))
    }

    /// Writes a component. `number` is stored in a custom section, so that components with different numbers have
    /// different hashes.
    fn component(&self, name: &str, number: u8) {
        let mut bytes = fs::read(FILTER).expect("the guest is there");
        bytes.extend([0, 3, 1, b'n', number]);
        fs::write(self.path(name), bytes).expect("it can be written");
    }

    fn sign(&self, name: &str, key: &str) {
        let signed = millstream(&["plugin", "sign", &self.text(name), "--key", &self.text(key)]);
        assert!(signed.status.success(), "{}", signed.stderr);
    }

    /// Makes this public key the only trusted one.
    fn trust(&self, public: &str) {
        fs::copy(self.path(public), self.path("trusted")).expect("it can be copied");
    }

    fn settings(&self) -> Settings {
        let settings = Settings::default().with("plugin.signature.policy", "required");
        settings.with("plugin.signature.keys", &self.text("trusted"))
    }
}

fn refused(ended: &Ended, expect: &str) {
    assert!(ended.stderr.contains(expect), "{}\n{}", ended.stdout, ended.stderr);
    assert_eq!(ended.status.code(), Some(1));
}

fn runs(node: &Node) -> bool {
    let status = status(node);
    status["stages"].as_array().is_some_and(|stages| stages.iter().any(|stage| stage["state"] == "running"))
}

/// Waits for the reason why the pipeline does not run, and returns it.
fn not_running(node: &Node) -> String {
    let reported = until(|| status(node)["not_running"][0]["problems"][0]["message"].is_string());
    assert!(reported, "{:#}\n{}", status(node), node.stderr());
    status(node)["not_running"][0]["problems"][0]["message"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_node_runs_only_plugins_that_a_trusted_key_has_signed() {
    let files = Files::new();
    let file = files.path("pipeline.yaml");
    let node = Node::start_with(files.settings());
    refused(&apply(&node, &file), "it has no signature, and plugin.signature.policy asks for one");
    files.sign("filter.wasm", "other");
    refused(&apply(&node, &file), "which is not a trusted one");
    files.sign("filter.wasm", "release");
    succeed(&apply(&node, &file));
    assert!(until(|| runs(&node)), "{:#}", status(&node));

    files.component("newer.wasm", 1);
    let deploy = || admin(&node, &["plugin", "deploy", "p/f", &files.text("newer.wasm"), "--json"]);
    refused(&deploy(), "it has no signature");
    let signature = fs::read_to_string(files.path("filter.wasm.sig")).expect("it was made");
    fs::write(files.path("newer.wasm.sig"), &signature).expect("it can be written");
    refused(&deploy(), "the signature belongs to another file");
    fs::write(files.path("newer.wasm.sig"), &signature[..signature.len() / 2]).expect("it can be written");
    refused(&deploy(), "the signature is damaged");
    fs::write(files.path("newer.wasm.sig"), signature.replacen(": 1", ": 9", 1)).expect("it can be written");
    refused(&deploy(), "the signature has the format \"9\"");
    files.sign("newer.wasm", "release");
    assert_eq!(succeed(&deploy())["version"], 2);

    // Signatures of a key that is not trusted any more are invalid.
    let node = node.stop();
    files.trust("other.pub");
    let node = node.start();
    let why = not_running(&node);
    assert!(why.contains("version 2 of plugin \"f\"") && why.contains("not a trusted one"), "{why}");
    refused(&admin(&node, &["plugin", "rollback", "p/f"]), "not a trusted one");
    // The node reads the list again, and starts the pipeline by itself.
    files.trust("release.pub");
    assert!(until(|| runs(&node)), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(succeed(&admin(&node, &["plugin", "rollback", "p/f", "--json"]))["version"], 1);
    fs::remove_file(files.path("trusted")).expect("it is there");
    refused(&admin(&node, &["plugin", "rollback", "p/f"]), "read the trusted keys");
}

#[test]
fn a_new_policy_applies_to_existing_plugins() {
    let files = Files::new();
    let node = Node::start();
    succeed(&apply(&node, &files.path("pipeline.yaml")));
    let node = node.stop().with_settings(files.settings()).start();
    let why = not_running(&node);
    assert!(why.contains("it has no signature"), "{why}");
    // The same component is uploaded again, with its signature.
    files.sign("filter.wasm", "release");
    succeed(&apply(&node, &files.path("pipeline.yaml")));
    assert!(until(|| runs(&node)), "{:#}\n{}", status(&node), node.stderr());
    // A node that does not require signatures still keeps them.
    let node = node.stop().with_settings(Settings::default()).start();
    assert!(until(|| runs(&node)), "{:#}", status(&node));
    let node = node.stop().with_settings(files.settings()).start();
    assert!(until(|| runs(&node)), "{:#}\n{}", status(&node), node.stderr());
}

#[test]
fn a_watched_file_is_deployed_when_its_signature_arrives() {
    let files = Files::new();
    let watched = files.path("watched");
    let settings = files.settings().with("plugin.watch.dir", &super::text(&watched));
    let node = Node::start_with(settings);
    files.sign("filter.wasm", "release");
    succeed(&apply(&node, &files.path("pipeline.yaml")));
    fs::create_dir_all(watched.join("p")).expect("it can be made");
    // The node must not open a pipe: that would block until something writes to it.
    let pipe = watched.join("p/f.wasm.sig");
    let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).expect("it can be made");
    files.component("watched/p/f.wasm", 1);
    let of_pipe = || {
        let error = status(&node)["not_deployed"][0]["error"].to_string();
        error.contains("f.wasm.sig: it is not a regular file")
    };
    assert!(until(of_pipe), "{:#}\n{}", status(&node), node.stderr());
    fs::remove_file(&pipe).expect("it can be removed");
    let is_unsigned = || {
        let error = status(&node)["not_deployed"][0]["error"].to_string();
        error.contains("it has no signature")
    };
    assert!(until(is_unsigned), "{:#}\n{}", status(&node), node.stderr());
    files.sign("watched/p/f.wasm", "release");
    let number = || stage_of(&status(&node), "s")["plugins"][0]["number"].clone();
    assert!(until(|| number() == 2), "{:#}\n{}", status(&node), node.stderr());
    assert!(until(|| status(&node)["not_deployed"] == json!([])), "{:#}", status(&node));
}

#[test]
fn a_signature_is_inspected_without_a_node() {
    let files = Files::new();
    let (component, keys) = (files.text("filter.wasm"), files.text("trusted"));
    let inspect = |args: &[&str]| millstream(&[&["plugin", "inspect", &component], args].concat());
    refused(&inspect(&["--keys", &keys]), "it has no signature");
    files.sign("filter.wasm", "release");
    let shown = inspect(&[]);
    assert!(shown.stdout.contains("not checked: pass --keys"), "{}\n{}", shown.stdout, shown.stderr);
    let shown = inspect(&["--keys", &keys]);
    assert!(shown.stdout.contains("signed by release"), "{}\n{}", shown.stdout, shown.stderr);
    assert_eq!(succeed(&inspect(&["--keys", &keys, "--json"]))["signature"]["trusted_as"], "release");
    refused(&inspect(&["--keys", &files.text("other.pub")]), "not a trusted one");
    files.component("filter.wasm", 9);
    refused(&inspect(&[]), "the signature belongs to another file");
    // `keygen` overwrites no key.
    let again = millstream(&["plugin", "keygen", &files.text("release")]);
    refused(&again, "can't write");
    // If one of the two files exists, `keygen` does not create the other one.
    let public = fs::read(files.path("release.pub")).expect("it is there");
    fs::remove_file(files.path("release")).expect("it can be removed");
    refused(&millstream(&["plugin", "keygen", &files.text("release")]), "release.pub");
    assert_eq!(fs::read(files.path("release.pub")).expect("it is there"), public);
    assert!(!files.path("release").exists());
    fs::remove_file(files.path("other.pub")).expect("it can be removed");
    let secret = fs::read(files.path("other")).expect("it is there");
    refused(&millstream(&["plugin", "keygen", &files.text("other")]), "can't write");
    assert_eq!(fs::read(files.path("other")).expect("it is there"), secret);
    assert!(!files.path("other.pub").exists());
    let open = millstream(&["plugin", "sign", &component, "--key", &files.text("trusted")]);
    refused(&open, "other users can read it");
}

#[test]
fn a_policy_without_keys_is_an_error() {
    let mut up = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let dir = TempDir::new().expect("a temporary directory");
    up.args(["up", "--data-dir"]).arg(dir.path());
    let ended = run_to_end(up.env("MILLSTREAM_CONFIG_PLUGIN_SIGNATURE_POLICY", "required"));
    assert!(!ended.status.success());
    assert!(ended.stderr.contains("without plugin.signature.keys"), "{}", ended.stderr);
}
