//! A registry behind a URL, for the plugins of a worker and for its `apply`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use axum::http::Method;
use futures_util::future::BoxFuture;
use millstream_api::request::path_segment;
use millstream_codecs::registry_client::{Cause, Client, RegistryAddress, RequestError, path_of};
use millstream_pipelines::backend::{NewSchema, Subjects};
use millstream_registry::{Guid, Reference, Schema as Body, VersionBody, rules};
use millstream_runtime::schemas::{Asked, Schema, SchemaKey, SchemaSource, SubjectVersion, Unavailable};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::{body_of, format_of};

/// The limits for all schemas that one schema refers to.
const REFERENCES_MAX: usize = 1000;
const REFERENCED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// After this many unknown ids since a catch-up, the highest id is asked for.
const MISSES_MAX: u32 = 4;
/// The codes of a missing subject, version, schema, and level of a subject.
const NOT_FOUND: [u32; 4] = [40401, 40402, 40403, 40408];

pub(crate) struct HttpSchemas {
    remote: Arc<Remote>,
    /// Has the threads for requests.
    handle: Handle,
}

struct Remote {
    client: Client,
    ids: Mutex<Ids>,
    vendor: Mutex<Vendor>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Vendor {
    #[default]
    Unknown,
    /// Its last revision, and the round in which it was asked for.
    Millstream { revision: u64, round: u64 },
    /// It has no revisions, and reuses an id at once.
    Other,
}

/// Knowledge that saves a request for each id of a flood of unknown ones.
#[derive(Default)]
struct Ids {
    /// An id that exists. A registry names its highest id only together with a schema.
    known: Option<u32>,
    /// Counts the catch-ups. Each of them outdates the other fields.
    round: u64,
    misses: u32,
    highest: Option<u64>,
}

/// The reason why a lookup has no result, in the words for a worker's operator.
struct Failed {
    /// None if no server has answered.
    status: Option<u16>,
    reason: String,
}

impl HttpSchemas {
    pub(crate) fn new(address: RegistryAddress) -> Self {
        let remote =
            Remote { client: Client::of_worker(address), ids: Mutex::default(), vendor: Mutex::default() };
        Self { remote: Arc::new(remote), handle: Handle::current() }
    }

    fn ask<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Remote) -> Result<T, Failed> + Send + 'static,
    ) -> Asked<'static, T> {
        let remote = Arc::clone(&self.remote);
        let asked = self.handle.spawn_blocking(move || ask(&remote));
        Box::pin(async move {
            let answer = asked.await.map_err(|error| Unavailable(error.to_string()))?;
            answer.map_err(|failed| Unavailable(failed.reason))
        })
    }
}

impl Remote {
    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failed> {
        self.call(&Method::GET, path, None)
    }

    /// Returns none if the registry says that the thing does not exist.
    fn call<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<T>, Failed> {
        match self.client.call::<T>(method, path, body.map(Value::to_string).as_deref()) {
            Ok(answer) => Ok(Some(answer)),
            Err(error) => failure_of(error).map_or(Ok(None), Err),
        }
    }

    fn begin_round(&self) -> u64 {
        let mut ids = self.ids.lock();
        *ids = Ids { known: ids.known, round: ids.round + 1, misses: 0, highest: None };
        ids.round
    }

    fn update_revision(&self) -> Result<(), Failed> {
        let round = self.begin_round();
        let revision = match self.get::<Value>("/schemas/revision") {
            Err(failed) if failed.status.is_none_or(|status| status >= 500) => return Err(failed),
            answer => answer.ok().flatten().and_then(|answer| answer["revision"].as_u64()),
        };
        let mut vendor = self.vendor.lock();
        match (*vendor, revision) {
            (Vendor::Millstream { round: later, .. }, Some(_)) if later > round => {}
            (_, Some(revision)) => *vendor = Vendor::Millstream { revision, round },
            (Vendor::Millstream { .. }, None) => {
                return Err(Failed { status: None, reason: "it no longer tells its revision".to_owned() });
            }
            (_, None) => *vendor = Vendor::Other,
        }
        Ok(())
    }

    fn is_beyond(&self, id: u32) -> bool {
        i32::try_from(id).is_err() || self.ids.lock().highest.is_some_and(|highest| u64::from(id) > highest)
    }

