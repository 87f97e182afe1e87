//! Stores plugins in a compacted topic, in chunks that every cluster accepts. A document names the chunks of a plugin
//! once all of them are written.

use std::collections::BTreeMap;
use std::time::Duration;

use millstream_api::plugins::plugin_hash;
use millstream_client::{ClientError, NewRecord, retry};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{KafkaBackend, RETRY_TIME_MAX, text_of, to_json};
use crate::backend::{DocumentError, Documents as _};
use crate::stored::used_hashes;

/// Half of Kafka's default limit for a batch.
pub(super) const CHUNK_BYTES: usize = 512 * 1024;
/// The kind of the document of a stored plugin. Its name is the plugin's hash.
const FILE: &str = "plugin-file";
/// A plugin that no version names is deleted after this time. A file that is being applied may need it.
const UNUSED_KEPT: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
struct StoredFile {
    /// The keys of the chunks begin with this, so that two uploads don't replace or delete each other's chunks.
    upload: Uuid,
    /// The hash of the plugin together with its signature.
    sha256: String,
    first_offset: i64,
    chunks: usize,
}

impl StoredFile {
    fn key(&self, chunk: usize) -> String {
        format!("{}/{chunk}", self.upload)
    }
}

/// The time since which each stored plugin is unused.
#[derive(Default)]
pub(super) struct UnusedFiles(BTreeMap<String, Instant>);

impl KafkaBackend {
    pub(super) async fn write_file(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let (state, sha256) = (self.state(), plugin_hash(bytes));
        let before = state.parse::<StoredFile>(FILE, name);
        if before.as_ref().is_some_and(|before| before.sha256 == sha256) {
            return Ok(());
        }
        let first_offset = retry(RETRY_TIME_MAX, || self.files.end()).await.map_err(text_of)?;
        let chunks = bytes.len().div_ceil(CHUNK_BYTES);
        let file = StoredFile { upload: Uuid::new_v4(), sha256, first_offset, chunks };
        for (index, chunk) in bytes.chunks(CHUNK_BYTES).enumerate() {
            self.append_chunks(&[(file.key(index), Some(chunk.to_vec()))]).await?;
        }
        let replaces = state.log.document(FILE, name).map_or(0, |document| document.version);
        let unneeded = match self.put(FILE, name, to_json(&file), Some(replaces)).await {
            Ok(_) => before,
            // Another worker has stored it meanwhile.
            Err(DocumentError::Conflict(_)) => Some(file),
            Err(error) => return Err(error.to_string()),
        };
        match unneeded {
            Some(file) => self.delete_chunks(&file).await,
            None => Ok(()),
        }
    }

    pub(super) async fn read_file(&self, name: &str) -> Result<Vec<u8>, String> {
        let topic = self.files.topic();
        let file = self.state().parse::<StoredFile>(FILE, name);
        let file = file.ok_or_else(|| format!("no worker has stored it in topic {topic}"))?;
        let bytes = retry(RETRY_TIME_MAX, || self.read_chunks(&file)).await.map_err(text_of)?;
        let remedy = "start a worker that has the plugin with --replace";
        match bytes {
            Some(bytes) if plugin_hash(&bytes) == file.sha256 => Ok(bytes),
            Some(_) => {
                // Without the document, a worker that has the plugin stores it again.
                let _ = self.delete(FILE, name, None).await;
                Err(format!("its copy in topic {topic} is incomplete: {remedy}"))
            }
            None => Err(format!("topic {topic} can't be read now")),
        }
    }

    /// Returns the chunks of a file that the topic has. Returns none if it does not deliver them in time.
    async fn read_chunks(&self, file: &StoredFile) -> Result<Option<Vec<u8>>, ClientError> {
        let (end, prefix) = (self.files.end().await?, format!("{}/", file.upload));
        let mut reader = self.files.reader(Some(file.first_offset)).await?;
        // A chunk that was retried can come twice, and compaction can change the order.
        let mut chunks = BTreeMap::new();
        while chunks.len() < file.chunks && reader.position() < end {
            let Ok(records) = timeout(RETRY_TIME_MAX, reader.read()).await else { return Ok(None) };
            for record in records? {
                let index = record.key.strip_prefix(&prefix).and_then(|index| index.parse::<usize>().ok());
                chunks.extend(index.zip(record.value));
            }
        }
        Ok(Some(chunks.into_values().collect::<Vec<_>>().concat()))
    }

    async fn append_chunks(&self, records: &[NewRecord]) -> Result<(), String> {
        let appended = retry(RETRY_TIME_MAX, || self.files.append(records, self.clock.wall_ms())).await;
        appended.map(drop).map_err(text_of)
    }

    async fn delete_chunks(&self, file: &StoredFile) -> Result<(), String> {
        let count = file.chunks.min(u16::MAX.into());
        self.append_chunks(&(0..count).map(|index| (file.key(index), None)).collect::<Vec<_>>()).await
    }

    /// Stores the plugins of the pipeline that this worker has and the topic lacks, for example after a failed write.
    pub(super) async fn share_missing_files(&self) {
        for name in used_hashes(&self.snapshot()).unwrap_or_default() {
            if self.state().log.document(FILE, &name).is_none()
                && let Ok(packed) = self.plugins.pack(&name)
                && let Err(error) = self.write_file(&name, &packed).await
            {
                tracing::warn!(sha256 = name, error, "can't store a plugin for the other workers");
            }
        }
    }

    pub(super) async fn delete_unused_files(&self, unused: &mut UnusedFiles) -> Result<(), String> {
        let Some(used) = used_hashes(&self.snapshot()) else { return Ok(()) };
        let mut files = self.state().parsed::<StoredFile>(FILE);
        files.retain(|(name, ..)| !used.contains(name));
        unused.0.retain(|name, _| files.iter().any(|(other, ..)| other == name));
        for (name, version, file) in files {
            if unused.0.entry(name.clone()).or_insert_with(Instant::now).elapsed() >= UNUSED_KEPT {
                self.delete(FILE, &name, Some(version)).await.map_err(|error| error.to_string())?;
                self.delete_chunks(&file).await?;
            }
        }
        Ok(())
    }
}
