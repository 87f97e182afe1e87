//! Tests of the client against a mock registry. This file has their common parts, and the tests without a fault.

mod bad_input;
mod logins;
mod mock;

use serde_json::{Value, json};
use tempfile::TempDir;

use self::mock::{Mock, Reply, Seen};
use crate::variables::{self, Variables};
use crate::{Artifact, Client, Digest, Reference};

/// A component that imports the function `in` and exports it as `out`. A component inside it imports `no`.
const WASM: &[u8] = b"\0asm\x0d\0\x01\0\
    \x04\x11\0asm\x0d\0\x01\0\x0a\x07\x01\0\x02no\x01\0\
    \x0a\x07\x01\0\x02in\x01\0\x0b\x09\x01\0\x03out\x01\0\0";
const CREATED: &str = "2026-01-01T00:00:00Z";

/// A registry in which the tag `1` has [`WASM`], and a client with an empty home.
struct World {
    mock: Mock,
    home: TempDir,
    client: Client,
    digest: Digest,
}

impl World {
    fn new() -> Self {
        let mock = Mock::start();
        let home = TempDir::new().unwrap();
        let mut variables = Variables::default();
        variables.set("HOME", home.path().to_str().unwrap());
        variables.set(variables::TIMEOUT, "10m");
        let client = Client { variables, plugin_bytes_max: 1000, tls: Box::new(millstream_http::public_tls) };
        let mut world = Self { mock, home, client, digest: Digest::of(b"") };
        world.digest = world.push(":1", WASM).unwrap();
        world.mock.take_seen();
        world
    }

    fn reference(&self, end: &str) -> Reference {
        format!("oci://{}/team/mask{end}", self.mock.address).parse().unwrap()
    }

    fn push(&self, end: &str, wasm: &[u8]) -> Result<Digest, String> {
        self.client
            .push(&self.reference(end), wasm, Some("signed"), CREATED)
            .map_err(|error| error.to_string())
    }

    fn pull(&self, end: &str) -> Result<Artifact, String> {
        self.client.pull(&self.reference(end)).map_err(|error| error.to_string())
    }

    #[track_caller]
    fn refuses(&self, end: &str, expected: &str) -> String {
        let error = self.pull(end).unwrap_err();
        assert!(error.contains(expected), "{error}");
        error
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&self.mock.get(name).unwrap()).unwrap()
    }
}

#[test]
fn a_plugin_is_pushed_in_the_layout_of_the_cncf_and_comes_back() {
    let world = World::new();
    let manifest = world.json("1");
    assert_eq!(manifest["mediaType"], "application/vnd.oci.image.manifest.v1+json");
    assert_eq!(manifest["config"]["mediaType"], "application/vnd.wasm.config.v0+json");
    let title = json!({"org.opencontainers.image.title": "mask.wasm"});
    let layer = json!({"mediaType": "application/wasm", "digest": Digest::of(WASM), "size": WASM.len(), "annotations": title});
    assert_eq!(manifest["layers"], json!([layer]));
    let config = json!({
        "created": CREATED, "architecture": "wasm", "os": "wasip2", "layerDigests": [Digest::of(WASM)],
        "component": {"imports": ["in"], "exports": ["out"]},
    });
    assert_eq!(world.json(manifest["config"]["digest"].as_str().unwrap()), config);

    let pushed =
        Artifact { digest: world.digest.clone(), wasm: WASM.into(), signature: Some("signed".into()) };
    assert_eq!(world.pull(":1").unwrap(), pushed);
    assert_eq!(world.push("", WASM).unwrap(), world.digest);
    assert_eq!(world.pull(":latest").unwrap(), pushed);
    assert!(world.push(&format!("@{}", world.digest), WASM).unwrap_err().contains("name only a tag"));
}

#[test]
fn a_tag_is_always_looked_up_and_a_cached_digest_never() {
    let world = World::new();
    let pinned = format!(":1@{}", world.pull(":1").unwrap().digest);
    world.push(":1", b"\0asm\x01\0\0\0").unwrap();
    assert_eq!(world.pull(":1").unwrap().wasm, b"\0asm\x01\0\0\0");
    world.mock.take_seen();
    assert_eq!(world.pull(&pinned).unwrap().wasm, WASM);
    assert_eq!(world.mock.take_seen().len(), 0);

    let cached = world.home.path().join(".cache/millstream/oci").join(Digest::of(WASM).digits());
    std::fs::write(&cached, "damaged").unwrap();
    assert_eq!(world.pull(&pinned).unwrap().wasm, WASM);
    assert_eq!(std::fs::read(cached).unwrap(), WASM);
}

#[test]
fn a_cache_that_can_not_be_written_is_not_needed() {
    let world = World::new();
    std::fs::write(world.home.path().join(".cache"), "a file").unwrap();
    assert_eq!(world.pull(":1").unwrap().wasm, WASM);
}

#[test]
fn an_index_leads_to_its_entry_for_webassembly() {
    let world = World::new();
    let entry = |digest: &Digest, architecture: &str, os: &str| json!({"digest": digest, "platform": {"architecture": architecture, "os": os}});
    let other = Digest::of(b"other");
    let entries = [
        entry(&other, "amd64", "linux"),
        entry(&other, "wasm", "wasip1"),
        entry(&world.digest, "wasm", "wasip2"),
    ];
    for entries in [json!(entries), json!([{"digest": world.digest}])] {
        let index = json!({"manifests": entries}).to_string();
        world.mock.put("index", index.clone());
        let pulled = world.pull(":index").unwrap();
        assert_eq!((pulled.digest, pulled.wasm), (Digest::of(index.as_bytes()), WASM.to_vec()));
    }
    world.mock.put("index", json!({"manifests": entries[..1]}).to_string());
    world.refuses(":index", "an index of container images");
    world.mock.put("index", json!({"manifests": [entries[2], entries[2]]}).to_string());
    world.refuses(":index", "an index of several artifacts");
}

#[test]
fn signing_keeps_the_other_fields_of_a_manifest() {
    let world = World::new();
    let mut manifest = world.json("1");
    manifest["annotations"] = json!({"other": "kept"});
    world.mock.put("1", manifest.to_string());
    let digest = world.client.sign(&world.reference(":1"), |sha256| format!("for {sha256}")).unwrap();
    let pulled = world.pull(":1").unwrap();
    assert_eq!(
        (pulled.digest, pulled.signature),
        (digest, Some(format!("for {}", Digest::of(WASM).digits())))
    );
    assert_eq!(world.json("1")["annotations"]["other"], "kept");
}

#[test]
fn a_busy_registry_is_asked_again() {
    let world = World::new();
    let mut statuses = vec![429, 503];
    world.mock.answer(move |seen| Reply::body(statuses.pop_if(|_| seen.path.contains("blobs"))?, ""));
    assert_eq!(world.pull(":1").unwrap().wasm, WASM);
}