    /// Counts an unknown id. A registry that does not name its highest id is asked for each one.
    fn missed(&self) {
        let mut ids = self.ids.lock();
        ids.misses = ids.misses.saturating_add(1);
        let (Some(known), round) = (ids.known.filter(|_| ids.misses == MISSES_MAX), ids.round) else {
            return;
        };
        drop(ids);
        let answer: Option<Value> = self.get(&format!("/schemas/ids/{known}?fetchMaxId=true")).ok().flatten();
        let mut ids = self.ids.lock();
        if ids.round == round {
            ids.highest =
                answer.and_then(|answer| answer["maxId"].as_u64()).filter(|max| *max >= u64::from(known));
        }
    }

    fn by_id(&self, id: u32) -> Result<Option<Schema>, Failed> {
        let Some(body) = self.get::<Body>(&format!("/schemas/ids/{id}"))? else {
            self.missed();
            return Ok(None);
        };
        self.ids.lock().known = Some(id);
        let referenced = self.referenced(body.references.clone())?;
        let write_rule = std::iter::once(&body)
            .chain(referenced.values())
            .find_map(|body| rules::write_rule(body.rule_set.as_ref()));
        let references = referenced.into_iter().map(|(name, body)| (name, body.text)).collect();
        Ok(Some(Schema { id, format: format_of(body.schema_type), text: body.text, references, write_rule }))
    }

    fn by_guid(&self, guid: Guid) -> Result<Option<Schema>, Failed> {
        let ids = match self.get::<Vec<Value>>(&format!("/schemas/guids/{guid}/ids")) {
            // An older registry has no GUIDs. The other route shows that the URL is right.
            Err(Failed { status: Some(404), .. }) => self.get::<Value>("/schemas/types").map(|_| None)?,
            ids => ids?,
        };
        let is_ours = |place: &&Value| place["context"].as_str().is_none_or(|context| context == ".");
        let id =
            ids.iter().flatten().find(is_ours).and_then(|place| u32::try_from(place["id"].as_u64()?).ok());
        id.map_or(Ok(None), |id| self.by_id(id))
    }

    /// Returns all schemas that these references lead to, by name.
    fn referenced(&self, references: Vec<Reference>) -> Result<BTreeMap<String, Body>, Failed> {
        let mut queue = VecDeque::from(references);
        let mut schemas = BTreeMap::new();
        let mut bytes = 0;
        let failed = |reason: String| Failed { status: None, reason };
        while let Some(Reference { name, subject, version }) = queue.pop_front() {
            if schemas.contains_key(&name) {
                continue;
            }
            let path = format!("{}/versions/{version}?deleted=true", subject_path(&subject));
            let missing = || {
                failed(format!(
                    "version {version} of subject {subject:?}, to which a schema refers, is missing"
                ))
            };
            let body: Body = self.get(&path)?.ok_or_else(missing)?;
            bytes += body.text.len() + body.references.len() * size_of::<Reference>();
            if schemas.len() >= REFERENCES_MAX || bytes > REFERENCED_BYTES_MAX {
                let limits = format!("{REFERENCES_MAX} schemas or {REFERENCED_BYTES_MAX} bytes");
                return Err(failed(format!("a schema refers to more than {limits}")));
            }
            queue.extend(body.references.iter().cloned());
            schemas.insert(name, body);
        }
        Ok(schemas)
    }

    fn look_up(&self, subject: &str, body: &Value) -> Result<Option<u32>, Failed> {
        let found: Option<VersionBody> = self.call(&Method::POST, &subject_path(subject), Some(body))?;
        Ok(found.map(|found| found.version.cast_unsigned()))
    }
}

