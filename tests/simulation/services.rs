//! The servers beside the cluster: an S3 bucket, and the receiver of a sink. They share a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get, post};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt as _;
use simulated_machines::{Machine, count};

use crate::settings::random;

const PORT: u16 = 9000;

pub(crate) struct Services {
    pub(crate) machine: Machine,
    pub(crate) stored: Arc<Mutex<Stored>>,
}

#[derive(Default)]
pub(crate) struct Stored {
    objects: BTreeMap<String, Bytes>,
    /// The bodies that the sink has sent.
    pub(crate) received: Vec<Bytes>,
    /// The chance that a request gets a 503. Half of these take effect all the same.
    pub(crate) failure_chance: f64,
}

type Shared = State<Arc<Mutex<Stored>>>;

impl Services {
    pub(crate) fn start() -> Self {
        let (machine, stored) = (Machine::new(1), Arc::<Mutex<Stored>>::default());
        let routes = Router::new().route("/receiver", post(receive)).route("/bucket/{*key}", any(object));
        let routes = routes.route("/bucket", get(list)).route("/bucket/", get(list));
        let routes = routes.layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&stored));
        machine.spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                axum::serve(tokio::net::TcpListener::bind((machine.address(), PORT)).await?, routes).await
            })
        });
        Self { machine, stored }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}:{PORT}", self.machine.address())
    }
}

fn answer(stored: &Mutex<Stored>, handle: impl FnOnce(&mut Stored) -> Response) -> Response {
    let (mut random, mut stored) = (random(), stored.lock());
    if !random.random_bool(stored.failure_chance) {
        return handle(&mut stored);
    }
    count("service: answered 503");
    if random.random() {
        handle(&mut stored);
    }
    StatusCode::SERVICE_UNAVAILABLE.into_response()
}

async fn receive(State(stored): Shared, body: Bytes) -> Response {
    answer(&stored, |stored| {
        stored.received.push(body);
        StatusCode::OK.into_response()
    })
}

async fn object(
    State(stored): Shared,
    Path(key): Path<String>,
    method: Method,
    of: HeaderMap,
    body: Bytes,
) -> Response {
    count(&format!("bucket: {method} in {}", key.split('/').next().unwrap_or_default()));
    answer(&stored, |stored| match method {
        Method::PUT => {
            stored.objects.insert(key, body);
            [("etag", "\"1\"")].into_response()
        }
        Method::DELETE => {
            stored.objects.remove(&key);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => match stored.objects.get(&key) {
            Some(bytes) => part_of(bytes, &of),
            None => (StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>").into_response(),
        },
    })
}

fn part_of(bytes: &Bytes, headers: &HeaderMap) -> Response {
    let range =
        headers.get("range").and_then(|range| range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
    let [first, last] = <[&str; 2]>::from(range.expect("the node asks for ranges")).map(str::parse::<usize>);
    let (first, end) = (first.expect("a number"), bytes.len().min(last.expect("a number") + 1));
    if first >= end {
        return (StatusCode::RANGE_NOT_SATISFIABLE, "<Error><Code>InvalidRange</Code></Error>")
            .into_response();
    }
    let range = format!("bytes {first}-{}/{}", end - 1, bytes.len());
    (StatusCode::PARTIAL_CONTENT, [("content-range", range)], bytes.slice(first..end)).into_response()
}

async fn list(State(stored): Shared, Query(query): Query<BTreeMap<String, String>>) -> Response {
    let prefix = query.get("prefix").map_or("", String::as_str);
    answer(&stored, |stored| {
        let (mut xml, mut folders) = ("<ListBucketResult>".to_owned(), BTreeSet::new());
        for (key, bytes) in stored.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            let _ = match key[prefix.len()..].split_once('/') {
                Some((folder, _)) if !folders.insert(folder) => continue,
                Some((folder, _)) => {
                    write!(xml, "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                None => write!(
                    xml,
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                ),
            };
        }
        (xml + "</ListBucketResult>").into_response()
    })
}
