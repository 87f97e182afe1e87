//! Pulls, pushes and signs plugins.

use millstream_http::rustls::ClientConfig;
use ureq::http::Method;

use crate::cache::Cache;
use crate::digest::Digest;
use crate::error::RegistryError;
use crate::manifest::{self, ACCEPTED_TYPES, Manifest, Target};
use crate::reference::Reference;
use crate::session::Session;
use crate::transport::Request;
use crate::variables::Variables;

/// The size up to which registries must accept manifests.
const MANIFEST_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most indexes above a manifest.
const INDEXES_MAX: usize = 3;
const DIGEST_HEADER: &str = "docker-content-digest";
const BLOB_TYPE: &str = "application/octet-stream";

pub struct Client {
    pub variables: Variables,
    /// A larger plugin is refused before it is downloaded.
    pub plugin_bytes_max: u64,
    /// Returns the settings of TLS, which trust the right authorities. A pull from the cache does not call it.
    pub tls: Box<dyn Fn() -> ClientConfig>,
}

/// A plugin that was pulled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Artifact {
    /// The digest of the manifest or the index that the reference names.
    pub digest: Digest,
    pub wasm: Vec<u8>,
    /// The text of the signature's file. It is not verified.
    pub signature: Option<String>,
}

impl Client {
    /// Pulls a plugin. A tag is always looked up in the registry; a digest needs no registry if it is in the cache.
    pub fn pull(&self, reference: &Reference) -> Result<Artifact, RegistryError> {
        let mut download = Download::new(self, reference);
        let (digest, mut manifest) = match &reference.digest {
            Some(digest) => (digest.clone(), download.manifest(digest)?),
            None => download.tagged_manifest()?,
        };
        for _ in 0..=INDEXES_MAX {
            match manifest.target()? {
                Target::Manifest(entry) => manifest = download.manifest(&entry)?,
                Target::Layer { bytes, .. } if bytes > self.plugin_bytes_max => {
                    return Err(RegistryError::TooLarge { bytes, bytes_max: self.plugin_bytes_max });
                }
                Target::Layer { digest: layer, bytes } => {
                    let wasm = download.object("blobs", &layer, "*/*", ("layer", bytes))?;
                    return Ok(Artifact { digest, wasm, signature: manifest.signature().map(str::to_owned) });
                }
            }
        }
        Err(RegistryError::NotAPlugin("an index of indexes".to_owned()))
    }

    /// Pushes a plugin, and returns the digest of its manifest. The tag moves last, so it never names a part of a
    /// plugin. `created` is a time in RFC 3339.
    pub fn push(
        &self,
        reference: &Reference,
        wasm: &[u8],
        signature: Option<&str>,
        created: &str,
    ) -> Result<Digest, RegistryError> {
        if reference.has_digest() {
            return Err(RegistryError::NeedsTag);
        }
        let config = manifest::config(wasm, created);
        let mut manifest = Manifest::new(&config, wasm, &format!("{}.wasm", reference.short_name()));
        if let Some(signature) = signature {
            manifest.set_signature(signature);
        }
        let mut session = Session::open(reference, &self.variables, &*self.tls)?;
        put_blob(&mut session, wasm)?;
        put_blob(&mut session, &config)?;
        put_manifest(&mut session, &manifest)
    }

    /// Replaces the signature of a tagged plugin, and returns the new digest. `sign` gets the plugin's sha-256 in
    /// hexadecimal.
    pub fn sign(
        &self,
        reference: &Reference,
        sign: impl FnOnce(&str) -> String,
    ) -> Result<Digest, RegistryError> {
        if reference.has_digest() {
            return Err(RegistryError::NeedsTag);
        }
        let mut download = Download::new(self, reference);
        let (_, mut manifest) = download.tagged_manifest()?;
        let Target::Layer { digest, .. } = manifest.target()? else { return Err(RegistryError::SignsIndex) };
        manifest.set_signature(&sign(digest.digits()));
        put_manifest(download.session()?, &manifest)
    }
}