impl SchemaSource for HttpSchemas {
    fn catch_up(&self) -> Asked<'_, ()> {
        self.remote.begin_round();
        Box::pin(async { Ok(()) })
    }

    fn update_revision(&self) -> Asked<'_, ()> {
        self.ask(Remote::update_revision)
    }

    fn revision(&self) -> u64 {
        match *self.remote.vendor.lock() {
            Vendor::Millstream { revision, .. } => revision,
            Vendor::Unknown | Vendor::Other => 0,
        }
    }

    fn delays_reuse(&self) -> bool {
        *self.remote.vendor.lock() != Vendor::Other
    }

    fn schema(&self, key: SchemaKey) -> Asked<'_, Option<Schema>> {
        match key {
            SchemaKey::Id(id) if self.remote.is_beyond(id) => Box::pin(async { Ok(None) }),
            SchemaKey::Id(id) => self.ask(move |remote| remote.by_id(id)),
            SchemaKey::Guid(guid) => self.ask(move |remote| remote.by_guid(Guid(guid))),
        }
    }

    fn version<'a>(&'a self, subject: &'a str, number: Option<u32>) -> Asked<'a, Option<SubjectVersion>> {
        let version = match number.map(i32::try_from) {
            None => "latest".to_owned(),
            Some(Ok(number @ 1..)) => number.to_string(),
            Some(_) => return Box::pin(async { Ok(None) }),
        };
        let path = format!("{}/versions/{version}", subject_path(subject));
        self.ask(move |remote| {
            let found: Option<VersionBody> = remote.get(&path)?;
            Ok(found.map(|found| SubjectVersion {
                number: found.version.cast_unsigned(),
                id: found.id.cast_unsigned(),
            }))
        })
    }

    fn subject_rule<'a>(&'a self, subject: &'a str) -> Asked<'a, Option<String>> {
        let path = format!("/config/{}?defaultToGlobal=true", path_segment(subject));
        self.ask(move |remote| match remote.get::<Value>(&path) {
            // Serializers need neither this route nor the right to it: new versions get the rules of the settings.
            Err(Failed { status: Some(400..500), .. }) => Ok(None),
            config => Ok(config?.and_then(|config| rules::configured_write_rule(|name| config.get(name)))),
        })
    }

    fn subjects(&self, id: u32, with_deleted: bool) -> Asked<'_, Vec<String>> {
        if self.remote.is_beyond(id) {
            return Box::pin(async { Ok(Vec::new()) });
        }
        self.ask(move |remote| {
            let subjects: Option<Vec<String>> =
                remote.get(&format!("/schemas/ids/{id}/subjects?deleted={with_deleted}"))?;
            if subjects.is_none() {
                remote.missed();
            }
            Ok(subjects.unwrap_or_default())
        })
    }
}

impl Subjects for HttpSchemas {
    fn numbers<'a>(&'a self, subject: &'a str, with_deleted: bool) -> Asked<'a, Vec<u32>> {
        let path = format!("{}/versions?deleted={with_deleted}", subject_path(subject));
        self.ask(move |remote| {
            let mut numbers: Vec<u32> = remote.get(&path)?.unwrap_or_default();
            numbers.sort_unstable();
            Ok(numbers)
        })
    }

    fn level<'a>(&'a self, subject: &'a str) -> Asked<'a, String> {
        let path = format!("/config/{}?defaultToGlobal=true", path_segment(subject));
        self.ask(move |remote| {
            let level = |config: Option<Value>| Some(config?["compatibilityLevel"].as_str()?.to_owned());
            match level(remote.get(&path)?) {
                Some(own) => Ok(own),
                None => Ok(level(remote.get("/config")?).unwrap_or_else(|| "BACKWARD".to_owned())),
            }
        })
    }

    fn look_up<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> Asked<'a, Option<u32>> {
        let (subject, body) = (subject.to_owned(), json!(body_of(schema)));
        self.ask(move |remote| remote.look_up(&subject, &body))
    }

    fn set_level<'a>(&'a self, subject: &'a str, level: &'a str) -> BoxFuture<'a, Result<(), String>> {
        let (path, body) = (format!("/config/{}", path_segment(subject)), json!({ "compatibility": level }));
        let set = self.ask(move |remote| remote.call::<Value>(&Method::PUT, &path, Some(&body)));
        Box::pin(async move {
            let answer = set.await.map_err(|Unavailable(reason)| reason)?;
            answer
                .map(drop)
                .ok_or_else(|| "the registry sets no level for a subject without versions".to_owned())
        })
    }

    fn register<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> BoxFuture<'a, Result<u32, String>> {
        let (subject, body) = (subject.to_owned(), json!(body_of(schema)));
        let registered = self.ask(move |remote| {
            let path = format!("{}/versions", subject_path(&subject));
            let answer: Option<Value> = remote.call(&Method::POST, &path, Some(&body))?;
            // An older registry answers only with the id.
            match answer.and_then(|answer| u32::try_from(answer["version"].as_u64()?).ok()) {
                Some(number) => Ok(Some(number)),
                None => remote.look_up(&subject, &body),
            }
        });
        Box::pin(async move {
            let number = registered.await.map_err(|Unavailable(reason)| reason)?;
            number.ok_or_else(|| "the registry has not stored it".to_owned())
        })
    }
}

