//! A node whose admin listener authenticates its clients, as users see it: the command line, and plain HTTP.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use tempfile::TempDir;

use crate::http_client;
use crate::node::{Ended, Node, Settings, patience, run_to_end, until};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The command line of a user with a home directory of its own.
pub(crate) struct User {
    home: TempDir,
    admin: String,
    authority: Option<String>,
}

impl User {
    pub(crate) fn at(admin: String) -> Self {
        Self { home: TempDir::new().unwrap(), admin, authority: None }
    }

    fn run(&self, arguments: &str) -> Ended {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(arguments.split_whitespace()).args(["--admin", &self.admin]);
        for variable in ["MILLSTREAM_TOKEN", "MILLSTREAM_ADMIN_CA", "MILLSTREAM_ADMIN_CERT"] {
            command.env_remove(variable);
        }
        if let Some(path) = &self.authority {
            command.env("MILLSTREAM_ADMIN_CA", path);
        }
        run_to_end(command.current_dir(self.home.path()).env("XDG_CONFIG_HOME", self.home.path()))
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, arguments: &str) -> String {
        let ended = self.run(arguments);
        assert!(ended.status.success(), "{arguments}: {}", ended.stderr);
        ended.stdout
    }

    /// Returns the error.
    #[track_caller]
    pub(crate) fn fails(&self, arguments: &str, word: &str) -> String {
        let ended = self.run(arguments);
        assert!(!ended.status.success(), "{arguments}: {}", ended.stdout);
        assert!(ended.stderr.contains(word), "{arguments}: {word:?} is not in: {}", ended.stderr);
        ended.stderr
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).unwrap();
    }

    pub(crate) fn log_in(&self, user: &str, password: &str) {
        self.write("password", password);
        self.succeeds(&format!("login --user {user} --password-file password"));
    }
}

/// Starts a node with the users admin, who may do everything, and alice. Their passwords are PASSWORD-OF-USER.
pub(crate) fn secured(protocol: &str, more: &[(&str, &str)]) -> Node {
    let node = Node::start();
    // Without security, everyone may create users. Without them, nobody could log in afterwards.
    let operator = User::at(node.admin().to_string());
    for user in ["admin", "alice"] {
        operator.write("password", &format!("password-of-{user}\n"));
        operator.succeeds(&format!("user create {user} --password-file password"));
    }
    let settings = Settings::default()
        .with("listener.security.protocol.map", &format!("ADMIN:{protocol}"))
        .with("authorizer.class.name", AUTHORIZER)
        .with("super.users", "User:admin");
    let settings = more.iter().fold(settings, |settings, (key, value)| settings.with(key, value));
    node.stop().with_settings(settings).start()
}

/// Sends a GET with `USER:PASSWORD`, and returns its connection.
fn get(node: &Node, path: &str, login: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(node.admin()).unwrap();
    stream.set_read_timeout(Some(patience())).unwrap();
    let login = match login {
        "" => String::new(),
        login => format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(login)),
    };
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n{login}Connection: close\r\n\r\n").unwrap();
    BufReader::new(stream)
}

