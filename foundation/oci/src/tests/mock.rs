//! A registry on loopback that keeps objects in memory. A test can answer any request in its place.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::Digest;

#[derive(Debug, Clone, Default)]
pub(super) struct Seen {
    pub(super) method: String,
    /// With the query.
    pub(super) path: String,
    pub(super) host: String,
    pub(super) authorization: String,
    pub(super) body: Vec<u8>,
}

pub(super) enum Reply {
    /// A status, lines of headers, and a body.
    Whole(u16, String, Vec<u8>),
    /// These bytes, and then nothing until the client closes the connection.
    Stall(&'static str),
    /// These bytes, and then the end of the connection.
    Cut(&'static str),
    /// A body without a length. It ends only far beyond any limit of the client.
    Endless,
}

impl Reply {
    pub(super) fn status(status: u16, header: &str) -> Option<Self> {
        Some(Self::Whole(status, format!("{header}\r\n"), Vec::new()))
    }

    pub(super) fn body(status: u16, body: impl ToString) -> Option<Self> {
        Some(Self::Whole(status, String::new(), body.to_string().into_bytes()))
    }
}

type Override = Box<dyn FnMut(&Seen) -> Option<Reply> + Send>;

#[derive(Default)]
struct State {
    /// By tag and by digest.
    objects: BTreeMap<String, Vec<u8>>,
    seen: Vec<Seen>,
    answer: Option<Override>,
}

pub(super) struct Mock {
    pub(super) address: String,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let state = Arc::clone(&mock.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        mock
    }

    /// Lets a function answer first. Requests for which it returns none get the answer of a registry.
    pub(super) fn answer(&self, answer: impl FnMut(&Seen) -> Option<Reply> + Send + 'static) {
        self.state.lock().unwrap().answer = Some(Box::new(answer));
    }

    pub(super) fn put(&self, name: &str, bytes: impl Into<Vec<u8>>) {
        self.state.lock().unwrap().objects.insert(name.to_owned(), bytes.into());
    }

    pub(super) fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.state.lock().unwrap().objects.get(name).cloned()
    }

    /// Returns the requests since the last call.
    pub(super) fn take_seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.state.lock().unwrap().seen)
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let seen = read_request(&stream)?;
    let reply = {
        let mut state = state.lock().unwrap();
        state.seen.push(seen.clone());
        let own = state.answer.as_mut().and_then(|answer| answer(&seen));
        own.or_else(|| as_registry(&mut state.objects, seen)).unwrap()
    };
    match reply {
        Reply::Whole(status, headers, body) => {
            write!(stream, "HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\n\r\n", body.len())?;
            stream.write_all(&body)
        }
        Reply::Stall(start) => {
            stream.write_all(start.as_bytes())?;
            stream.read(&mut [0]).map(drop)
        }
        Reply::Cut(start) => stream.write_all(start.as_bytes()),
        Reply::Endless => {
            stream.write_all(b"HTTP/1.1 200 X\r\nConnection: close\r\n\r\n")?;
            io::copy(&mut io::repeat(b' ').take(1 << 28), &mut stream).map(drop)
        }
    }
}

fn read_request(stream: &TcpStream) -> io::Result<Seen> {
    let mut reader = BufReader::new(stream);
    let mut seen = Seen::default();
    for line in reader.by_ref().lines() {
        let line = line?;
        let Some((name, value)) = line.split_once(' ') else { break };
        match name.to_ascii_lowercase().as_str() {
            "host:" => seen.host = value.to_owned(),
            "authorization:" => seen.authorization = value.to_owned(),
            "content-length:" => seen.body = vec![0; value.parse().unwrap()],
            "get" | "post" | "put" => {
                seen.method = name.to_owned();
                seen.path = value.trim_end_matches(" HTTP/1.1").to_owned();
            }
            _ => {}
        }
    }
    reader.read_exact(&mut seen.body)?;
    Ok(seen)
}

fn as_registry(
    objects: &mut BTreeMap<String, Vec<u8>>,
    Seen { method, path, body, .. }: Seen,
) -> Option<Reply> {
    let name = path.rsplit('/').next().unwrap();
    let digest_header = |bytes: &[u8]| format!("Docker-Content-Digest: {}", Digest::of(bytes));
    match (method.as_str(), objects.get(name)) {
        ("GET", Some(bytes)) => Some(Reply::Whole(200, digest_header(bytes) + "\r\n", bytes.clone())),
        ("GET", None) => Reply::body(404, r#"{"errors": [{"message": "unknown"}]}"#),
        ("POST", _) => Reply::status(202, "Location: /v2/upload?state=1"),
        _ if path.contains("/manifests/")
            || name == format!("upload?state=1&digest={}", Digest::of(&body)) =>
        {
            objects.insert(name.to_owned(), body.clone());
            objects.insert(Digest::of(&body).to_string(), body.clone());
            Reply::status(201, &digest_header(&body))
        }
        _ => Reply::body(400, ""),
    }
}