/// Returns none for the registry's "not found".
fn failure_of(RequestError { url, cause }: RequestError) -> Option<Failed> {
    let (status, refusal) = match cause {
        Cause::Answer(status, refusal) => (status.as_u16(), refusal),
        Cause::NoAnswer(error) | Cause::Unreadable(error) => {
            return Some(Failed { status: None, reason: format!("{url} does not answer: {error}") });
        }
    };
    let reason = match status {
        404 if NOT_FOUND.contains(&refusal.error_code) => return None,
        401 => "refuses the login: check basic.auth.user.info in --client-config".to_owned(),
        404 | 200..=399 => format!(
            "answers {status}, but not as a schema registry: check the URL, which ends with /registry for Millstream"
        ),
        _ if refusal.error_code > 0 => format!("answers {status}: {}", refusal.message),
        _ => format!("answers {status}"),
    };
    Some(Failed { status: Some(status), reason: format!("{url} {reason}") })
}

fn subject_path(subject: &str) -> String {
    path_of("/subjects", subject)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Returns a registry whose server gives these answers, one for each connection, and the paths that it is asked for.
    fn serve(answers: Vec<(u16, &'static str)>) -> (HttpSchemas, thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let urls = vec![format!("http://{}", listener.local_addr().unwrap())];
        let answer = move |(status, body): (u16, &str)| {
            let (mut client, _) = listener.accept().unwrap();
            let head =
                BufReader::new(&client).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            let head: Vec<String> = head.collect();
            assert!(head.iter().any(|line| line.ends_with("Basic YTpodW50ZXIy")), "{head:?}");
            write!(
                client,
                "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
            head[0].split(' ').nth(1).unwrap().to_owned()
        };
        let address = RegistryAddress { urls, user_info: Some("a:hunter2".to_owned().into()), tls: None };
        (HttpSchemas::new(address), thread::spawn(move || answers.into_iter().map(answer).collect()))
    }

    const UNKNOWN: (u16, &str) = (404, r#"{"error_code": 40403, "message": "Schema not found"}"#);

    #[tokio::test]
    async fn only_the_registry_can_deny_a_schema() {
        let failures = [(404, "<html>"), (401, ""), (503, ""), (200, "<html>")];
        let (schemas, server) = serve([&[UNKNOWN], &failures[..]].concat());
        assert_eq!(schemas.schema(SchemaKey::Id(1)).await, Ok(None));
        for expected in ["check the URL", "refuses the login", "answers 503", "check the URL"] {
            let Unavailable(reason) = schemas.schema(SchemaKey::Id(1)).await.unwrap_err();
            assert!(reason.contains(expected) && !reason.contains("hunter2"), "{reason}");
        }
        server.join().unwrap();
    }

    #[tokio::test]
    async fn a_flood_of_unknown_ids_costs_few_requests_and_hides_no_new_id() {
        let user = (200, r#"{"schema": "u", "references": [{"name": "n", "subject": "a/b", "version": 2}]}"#);
        let (plain, highest) = ((200, r#"{"schema": "r"}"#), (200, r#"{"schema": "u", "maxId": 7}"#));
        let (schemas, server) = serve(vec![user, plain, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN, highest, plain]);
        let found = schemas.schema(SchemaKey::Id(7)).await.unwrap().unwrap();
        assert_eq!(found.references, [("n".to_owned(), "r".to_owned())]);
        for id in 8..1000 {
            assert_eq!(schemas.schema(SchemaKey::Id(id)).await, Ok(None));
        }
        schemas.catch_up().await.unwrap();
        assert!(schemas.schema(SchemaKey::Id(8)).await.unwrap().is_some());
        assert_eq!(server.join().unwrap()[1], "/subjects/a%2Fb/versions/2?deleted=true");
    }
}