/// Returns the status of the answer to a GET without a login.
fn status(node: &Node, path: &str) -> u16 {
    let mut answer = String::new();
    get(node, path, "").read_to_string(&mut answer).unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn users_do_what_entries_allow() {
    let node = secured("SASL_PLAINTEXT", &[]);
    for (path, expected) in [("/healthz", 200), ("/readyz", 200), ("/metrics", 401), ("/v1/status", 401)] {
        assert_eq!(status(&node, path), expected, "{path}");
    }
    let [admin, alice] = [(); 2].map(|()| User::at(node.admin().to_string()));
    admin.fails("status", "millstream login");
    admin.write("password", "password-of-alice");
    admin.fails("login --password-file password", "the password is wrong");
    admin.log_in("admin", "password-of-admin");
    admin.succeeds("status");
    let stored = admin.home.path().join("millstream/credentials.json");
    assert_eq!(fs::metadata(stored).unwrap().permissions().mode() & 0o777, 0o600);

    alice.log_in("alice", "password-of-alice");
    alice.fails("status", "User:alice needs DESCRIBE on the cluster");
    admin.succeeds("acl add --allow-principal User:alice --operation describe --cluster");
    alice.succeeds("status");
    alice.fails("user delete admin", "ALTER on the cluster");

    // Another password ends the tokens.
    admin.write("password", "another");
    admin.succeeds("user passwd alice --password-file password");
    alice.fails("status", "log in again");
    alice.log_in("alice", "another");
    alice.succeeds("status");
    alice.succeeds("logout");
    alice.fails("status", "needs a login");

    // The changes of Kafka clients are in the same log. Here, they need no login.
    let mut create = Command::new(env!("CARGO_BIN_EXE_millstream"));
    create.args(["topic", "create", "orders", "--bootstrap", &node.bootstrap()]);
    assert!(!run_to_end(&mut create).status.success());

    let log = node.stderr();
    let audit: Vec<&str> = log.lines().filter(|line| line.contains("millstream::audit")).collect();
    assert!(audit.iter().any(|line| line.contains("User:alice") && line.contains("refused")), "{audit:?}");
    assert!(audit.iter().any(|line| line.contains("User:admin") && line.contains("/v1/acls")), "{audit:?}");
    let is_create = |line: &str| line.contains("CreateTopics") && line.contains("orders");
    let refused = audit.iter().find(|line| is_create(line));
    assert!(refused.is_some_and(|line| line.contains("TOPIC_AUTHORIZATION_FAILED")), "{audit:?}");
    assert!(!log.contains("password-of") && !log.contains("mst_"), "the log has a secret");
}

/// Symptom: the error for an empty password from standard input was "can't read -". Cause: the option's value was shown
/// as a path. Fix: the error names standard input.
#[test]
fn the_error_names_standard_input() {
    let user = User::at("127.0.0.1:1".to_owned());
    user.fails("user create alice --password-file -", "can't read standard input: its first line is empty");
}

/// A user who may apply pipelines can't use them to read topics that the user may not read.
#[test]
fn a_pipeline_needs_the_permissions_of_its_author() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let [admin, alice] = [(); 2].map(|()| User::at(node.admin().to_string()));
    admin.log_in("admin", "password-of-admin");
    alice.log_in("alice", "password-of-alice");
    let copy = "pipeline: p\nstages: {s: {from: secret, to: copy}}\n\
                topics: {secret: {partitions: 1}, copy: {partitions: 1}}\n";
    admin.write("p.yaml", copy);
    alice.write("p.yaml", copy);
    admin.succeeds("acl add --allow-principal User:alice --operation alter --cluster");
    alice.fails("apply p.yaml", "READ on topic secret");
    admin.succeeds("apply p.yaml");
    for command in [
        "tap p/s",
        "explain p/s --key a",
        "state get p/s/counts a",
        "pipeline reset p --to beginning",
        "plugin rollback p/f",
    ] {
        let error = alice.fails(command, "READ on a topic that it may not describe");
        assert!(!error.contains("secret") && !error.contains("p.s"), "{error}");
    }
    admin.succeeds("acl add --allow-principal User:alice --operation describe --topic secret");
    alice.fails("tap p/s", "READ on topic secret");
    alice.fails("explain p/s --key a", "READ on topic secret");
    alice.fails("state get p/s/counts a", "READ on topic secret");
    admin.fails("state get p/s/counts a", "stage p/s has no state");
    alice.fails("pipeline reset p --to beginning", "READ on topic secret");
    for options in ["--topic secret", "--topic copy", "--group p.s"] {
        admin.succeeds(&format!("acl add --allow-principal User:alice --operation read {options}"));
    }
    admin.succeeds("acl add --allow-principal User:alice --operation write --topic copy");
    alice.succeeds("apply p.yaml");

    let mut tap = get(&node, "/v1/tap?pipeline=p&stage=s", "alice:password-of-alice");
    let mut first = String::new();
    tap.read_line(&mut first).unwrap();
    assert!(first.starts_with("HTTP/1.1 200 "), "{first}");
    admin.succeeds("user delete alice");
    let mut rest = String::new();
    tap.read_to_string(&mut rest).unwrap();
    assert!(rest.contains("your login"), "{rest}");
}

