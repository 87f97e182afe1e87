//! The layout of a plugin in a registry: a manifest that names a configuration and one layer, which is the plugin's file.

use serde_json::{Value, json};
use wasmparser::{Parser, Payload};

use crate::digest::Digest;
use crate::error::RegistryError;

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// With Docker's types, a registry sends a container image instead of saying that there is none.
pub(crate) const ACCEPTED_TYPES: &str = "application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json";
const CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
const LAYER_TYPE: &str = "application/wasm";
/// Older tools write the other two.
const LAYER_TYPES: [&str; 3] = [
    LAYER_TYPE,
    "application/vnd.wasm.content.layer.v1+wasm",
    "application/vnd.module.wasm.content.layer.v1+wasm",
];
/// The annotation with the text of the signature's file. Not every registry can attach a second artifact.
const SIGNATURE: &str = "millstream.plugin.signature";
/// The annotation by which `oras pull` names a layer's file.
const TITLE: &str = "org.opencontainers.image.title";

/// A manifest or an index. It keeps the fields that other tools have written.
pub(crate) struct Manifest(Value);

/// The object that a manifest leads to.
pub(crate) enum Target {
    /// The entry of an index for WebAssembly.
    Manifest(Digest),
    Layer {
        digest: Digest,
        bytes: u64,
    },
}

impl Manifest {
    pub(crate) fn new(config: &[u8], wasm: &[u8], file_name: &str) -> Self {
        let describe = |media_type: &str, bytes: &[u8]| json!({"mediaType": media_type, "digest": Digest::of(bytes), "size": bytes.len()});
        let mut layer = describe(LAYER_TYPE, wasm);
        layer["annotations"] = json!({TITLE: file_name});
        let config = describe(CONFIG_TYPE, config);
        Self(json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": [layer]}))
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, RegistryError> {
        if Parser::is_component(bytes) || Parser::is_core_wasm(bytes) {
            return Err(RegistryError::DigestOfLayer);
        }
        let value = serde_json::from_slice(bytes).ok().filter(Value::is_object);
        value.map(Self).ok_or(RegistryError::Malformed("the manifest is not a JSON object"))
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    pub(crate) fn media_type(&self) -> &str {
        self.0["mediaType"].as_str().unwrap_or(MANIFEST_TYPE)
    }

    pub(crate) fn signature(&self) -> Option<&str> {
        self.0["annotations"][SIGNATURE].as_str()
    }

    pub(crate) fn set_signature(&mut self, signature: &str) {
        if !self.0["annotations"].is_object() {
            self.0["annotations"] = json!({});
        }
        self.0["annotations"][SIGNATURE] = json!(signature);
    }

    pub(crate) fn target(&self) -> Result<Target, RegistryError> {
        if let Some(entries) = self.0["manifests"].as_array() {
            return Ok(Target::Manifest(digest_of(entry_for_wasm(entries)?)?));
        }
        let layers = self.0["layers"].as_array().map_or(&[][..], Vec::as_slice);
        let is_wasm = |layer: &&Value| LAYER_TYPES.iter().any(|media_type| layer["mediaType"] == *media_type);
        match layers.iter().filter(is_wasm).collect::<Vec<_>>()[..] {
            [layer] => {
                let bytes =
                    layer["size"].as_u64().ok_or(RegistryError::Malformed("the layer has no size"))?;
                Ok(Target::Layer { digest: digest_of(layer)?, bytes })
            }
            [] if self.is_image() => Err(RegistryError::NotAPlugin("a container image".to_owned())),
            ref found => Err(RegistryError::NotAPlugin(format!(
                "an artifact with {} layers of {LAYER_TYPE}",
                found.len()
            ))),
        }
    }

    fn is_image(&self) -> bool {
        let config_type = self.0["config"]["mediaType"].as_str().unwrap_or_default();
        config_type.contains(".image.") || self.0["fsLayers"].is_array()
    }
}

/// Returns the only entry of the best kind: a component, other WebAssembly, or an artifact without a platform.
fn entry_for_wasm(entries: &[Value]) -> Result<&Value, RegistryError> {
    let kinds: [fn(&Value) -> bool; 3] = [
        |platform| platform["architecture"] == "wasm" && platform["os"] == "wasip2",
        |platform| platform["architecture"] == "wasm",
        Value::is_null,
    ];
    for is_of_kind in kinds {
        match entries.iter().filter(|entry| is_of_kind(&entry["platform"])).collect::<Vec<_>>()[..] {
            [] => {}
            [entry] => return Ok(entry),
            _ => return Err(RegistryError::NotAPlugin("an index of several artifacts".to_owned())),
        }
    }
    Err(RegistryError::NotAPlugin("an index of container images".to_owned()))
}

fn digest_of(descriptor: &Value) -> Result<Digest, RegistryError> {
    let digest = descriptor["digest"].as_str().and_then(Digest::parse);
    digest.ok_or(RegistryError::Malformed("the manifest has a digest that is not a sha-256"))
}

/// Returns the configuration of a component or a core module. `created` is a time in RFC 3339.
pub(crate) fn config(wasm: &[u8], created: &str) -> Vec<u8> {
    let mut config = json!({"created": created, "architecture": "wasm", "os": "wasip1", "layerDigests": [Digest::of(wasm)]});
    if Parser::is_component(wasm) {
        config["os"] = json!("wasip2");
        config["component"] = interfaces(wasm);
    }
    config.to_string().into_bytes()
}

/// Returns the imports and exports of a component, without those of the components inside it.
fn interfaces(wasm: &[u8]) -> Value {
    let mut imports = Vec::new();
    let mut exports = Vec::new();
    let mut depth = 0;
    for payload in Parser::new(0).parse_all(wasm).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ComponentImportSection(section) if depth == 1 => {
                imports.extend(section.into_iter().map_while(Result::ok).map(|import| import.name.name));
            }
            Payload::ComponentExportSection(section) if depth == 1 => {
                exports.extend(section.into_iter().map_while(Result::ok).map(|export| export.name.name));
            }
            _ => {}
        }
    }
    json!({"imports": imports, "exports": exports})
}
