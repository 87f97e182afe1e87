//! Passwords and tokens: where they come from, and where they never go.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::docker_config;
use crate::login::Secret;

/// `ada:pass:word` in base64.
const ENCODED: &str = "YWRhOnBhc3M6d29yZA==";

fn require_password(seen: &Seen) -> Option<Reply> {
    (seen.authorization != format!("Basic {ENCODED}"))
        .then(|| Reply::status(401, "WWW-Authenticate: Basic"))?
}

/// Demands a token for the right actions from the service at `realm`.
fn require_token(seen: &Seen, realm: &str) -> Option<Reply> {
    let actions = if seen.method == "GET" { "pull" } else { "pull,push" };
    let challenge = format!("WWW-Authenticate: Bearer realm=\"{realm}\",service=s,scope=\"r:{actions}\"");
    let is_allowed = seen.authorization.starts_with(&format!("Bearer for {}", actions.replace(',', "%2C")));
    (!is_allowed).then(|| Reply::status(401, &challenge))?
}

impl World {
    fn log_in(&mut self, password: &str) {
        self.client.variables.set(variables::REGISTRY, &self.mock.address);
        self.client.variables.set(variables::USERNAME, "ada");
        self.client.variables.set(variables::PASSWORD, password);
    }

    fn write_config(&self, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.home.path().join(".docker")).unwrap();
        fs::write(self.home.path().join(".docker/config.json"), bytes).unwrap();
    }

    /// Makes the registry demand tokens, and returns the service that gives them out.
    fn token_service(&self, is_allowed: fn(&Seen) -> bool) -> Mock {
        let service = Mock::start();
        service.answer(move |seen| {
            let fields = format!("{}{}", seen.path, String::from_utf8_lossy(&seen.body));
            let actions = fields.split_once("service=s&scope=r%3A").filter(|_| is_allowed(seen));
            actions.map_or(Reply::body(401, ""), |(_, actions)| {
                Reply::body(200, json!({"access_token": format!("for {actions}")}))
            })
        });
        let realm = format!("http://{}/token", service.address);
        self.mock.answer(move |seen| require_token(seen, &realm));
        service
    }
}

#[test]
fn a_password_goes_only_to_the_registry_that_it_is_for() {
    let mut world = World::new();
    world.mock.answer(require_password);
    world.refuses(":1", &format!("run `docker login {}`", world.mock.address));
    world.log_in("pass:word\n");
    world.client.variables.set(variables::REGISTRY, "");
    world.refuses(":1", "is not sent without MILLSTREAM_OCI_REGISTRY");
    world.client.variables.set(variables::REGISTRY, "other.test");
    world.refuses(":1", "needs a login");
    assert!(world.mock.take_seen().iter().all(|seen| seen.authorization.is_empty()));
    world.log_in("pass:word\n");
    assert_eq!(world.push(":2", WASM).unwrap(), world.pull(":2").unwrap().digest);
    world.log_in("wrong");
    world.refuses(":1", "refuses the login from the flags or the environment");
}

#[test]
fn a_token_is_fetched_with_a_password_a_refresh_token_or_nothing() {
    let mut world = World::new();
    world.token_service(|seen| seen.authorization.is_empty());
    world.write_config("{ damaged");
    assert_eq!(world.pull(":1").unwrap().wasm, WASM);

    world.token_service(|seen| seen.body.ends_with(b"grant_type=refresh_token&refresh_token=a%26b"));
    world.refuses(":1", "config.json can't be read: line 1 is not JSON");
    world.write_config(json!({"auths": {&world.mock.address: {"identitytoken": "a&b"}}}).to_string());
    world.push(":2", WASM).unwrap();

    let service = world.token_service(|seen| require_password(seen).is_none());
    world.log_in("pass:word");
    // Signing needs a token to pull, and then one to push.
    world.client.sign(&world.reference(":1"), str::to_owned).unwrap();
    assert_eq!(service.take_seen().len(), 2);
    assert!(world.mock.take_seen().iter().all(|seen| !seen.authorization.starts_with("Basic")));

    world.log_in("");
    world.client.variables.set(variables::TOKEN, "for pull");
    world.pull(":1").unwrap();
    assert_eq!(service.take_seen().len(), 0);
}

#[test]
fn no_login_follows_a_redirect_or_an_upload_to_another_host() {
    let mut world = World::new();
    world.log_in("pass:word");
    let storage = Mock::start();
    storage.put("signed", WASM);
    let address = storage.address.clone();
    world.mock.answer(move |seen| match seen.method.as_str() {
        _ if require_password(seen).is_some() => require_password(seen),
        "POST" => Reply::status(202, &format!("Location: http://{address}/upload?state=1")),
        _ if seen.path.contains("blobs") => Reply::status(307, &format!("Location: http://{address}/signed")),
        _ => None,
    });
    world.push(":2", WASM).unwrap();
    storage.answer(|seen| require_token(seen, &format!("http://{}/token", seen.host)));
    assert!(!world.refuses(":1", "answered with 401").contains("signed"));
    storage.answer(|_| None);
    assert_eq!(world.pull(":1").unwrap().wasm, WASM);
    let seen = storage.take_seen();
    assert_eq!(Vec::from_iter(seen.iter().map(|seen| &*seen.method)), ["PUT", "PUT", "GET", "GET"]);
    assert!(seen.iter().all(|seen| seen.authorization.is_empty()));
}

