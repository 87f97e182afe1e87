//! The cluster that a broker without metadata has heard of. The file `known-cluster` in its data directory has the id,
//! so the seeds found no other cluster when the last broker with data stops, or when they restart.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::{fs, io};

use crate::blocking::blocking;
use crate::config::BrokerConfig;
use crate::durable_dir;
use crate::ids::ClusterId;
use crate::run::StartError;
use crate::run::replace_file::replace_file;

const FILE_NAME: &str = "known-cluster";

pub(super) struct KnownCluster {
    data_dir: PathBuf,
    /// The cluster that the operator has given up.
    forgotten: Option<String>,
    id: OnceLock<String>,
}

impl KnownCluster {
    pub(super) fn read(config: &BrokerConfig) -> Result<Self, StartError> {
        let known = Self {
            data_dir: config.data_dir.clone(),
            forgotten: config.cluster_forget_id.clone(),
            id: OnceLock::new(),
        };
        match fs::read_to_string(known.data_dir.join(FILE_NAME)) {
            Ok(text) => known.note(text.trim()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(known.error(&error)),
        }
        Ok(known)
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.id.get().map(String::as_str)
    }

    /// Remembers the first cluster that is not given up. Returns true if `id` is that cluster.
    pub(super) fn hear_of(&self, id: ClusterId) -> bool {
        let id = id.to_string();
        self.note(&id);
        self.id() == Some(&id)
    }

    fn note(&self, id: &str) {
        if self.forgotten.as_deref() != Some(id) {
            self.id.get_or_init(|| id.to_owned());
        }
    }

    /// Writes the file, unless it has the id already.
    pub(super) async fn store(&self) -> Result<(), StartError> {
        let Some(text) = self.id().map(|id| format!("{id}\n")) else { return Ok(()) };
        let dir = self.data_dir.clone();
        let stored = blocking(move || {
            let path = dir.join(FILE_NAME);
            if fs::read_to_string(&path).is_ok_and(|stored| stored == text) {
                return Ok(());
            }
            durable_dir::create(&dir)?;
            replace_file(&path, &text)
        });
        stored.await.map_err(|error| self.error(&error))
    }

    fn error(&self, error: &io::Error) -> StartError {
        StartError::Seeds(format!("can't use {}: {error}", self.data_dir.join(FILE_NAME).display()))
    }
}