/// Gets objects from the cache, or else from the registry.
struct Download<'a> {
    client: &'a Client,
    reference: &'a Reference,
    cache: Cache,
    /// None until the registry is needed.
    session: Option<Session<'a>>,
}

impl<'a> Download<'a> {
    fn new(client: &'a Client, reference: &'a Reference) -> Self {
        Self { client, reference, cache: Cache::of_user(&client.variables), session: None }
    }

    fn session(&mut self) -> Result<&mut Session<'a>, RegistryError> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Session::open(self.reference, &self.client.variables, &*self.client.tls)?,
        };
        Ok(self.session.insert(session))
    }

    fn tagged_manifest(&mut self) -> Result<(Digest, Manifest), RegistryError> {
        let path = format!("manifests/{}", self.reference.tag());
        let session = self.session()?;
        let expected = Some(("manifest", MANIFEST_BYTES_MAX));
        let request =
            Request { accept: ACCEPTED_TYPES, expected, ..Request::new(Method::GET, session.url(&path)?) };
        let response = session.send(request)?;
        let digest = Digest::of(&response.body);
        if let Some(declared) = response.header(DIGEST_HEADER).and_then(Digest::parse) {
            check("manifest", &declared, &digest)?;
        }
        let manifest = Manifest::parse(&response.body)?;
        self.cache.put(&digest, &response.body);
        Ok((digest, manifest))
    }

    fn manifest(&mut self, digest: &Digest) -> Result<Manifest, RegistryError> {
        Manifest::parse(&self.object(
            "manifests",
            digest,
            ACCEPTED_TYPES,
            ("manifest", MANIFEST_BYTES_MAX),
        )?)
    }

    fn object(
        &mut self,
        folder: &str,
        digest: &Digest,
        accept: &str,
        (what, bytes_max): (&'static str, u64),
    ) -> Result<Vec<u8>, RegistryError> {
        if let Some(bytes) = self.cache.get(digest, bytes_max) {
            return Ok(bytes);
        }
        let session = self.session()?;
        let url = session.url(&format!("{folder}/{digest}"))?;
        let request = Request { accept, expected: Some((what, bytes_max)), ..Request::new(Method::GET, url) };
        let bytes = session.send(request)?.body;
        check(what, digest, &Digest::of(&bytes))?;
        self.cache.put(digest, &bytes);
        Ok(bytes)
    }
}

fn check(what: &'static str, expected: &Digest, actual: &Digest) -> Result<(), RegistryError> {
    match expected == actual {
        true => Ok(()),
        false => Err(RegistryError::WrongDigest { what, expected: expected.clone(), actual: actual.clone() }),
    }
}

fn put_blob(session: &mut Session<'_>, bytes: &[u8]) -> Result<(), RegistryError> {
    let start = Request::new(Method::POST, session.url("blobs/uploads/")?);
    let upload = session.send(Request { body: Some((BLOB_TYPE, &[])), ..start })?.location()?;
    let url = upload.with_query(&format!("digest={}", Digest::of(bytes)))?;
    session.send(Request { body: Some((BLOB_TYPE, bytes)), ..Request::new(Method::PUT, url) }).map(drop)
}

fn put_manifest(session: &mut Session<'_>, manifest: &Manifest) -> Result<Digest, RegistryError> {
    let bytes = manifest.to_bytes();
    let digest = Digest::of(&bytes);
    let url = session.url(&format!("manifests/{}", session.reference.tag()))?;
    let body = Some((manifest.media_type(), bytes.as_slice()));
    let response = session.send(Request { body, ..Request::new(Method::PUT, url) })?;
    if let Some(stored) = response.header(DIGEST_HEADER).and_then(Digest::parse) {
        check("stored manifest", &digest, &stored)?;
    }
    Ok(digest)
}