#[test]
fn a_diff_needs_the_permissions_of_a_deploy_and_of_a_tap() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let [admin, alice] = [(); 2].map(|()| User::at(node.admin().to_string()));
    admin.log_in("admin", "password-of-admin");
    alice.log_in("alice", "password-of-alice");
    let file = "pipeline: p\ntopics: {in: {partitions: 1}, out: {partitions: 1}}\n\
                plugins: {f: {file: builtin:filter, config: {field: n, gte: 1}}}\nstages: {s: {from: in, plugin: f, to: out}}\n";
    admin.write("p.yaml", file);
    admin.succeeds("apply p.yaml");
    let allow =
        |what: &str| admin.succeeds(&format!("acl add --allow-principal User:alice --operation {what}"));
    let diff = r#"plugin diff p/f --config {"field":"n","gte":2}"#;
    allow("read --topic in");
    alice.fails(diff, "ALTER");
    for what in ["alter --cluster", "read --group p.s", "write --topic out"] {
        allow(what);
    }
    alice.fails(diff, "READ on topic out");
    allow("read --topic out");
    alice.fails(diff, "the comparison is incomplete");
}

/// Names may have any character that a line of text can have, and passwords, too.
#[test]
fn users_with_odd_names_and_passwords_log_in() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let admin = User::at(node.admin().to_string());
    admin.log_in("admin", "password-of-admin");
    for (name, password) in [("größe", "a:b:ß "), ("CN=a,O=b/c%2F?#", "\"\\'")] {
        admin.write("password", password);
        admin.succeeds(&format!("user create {name} --password-file password"));
        let user = User::at(node.admin().to_string());
        user.log_in(name, password);
        user.fails("status", &format!("User:{name} needs DESCRIBE"));
        admin.succeeds(&format!("user delete {name}"));
        user.fails("status", "log in again");
    }
    admin.fails("user create a:b --password-file password", "colon");
    // The token of a user who logs out is revoked.
    let other = User::at(node.admin().to_string());
    other.log_in("alice", "password-of-alice");
    let listed = |user: &User| user.succeeds("user tokens").lines().count();
    let before = listed(&admin);
    other.succeeds("logout");
    assert_eq!(listed(&admin), before - 1);
}

/// Writes a certificate as `openssl req -x509` makes it: self-signed, and marked as an authority.
fn write_certificate(path: &Path, last_year: i32) {
    let key = KeyPair::generate().unwrap();
    let mut parameters = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = date_time_ymd(last_year, 1, 1);
    fs::write(path, parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
}

#[test]
fn status_and_the_metric_follow_the_certificate_in_use() {
    let home = TempDir::new().unwrap();
    let [file, next, trusted] = ["node.pem", "next.pem", "trusted.pem"].map(|name| home.path().join(name));
    write_certificate(&file, 2200);
    write_certificate(&next, 2300);
    fs::write(&trusted, [fs::read(&file).unwrap(), fs::read(&next).unwrap()].concat()).unwrap();
    let node = secured("SASL_SSL", &[("ssl.keystore.location", file.to_str().unwrap())]);
    let mut user = User::at(format!("https://{}", node.admin()));
    user.authority = Some(trusted.display().to_string());
    user.log_in("admin", "password-of-admin");
    let wait_for = |text: &str| {
        assert!(
            until(|| user.succeeds("cluster status").contains(text)),
            "cluster status does not say {text:?}"
        );
    };
    let valid_years = || {
        let request = http_client::request_as("admin", "GET", format!("https://{}/metrics", node.admin()));
        let (status, metrics) = http_client::send(request, ());
        assert_eq!(status, 200, "{metrics}");
        let name = "millstream_certificate_valid_seconds{listener=\"ADMIN\"} ";
        let seconds: f64 = metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap();
        seconds / (365.25 * 24.0 * 3600.0)
    };
    let first = valid_years();
    write_certificate(&file, 2020);
    wait_for("has expired on");
    assert!(user.succeeds("status").contains("the old certificate stays in use on ADMIN"));
    assert_eq!((valid_years() - first).round(), 0.0);
    fs::rename(&next, &file).unwrap();
    wait_for("all is well");
    assert_eq!((valid_years() - first).round(), 100.0);
}

#[test]
fn a_client_of_a_tls_listener_is_told_what_it_lacks() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("node.pem");
    write_certificate(&file, 2200);
    let file = file.display().to_string();
    let node = secured("SASL_SSL", &[("ssl.keystore.location", &file)]);
    User::at(node.admin().to_string()).fails("status", "https://");
    let mut user = User::at(format!("https://{}", node.admin()));
    user.fails("status", "MILLSTREAM_ADMIN_CA");
    user.authority = Some(file);
    user.fails("status", "millstream login");
    user.log_in("admin", "password-of-admin");
    // The login remembers the authority.
    user.authority = None;
    user.succeeds("status");
}
