//! `millstream up --secure`, as users see it: the first login, later starts, and a broker that joins with a token.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::{ANY_PORT, FAILED, USAGE, assert_refused};
use crate::node::{Ended, Process, command, run_to_end};

/// A node that stops when its standard input closes.
struct SecuredNode {
    process: Process,
    /// The document with which it reported that it serves.
    ready: Value,
}

impl SecuredNode {
    fn start(command: &mut Command) -> Self {
        let command = command.arg("--while-stdin-is-open").env("MILLSTREAM_LOG", "off");
        let (process, line) = Process::start(command.stdin(Stdio::piped()), None);
        Self { process, ready: serde_json::from_str(&line).unwrap() }
    }

    fn kafka(&self) -> &str {
        self.ready["kafka"].as_str().unwrap()
    }

    fn stop(mut self) {
        drop(self.process.0.stdin.take());
        assert!(self.process.wait().expect("it ends").success());
    }
}

/// The files of the administrator of a secured cluster.
struct Administrator {
    home: TempDir,
    data: PathBuf,
    admin: String,
}

impl Administrator {
    /// Starts a new node, and writes its password into the file for clients, as the user is told to.
    fn of_new_node() -> (Self, SecuredNode) {
        let home = TempDir::new().unwrap();
        let (data, password) = (home.path().join("data"), home.path().join("password"));
        let mut up = command(&data, ANY_PORT, ANY_PORT);
        let node = SecuredNode::start(up.arg("--secure").arg("--password-file").arg(&password));
        let security = &node.ready["security"];
        assert_eq!((&security["user"], &security["password"]), (&Value::from("admin"), &Value::Null));
        let file = Path::new(security["client_properties"].as_str().unwrap());
        let settings = fs::read_to_string(file).unwrap();
        let password = fs::read_to_string(&password).unwrap();
        fs::write(file, settings.replace("\"PASSWORD\"", &format!("\"{}\"", password.trim()))).unwrap();
        let admin = format!("https://{}", node.ready["admin"].as_str().unwrap());
        (Self { home, data, admin }, node)
    }

    fn security(&self, file: &str) -> PathBuf {
        self.data.join("security").join(file)
    }

    fn run(&self, arguments: &[&str]) -> Ended {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(arguments).env("MILLSTREAM_ADMIN", &self.admin);
        for variable in ["MILLSTREAM_TOKEN", "MILLSTREAM_ADMIN_CA", "MILLSTREAM_CLIENT_CONFIG"] {
            command.env_remove(variable);
        }
        run_to_end(command.env("XDG_CONFIG_HOME", self.home.path()))
    }

    #[track_caller]
    fn succeeds(&self, arguments: &[&str]) -> String {
        let ended = self.run(arguments);
        assert!(ended.status.success(), "{arguments:?}: {}", ended.stderr);
        ended.stdout
    }

    fn log_in(&self) {
        let (authorities, password) = (self.security("authorities.pem"), self.home.path().join("password"));
        let [authorities, password] = [&authorities, &password].map(|path| path.to_str().unwrap());
        self.succeeds(&["login", "--ca", authorities, "--password-file", password]);
    }
}

#[test]
fn a_secured_node_needs_a_login_from_its_first_start() {
    let (administrator, node) = Administrator::of_new_node();
    let settings = administrator.security("client.properties");
    let settings = settings.to_str().unwrap();
    administrator.succeeds(&["topic", "create", "orders", "--client-config", settings]);
    // Its requests do not go through librdkafka.
    let found = administrator.succeeds(&["txn", "find-hanging", "--client-config", settings]);
    assert!(found.contains("no transaction hangs"), "{found}");
    assert!(!administrator.run(&["topic", "list", "--bootstrap", node.kafka()]).status.success());
    assert!(!administrator.run(&["status"]).status.success());
    administrator.log_in();
    administrator.succeeds(&["status"]);
    node.stop();

    // A later start needs no flag, and shows no password.
    let node = SecuredNode::start(&mut command(&administrator.data, ANY_PORT, ANY_PORT));
    assert_eq!(node.ready["security"], Value::Null);
    let list = ["topic", "list", "--bootstrap", node.kafka()];
    assert!(!administrator.run(&list).status.success());
    let listed = administrator.succeeds(&[&list[..], &["--client-config", settings]].concat());
    assert!(listed.contains("orders"), "{listed}");
    node.stop();
}

#[test]
fn a_broker_joins_a_secured_cluster_with_a_token() {
    let (administrator, first) = Administrator::of_new_node();
    administrator.log_in();
    let token = administrator.succeeds(&["cluster", "invite"]);
    let join = |data: &Path| {
        let mut up = command(data, ANY_PORT, ANY_PORT);
        up.args(["--secure", "--node-id", "2", "--join", token.trim()]);
        up
    };
    let data = administrator.home.path().join("second");
    let second = SecuredNode::start(&mut join(&data));
    assert_eq!(second.ready["security"], Value::Null, "the cluster has an administrator");
    let health = administrator.succeeds(&["cluster", "status", "--json"]);
    let health: Value = serde_json::from_str(&health).unwrap();
    assert_eq!(health["brokers"].as_array().map(Vec::len), Some(2), "{health}");
    let other = administrator.home.path().join("other");
    assert_refused(&mut join(&other), FAILED, &["the token was used already"]);
    // The token in the command does not matter any more.
    second.stop();
    SecuredNode::start(&mut join(&data)).stop();
    first.stop();
}

#[test]
fn a_node_that_everyone_on_the_network_could_use_does_not_start() {
    let home = TempDir::new().unwrap();
    let any = "0.0.0.0:0";
    let words =
        ["listeners=PLAINTEXT://0.0.0.0:0", "millstream up --secure --listen 0.0.0.0:0", "--insecure"];
    assert_refused(&mut command(home.path(), any, ANY_PORT), USAGE, &words);
    let words = ["admin.listener=0.0.0.0:0", "millstream up --secure --admin 0.0.0.0:0", "--insecure"];
    assert_refused(&mut command(home.path(), ANY_PORT, any), USAGE, &words);
    assert!(!home.path().join("meta.redb").exists(), "a cluster has begun");
}

#[test]
fn nothing_is_secured_if_that_would_lock_users_out() {
    let home = TempDir::new().unwrap();
    let (data, old) = (home.path().join("data"), home.path().join("old"));
    // Standard output is a file here, which must not get the password.
    let mut up = Command::new(env!("CARGO_BIN_EXE_millstream"));
    up.args(["up", "--secure", "--data-dir"]).arg(&data);
    assert_refused(&mut up, USAGE, &["terminal", "--password-file FILE"]);
    assert!(!data.exists());
    fs::create_dir(&old).unwrap();
    fs::write(old.join("meta.redb"), "").unwrap();
    let mut up = command(&old, ANY_PORT, ANY_PORT);
    assert_refused(up.arg("--secure"), USAGE, &["without security", "docs/guides/security.md"]);
}
