//! Finds the logins of `docker login` and `podman login`: in their files, or through a credential helper.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use crate::login::{Login, Secret};
use crate::reference::{DOCKER_HUB, Reference, registry_name};
use crate::variables::Variables;

/// Most bytes of a file, and of the output of a helper.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A helper may ask its user to unlock a keyring.
const HELPER_TIME_MAX: Duration = Duration::from_secs(120);
/// The name under which Docker stores the login of Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";
/// The user name with which a helper marks a refresh token.
const TOKEN_USER: &str = "<token>";

/// Returns the first login that a file has for a reference. If there is none, the error says which file or helper
/// can't be read.
pub(crate) fn find(variables: &Variables, reference: &Reference) -> Result<Option<Login>, String> {
    let of_docker = variables
        .below("DOCKER_CONFIG", "config.json")
        .or_else(|| variables.below("HOME", ".docker/config.json"));
    let paths = [
        variables.get("REGISTRY_AUTH_FILE").map(PathBuf::from),
        of_docker,
        variables.below("XDG_RUNTIME_DIR", "containers/auth.json"),
    ];
    let mut result = Ok(None);
    for path in paths.into_iter().flatten() {
        match find_in(&path, variables, reference) {
            Ok(Some(login)) => return Ok(Some(login)),
            other => result = result.and(other),
        }
    }
    result
}

fn find_in(path: &Path, variables: &Variables, reference: &Reference) -> Result<Option<Login>, String> {
    let origin = path.display().to_string();
    let config = match read(path) {
        Ok(config) => config,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{origin} can't be read: {error}")),
    };
    let stored = entry(&config["auths"], reference);
    let helper = entry(&config["credHelpers"], reference).map_or(&config["credsStore"], |(_, name)| name);
    let of_helper = match helper.as_str().filter(|name| !name.is_empty()) {
        None => Ok(None),
        Some(name) if reference.registry() == DOCKER_HUB => ask_helper(name, DOCKER_HUB_KEY, variables),
        Some(name) => ask_helper(name, reference.registry(), variables),
    };
    match (of_helper, stored) {
        (Ok(Some(login)), _) => Ok(Some(login)),
        (of_helper, None) => of_helper,
        (of_helper, Some((key, stored))) => match stored_secret(stored) {
            Some(secret) => Ok(Some(Login { secret, origin })),
            None if text(stored, "auth").is_some() => {
                Err(format!("the \"auth\" of {key} in {origin} is not USER:PASSWORD in base64"))
            }
            None => of_helper,
        },
    }
}

fn read(path: &Path) -> io::Result<Value> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    // This follows a byte order mark, also that of UTF-16.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(&text)
        .map_err(|error| io::Error::other(format!("line {} is not JSON", error.line())))
}

/// Returns the entry for a reference. A key is a URL or a host; with Podman, the start of a repository may follow the
/// host, and the longest one is taken.
fn entry<'a>(entries: &'a Value, reference: &Reference) -> Option<(&'a String, &'a Value)> {
    let repository = format!("{}/", reference.repository);
    let mut by_length = BTreeMap::new();
    for (key, value) in entries.as_object()? {
        let path =
            key.split_once('/').filter(|_| !key.contains("://")).unwrap_or_default().1.trim_matches('/');
        let is_above = path.is_empty() || repository.starts_with(&format!("{path}/"));
        if is_above && registry_name(key) == reference.registry() {
            by_length.insert((path.len(), key == reference.registry()), (key, value));
        }
    }
    by_length.into_values().next_back()
}

fn text(object: &Value, field: &str) -> Option<String> {
    object[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

fn stored_secret(stored: &Value) -> Option<Secret> {
    let encoded = || {
        let digits: String = text(stored, "auth")?.split_whitespace().collect();
        let login = String::from_utf8(BASE64_STANDARD.decode(digits).ok()?).ok()?;
        let (user, password) = login.trim_end_matches(['\r', '\n']).split_once(':')?;
        Some(Secret::Password { user: user.to_owned(), password: password.to_owned() })
    };
    let plain =
        || Some(Secret::Password { user: text(stored, "username")?, password: text(stored, "password")? });
    let token = text(stored, "registrytoken").map(Secret::Token);
    token.or_else(|| text(stored, "identitytoken").map(Secret::RefreshToken)).or_else(encoded).or_else(plain)
}

/// The error does not quote the helper's output, which may be a secret.
fn ask_helper(name: &str, server: &str, variables: &Variables) -> Result<Option<Login>, String> {
    let origin = format!("docker-credential-{name}");
    if name.contains('/') {
        return Err(format!("the credential helper {name:?} is a path, not a name"));
    }
    let output =
        run_helper(&origin, server, variables).map_err(|error| format!("{origin} can't be run: {error}"))?;
    let answer: Value = serde_json::from_str(&output).unwrap_or_default();
    let secret = match (text(&answer, "Username").unwrap_or_default(), text(&answer, "Secret")) {
        (user, Some(token)) if user == TOKEN_USER => Secret::RefreshToken(token),
        (user, Some(password)) => Secret::Password { user, password },
        (_, None) if answer.is_object() || output.contains("credentials not found") => return Ok(None),
        (_, None) => return Err(format!("{origin} has failed; `echo {server} | {origin} get` shows why")),
    };
    Ok(Some(Login { secret, origin }))
}

fn run_helper(program: &str, server: &str, variables: &Variables) -> io::Result<String> {
    let mut command = Command::new(program);
    command.arg("get").envs(variables.get("PATH").map(|path| ("PATH", path)));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    // A helper may answer without reading its input.
    let _ = child.stdin.take().expect("it is a pipe").write_all(server.as_bytes());
    let stdout = child.stdout.take().expect("it is a pipe");
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(io::read_to_string(stdout.take(BYTES_MAX))));
    let output = receiver.recv_timeout(HELPER_TIME_MAX);
    let _ = child.kill();
    child.wait()?;
    output.map_err(|_| io::Error::other(format!("it did not answer within {HELPER_TIME_MAX:?}")))?
}
