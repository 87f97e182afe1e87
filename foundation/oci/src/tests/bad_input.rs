//! Registries that are damaged, down, or send something else than a plugin.

use super::*;

impl World {
    fn answer_at(&self, folder: &'static str, reply: fn() -> Option<Reply>) {
        self.mock.answer(move |seen| seen.path.contains(folder).then(reply)?);
    }
}

#[test]
fn a_wrong_digest_is_refused_and_not_cached() {
    let world = World::new();
    let layer = Digest::of(WASM).to_string();
    world.mock.put(&layer, vec![0; WASM.len()]);
    assert!(world.refuses(":1", "the layer has the digest").contains(&format!("not {layer}")));
    world.mock.put(&layer, &WASM[1..]);
    world.refuses(":1", "the layer has the digest");
    world.mock.put(&layer, WASM);
    assert_eq!(world.pull(":1").unwrap().wasm, WASM);
    world.refuses(&format!("@{layer}"), "this is the sha-256 of a plugin's file");

    let other = Digest::of(b"other").to_string();
    world.refuses(&format!("@{other}"), "the registry has no such manifest (unknown)");
    world.mock.put(&other, world.mock.get("1").unwrap());
    world.refuses(&format!("@{other}"), "the manifest has the digest");
    world.answer_at("manifests", || {
        Reply::status(200, &format!("Docker-Content-Digest: {}", Digest::of(b"x")))
    });
    world.refuses(":1", "the manifest has the digest");
}

#[test]
fn other_manifests_than_those_of_plugins_are_refused_without_a_download() {
    let world = World::new();
    let layer =
        |digest: &str, size: Value| json!({"mediaType": "application/wasm", "digest": digest, "size": size});
    let digest = Digest::of(WASM).to_string();
    let image =
        |media_type: &str| json!({"config": {"mediaType": media_type}, "layers": [{"mediaType": "tar"}]});
    for (manifest, expected) in [
        (image("application/vnd.oci.image.config.v1+json"), "it is a container image"),
        (image("application/vnd.docker.container.image.v1+json"), "it is a container image"),
        (image("application/vnd.cncf.helm.config.v1+json"), "an artifact with 0 layers of application/wasm"),
        (json!({"layers": [layer(&digest, json!(1)), layer(&digest, json!(1))]}), "with 2 layers"),
        (
            json!({"layers": [layer(&digest, json!(8_000_000_000_u64))]}),
            "has 8000000000 bytes, and a node takes",
        ),
        (json!({"layers": [layer(&digest, json!(-1))]}), "the layer has no size"),
        (json!({"layers": [layer("sha256:../../x", json!(1))]}), "a digest that is not a sha-256"),
        (json!("<html>"), "the manifest is not a JSON object"),
    ] {
        world.mock.put("bad", manifest.to_string());
        world.refuses(":bad", expected);
    }
    assert!(world.mock.take_seen().iter().all(|seen| !seen.path.contains("blobs")));
}

#[test]
fn a_body_is_read_only_up_to_its_limit() {
    let world = World::new();
    let gigabytes = || Some(Reply::Stall("HTTP/1.1 200 X\r\nContent-Length: 8000000000\r\n\r\n"));
    for reply in [|| Some(Reply::Endless), gigabytes] {
        world.answer_at("manifests", reply);
        world.refuses(":1", "the manifest has more than 4194304 bytes");
        world.answer_at("blobs", reply);
        world.refuses(":1", &format!("the layer has more than {} bytes", WASM.len()));
    }
}

#[test]
fn a_registry_that_hangs_is_given_up() {
    let mut world = World::new();
    world.client.variables.set(variables::TIMEOUT, "100ms");
    world.answer_at("/", || Some(Reply::Stall("")));
    world.refuses(":1", "did not answer in time");
    world.answer_at("manifests", || Some(Reply::Stall("HTTP/1.1 200 X\r\nContent-Length: 9\r\n\r\n{")));
    world.refuses(":1", "did not answer in time");
    world.client.variables.set(variables::TIMEOUT, "soon");
    world.refuses(":1", "MILLSTREAM_OCI_TIMEOUT is not valid");
}

#[test]
fn a_registry_that_fails_is_named() {
    let world = World::new();
    world.answer_at("blobs", || Some(Reply::Cut("HTTP/1.1 200 X\r\nContent-Length: 9\r\n\r\n{")));
    world.refuses(":1", &format!("{} can't be reached", world.mock.address));
    world.answer_at("blobs", || Reply::status(307, "Location: /v2/blobs/again?signed"));
    world.refuses(":1", "redirects again and again");
    world.answer_at("manifests", || Some(Reply::Cut("SSH-2.0\r\n\r\n")));
    world.refuses(":1", "is not that of an OCI registry");
    world.answer_at("upload?", || Reply::body(507, json!({"errors": [{"message": "the disk\nis full"}]})));
    let error = world.push(":2", WASM).unwrap_err();
    assert!(error.ends_with("answered with 507 Insufficient Storage (the disk is full)"), "{error}");
    assert_eq!(world.mock.get("2"), None);
}