#[test]
fn a_token_service_can_not_pass_a_login_on() {
    let mut world = World::new();
    let other = Mock::start();
    let location = format!("Location: http://{}/token", other.address);
    world.token_service(|_| false).answer(move |_| Reply::status(307, &location));
    world.write_config(json!({"auths": {&world.mock.address: {"identitytoken": "secret"}}}).to_string());
    world.refuses(":1", "answered with 307");
    world.log_in("pass:word");
    world.refuses(":1", "answered with 404");
    let [seen] = &other.take_seen()[..] else { panic!("only the GET is followed") };
    assert!(seen.authorization.is_empty() && seen.body.is_empty());
}

#[test]
fn no_message_repeats_a_login() {
    let mut world = World::new();
    world.log_in("pass:word");
    for echo in ["pass:word", ENCODED] {
        let body = json!({"errors": [{"message": format!("bad login {echo}")}]});
        world.mock.answer(move |seen| require_password(seen).or_else(|| Reply::body(403, &body)));
        assert!(!world.refuses(":1", "refuses the login").contains(echo));
    }
}

/// One test has all helpers: a script can't be run if another thread starts a process while it is written.
#[test]
fn logins_are_found_in_dockers_file_and_through_its_helpers() {
    let mut world = World::new();
    let script = r#"#!/bin/sh
        read -r server
        case $1:$server in
            get:a.test) echo '{"Username": "ada", "Secret": "pass:word"}';;
            get:https://index.docker.io/v1/) echo '{"Username": "<token>", "Secret": "refresh"}';;
            get:b.test) echo 'credentials not found in native keychain'; exit 1;;
            *) echo 'secret output'; exit 1;;
        esac"#;
    let helper = world.home.path().join("docker-credential-mine");
    fs::write(&helper, script).unwrap();
    fs::set_permissions(helper, fs::Permissions::from_mode(0o700)).unwrap();
    world.client.variables.set("PATH", world.home.path().to_str().unwrap());
    let find = |name: &str| {
        let login = docker_config::find(&world.client.variables, &format!("oci://{name}").parse().unwrap());
        login.map(|login| login.map(|login| login.secret))
    };
    let password = Secret::Password { user: "ada".into(), password: "pass:word".into() };
    let auth = json!({"auth": ENCODED});
    let token = json!({"registrytoken": "t"});
    for (config, name, expected) in [
        (json!({"auths": {"https://A.test/v2/": auth}}), "a.test/x", Some(password.clone())),
        (json!({"auths": {"a.test": auth}}), "a.test:5000/x", None),
        (json!({"auths": {"https://index.docker.io/v1/": auth}}), "docker.io/x", Some(password.clone())),
        (
            json!({"auths": {"a.test": auth, "a.test/x": token}}),
            "a.test/x/y",
            Some(Secret::Token("t".into())),
        ),
        (json!({"auths": {"a.test": auth, "a.test/x": token}}), "a.test/xy", Some(password.clone())),
        (json!({"auths": {"a.test": {}}, "credsStore": "mine"}), "a.test/x", Some(password.clone())),
        (json!({"credHelpers": {"a.test": "mine"}, "credsStore": "no"}), "a.test/x", Some(password.clone())),
        (json!({"credsStore": "mine"}), "docker.io/x", Some(Secret::RefreshToken("refresh".into()))),
        (json!({"credsStore": "mine"}), "b.test/x", None),
        (json!({"auths": {"b.test": auth}, "credsStore": "mine"}), "b.test/x", Some(password.clone())),
        (json!([]), "a.test/x", None),
    ] {
        world.write_config(config.to_string());
        assert!(find(name) == Ok(expected), "{config} {name}");
    }
    let text =
        format!("\u{feff}{}", json!({"auths": {"a.test": {"username": "ada", "password": "pass:word"}}}));
    for bytes in [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        world.write_config(bytes);
        assert!(find("a.test/x") == Ok(Some(password.clone())));
    }
    for (config, expected) in [
        (json!({"credsStore": "mine"}), "docker-credential-mine has failed"),
        (json!({"credsStore": "absent"}), "docker-credential-absent can't be run"),
        (json!({"auths": {"c.test": {"auth": "secret!"}}}), "is not USER:PASSWORD in base64"),
    ] {
        world.write_config(config.to_string());
        let error = find("c.test/x").err().unwrap();
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    }
}
