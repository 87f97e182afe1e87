//! The thread that owns `meta.redb`, and the handle through which Raft's storage sends it jobs.
//!
//! All reads and writes go through one queue. So votes and log entries reach the disk in the order in which Raft
//! writes them, as Raft requires. Async threads never block on the disk.
//!
//! There are two levels of durability. Votes, log entries, truncations and installed snapshots are synced
//! before the store responds. The applied state, the committed index and purges are not: they become durable with the
//! next synced commit. After a crash, Raft applies the log again from the state in the file. So a command costs one sync.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use redb::backends::FileBackend;
use redb::{Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, WriteTransaction};
use tokio::sync::{mpsc, oneshot, watch};

use super::new_file::create;
use super::raft::{Identity, Origin};
use super::schema::{DISOWNED, FORMAT, FORMAT_VERSION, IDENTITY, LOG, META, ORIGIN, STATE};
use crate::caught_panic;
use crate::codec::{self, DecodeError, EncodeError, Encoded};
use crate::ids::{BrokerId, ClusterId};
use crate::log::backend::AnyBackend;
use crate::log::disk::{Disk, FileDisk};
use crate::log::error::{StorageError, with_causes};
use crate::log::pages::{self, Tables};

/// The most jobs in the queue. Raft has only a few in progress.
const QUEUE_JOBS_MAX: usize = 64;

/// The size of redb's page cache. It can be small, because the state is in memory anyway.
const CACHE_BYTES: usize = 2 * 1024 * 1024;

pub const FILE_NAME: &str = "meta.redb";

/// Returns true if the broker with this data directory is or was a member of a cluster.
pub fn is_member_dir(data_dir: &Path) -> bool {
    data_dir.join(FILE_NAME).exists()
}

/// The reason why the metadata can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path} is in use by another process")]
    InUse { path: String },
    #[error("{path} has format {found}, this program knows up to {FORMAT_VERSION}: use a newer one")]
    NewerFormat { path: String, found: u32 },
    #[error(
        "{path} belongs to node {found}, not {expected}: use another data directory, or start as node {found} (node.id={found})"
    )]
    WrongNode { path: String, expected: i32, found: i32 },
    #[error("can't use {path}: {why}")]
    Disowned { path: String, why: String },
    #[error("{path} belongs to cluster {found}, not {expected}: use another data directory")]
    WrongCluster { path: String, expected: String, found: String },
    #[error(
        "{path} is damaged: {reason}: run `millstream storage salvage` on the data directory, or restore a backup"
    )]
    Damaged { path: String, reason: String },
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
    #[error("can't start raft: {0}")]
    Raft(String),
    /// No broker of the cluster has answered. This may be temporary.
    #[error("can't join the cluster: {0}")]
    Join(String),
    #[error("the cluster refuses this broker: {0}")]
    Refused(String),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("the metadata file can't be read or written")]
    Redb(#[source] Box<redb::Error>),
    #[error("a value of the metadata file can't be read")]
    Decode(#[from] DecodeError),
    #[error("a value can't be written to the metadata file")]
    Encode(#[from] EncodeError),
    #[error("{0}")]
    Damaged(String),
    #[error("the metadata file is closed")]
    Closed,
}

macro_rules! from_redb {
    ($($error:ty),*) => {$(
        impl From<$error> for StoreError {
            fn from(error: $error) -> Self {
                Self::Redb(Box::new(error.into()))
            }
        }
    )*};
}
from_redb!(
    redb::StorageError,
    redb::TableError,
    redb::TransactionError,
    redb::CommitError,
    redb::SetDurabilityError,
    DatabaseError
);

type Job = Box<dyn FnOnce(&Database) + Send>;

/// A handle to the thread. The file is closed when the last handle is dropped.
#[derive(Debug, Clone)]
pub(super) struct Store {
    jobs: mpsc::Sender<Job>,
    /// True while a job runs.
    pub(super) is_busy: watch::Receiver<bool>,
}

/// A handle that doesn't keep the file open.
#[derive(Debug)]
pub(super) struct WeakStore(mpsc::WeakSender<Job>);

impl WeakStore {
    pub(super) fn of(store: &Store) -> Self {
        Self(store.jobs.downgrade())
    }

    /// Queues an empty, synced commit, unless the store is closed or busy.
    pub(super) fn confirm(&self) {
        // After a failed commit, redb fails Raft's next write, too.
        let job: Job = Box::new(|db| drop(write(db, Durability::Immediate, |_| Ok(()))));
        let _ = self.0.upgrade().map(|jobs| jobs.try_send(job));
    }
}

/// The broker and cluster that must own the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected {
    pub(super) node_id: BrokerId,
    /// `None` accepts any cluster.
    pub(super) cluster_id: Option<ClusterId>,
}

/// Completes when the file is closed.
pub(super) type Closed = oneshot::Receiver<Result<(), StoreError>>;

pub(super) type Opened = (Store, Identity, Closed);

impl Store {
    /// Starts the thread, which opens the file. `path` is for messages.
    pub(super) async fn open(
        path: &Path,
        expected: Expected,
        open: impl FnOnce() -> Result<Database, OpenError> + Send + 'static,
    ) -> Result<Opened, OpenError> {
        let (jobs, queue) = mpsc::channel(QUEUE_JOBS_MAX);
        let (busy, is_busy) = watch::channel(false);
        let (opened_tx, opened) = oneshot::channel();
        let (closed_tx, closed) = oneshot::channel();
        let shown = path.display().to_string();
        let thread = std::thread::Builder::new().name("metadata".to_owned());
        let in_thread = shown.clone();
        let open = move || open().and_then(|db| Ok((check(&db, &in_thread, expected)?, db)));
        let run = move || match caught_panic::catch(open) {
            Ok(Ok((identity, db))) => {
                // The caller of `open` may have stopped waiting. Then there are no jobs.
                let _ = opened_tx.send(Ok(identity));
                let _ = closed_tx.send(run_jobs(db, queue, &busy));
            }
            Ok(Err(error)) => {
                let _ = opened_tx.send(Err(error));
            }
            // The dropped `opened_tx` tells the caller.
            Err(_) => {}
        };
        thread.spawn(run).map_err(|error| OpenError::Io { path: shown.clone(), error })?;
        match opened.await {
            Ok(result) => result.map(|identity| (Self { jobs, is_busy }, identity, closed)),
            // redb panics on some files that another program has modified.
            Err(_) => Err(OpenError::Damaged { path: shown, reason: "redb can't parse it".to_owned() }),
        }
    }

    /// Opens a store for a simulation with one thread and its own clock. The returned future runs the jobs instead of
    /// a thread. Each job takes as long as `pace`.
    #[cfg(test)]
    pub(super) fn simulated<P: Future<Output = ()>>(
        path: &Path,
        expected: Expected,
        db: Database,
        mut pace: impl FnMut() -> P,
    ) -> Result<(Opened, impl Future<Output = ()>), OpenError> {
        let identity = check(&db, &path.display().to_string(), expected)?;
        let (jobs, mut queue) = mpsc::channel::<Job>(QUEUE_JOBS_MAX);
        let (closed_tx, closed) = oneshot::channel();
        let (busy, is_busy) = watch::channel(false);
        let work = async move {
            while let Some(job) = queue.recv().await {
                busy.send_replace(true);
                pace().await;
                job(&db);
                busy.send_replace(false);
            }
            let _ = closed_tx.send(db.close().map_err(StoreError::from));
        };
        Ok(((Self { jobs, is_busy }, identity, closed), work))
    }

    /// Returns the file's origin. A file without one gets `fresh`.
    pub(super) async fn origin(&self, fresh: Origin) -> Result<Origin, StoreError> {
        self.run(move |db| match get::<Origin>(db, ORIGIN)? {
            Some(origin) => Ok(origin),
            None => {
                write(db, Durability::Immediate, |transaction| put(transaction, ORIGIN, &fresh))?;
                Ok(fresh)
            }
        })
        .await
    }

    /// Marks the file as unusable. The next start refuses it for the reason `why`.
    pub(super) async fn disown(&self, why: String) -> Result<(), StoreError> {
        let disown = move |transaction: &WriteTransaction| {
            transaction.open_table(META)?.insert(DISOWNED, why.as_bytes())?;
            Ok(())
        };
        self.run(move |db| write(db, Durability::Immediate, disown)).await
    }

    /// Runs `job` on the thread, after all jobs that were sent before.
    pub(super) async fn run<R: Send + 'static>(
        &self,
        job: impl FnOnce(&Database) -> Result<R, StoreError> + Send + 'static,
    ) -> Result<R, StoreError> {
        let (answer, answered) = oneshot::channel();
        let job: Job = Box::new(move |db| {
            // The caller may have stopped waiting. The job runs anyway.
            let _ = answer.send(job(db));
        });
        self.jobs.send(job).await.map_err(|_| StoreError::Closed)?;
        answered.await.map_err(|_| StoreError::Closed)?
    }
}

fn run_jobs(
    db: Database,
    mut queue: mpsc::Receiver<Job>,
    busy: &watch::Sender<bool>,
) -> Result<(), StoreError> {
    while let Some(job) = queue.blocking_recv() {
        busy.send_replace(true);
        job(&db);
        busy.send_replace(false);
    }
    Ok(db.close()?)
}

/// Runs `change` in one transaction.
pub(super) fn write<R>(
    db: &Database,
    durability: Durability,
    change: impl FnOnce(&WriteTransaction) -> Result<R, StoreError>,
) -> Result<R, StoreError> {
    let mut transaction = db.begin_write()?;
    transaction.set_durability(durability)?;
    let result = change(&transaction)?;
    transaction.commit()?;
    Ok(result)
}

/// Stores a single value under a name.
pub(super) fn put<T: Encoded>(
    transaction: &WriteTransaction,
    name: &str,
    value: &T,
) -> Result<(), StoreError> {
    transaction.open_table(META)?.insert(name, codec::encode(value)?.as_slice())?;
    Ok(())
}

pub(super) fn get<T: Encoded>(db: &Database, name: &str) -> Result<Option<T>, StoreError> {
    let table = db.begin_read()?.open_table(META)?;
    Ok(table.get(name)?.map(|value| codec::decode(value.value())).transpose()?)
}

/// Opens `meta.redb` in a directory, or creates it.
pub(super) fn open_file(dir: &Path, identity: Identity, origin: Origin) -> Result<Database, OpenError> {
    let path = dir.join(FILE_NAME);
    if !path.exists() {
        create(dir, identity, origin)?;
    }
    let shown = path.display().to_string();
    open_database(&path).map_err(|error| match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            OpenError::InUse { path: shown }
        }
        DatabaseError::Storage(redb::StorageError::Io(error)) => OpenError::Io { path: shown, error },
        other => OpenError::Damaged { path: shown, reason: other.to_string() },
    })
}

fn open_database(path: &Path) -> Result<Database, DatabaseError> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    if file.metadata()?.len() == 0 {
        // redb would create a new database in an empty file.
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty").into());
    }
    // The last run may have stopped after a failed sync. Then the page cache may contain data that is not on disk, so
    // the file must be read from disk again.
    FileDisk.drop_page_cache(path)?;
    pages::check(&FileDisk, path, Tables::All).map_err(|error| match error {
        StorageError::Damaged { message, .. } => redb::StorageError::Corrupted(message),
        other => redb::StorageError::Io(io::Error::other(with_causes(&other))),
    })?;
    let file = AnyBackend::with_lock(Box::new(FileBackend::new(file)));
    redb::Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(file)
}

/// Writes the tables, format version, identity and origin to an empty file.
pub(super) fn format(db: &Database, identity: Identity, origin: Origin) -> Result<(), StoreError> {
    write(db, Durability::Immediate, |transaction| {
        transaction.open_table(LOG)?;
        transaction.open_table(STATE)?;
        transaction.open_table(META)?.insert(FORMAT, FORMAT_VERSION.to_le_bytes().as_slice())?;
        put(transaction, IDENTITY, &identity)?;
        put(transaction, ORIGIN, &origin)
    })
}

/// Refuses a file of a newer version, of another node or of another cluster.
fn check(db: &Database, path: &str, expected: Expected) -> Result<Identity, OpenError> {
    let path = || path.to_owned();
    let unreadable = |error: StoreError| damaged(Path::new(&path()), &error);
    let found = format_of(db).map_err(unreadable)?;
    if found > FORMAT_VERSION {
        return Err(OpenError::NewerFormat { path: path(), found });
    }
    let Some(found) = get::<Identity>(db, IDENTITY).map_err(unreadable)? else {
        return Err(OpenError::Damaged { path: path(), reason: "it has no node id".to_owned() });
    };
    if found.node_id != expected.node_id {
        let (expected, found) = (expected.node_id.0, found.node_id.0);
        return Err(OpenError::WrongNode { path: path(), expected, found });
    }
    if let Some(why) = disowned(db).map_err(unreadable)? {
        return Err(OpenError::Disowned { path: path(), why });
    }
    match expected.cluster_id.filter(|id| *id != found.cluster_id) {
        Some(expected) => {
            let (expected, found) = (expected.to_string(), found.cluster_id.to_string());
            Err(OpenError::WrongCluster { path: path(), expected, found })
        }
        None => Ok(found),
    }
}

fn disowned(db: &Database) -> Result<Option<String>, StoreError> {
    let table = db.begin_read()?.open_table(META)?;
    let why = table.get(DISOWNED)?;
    Ok(why.map(|why| String::from_utf8_lossy(why.value()).into_owned()))
}

fn format_of(db: &Database) -> Result<u32, StoreError> {
    let table = db.begin_read()?.open_table(META)?;
    let format = table.get(FORMAT)?;
    let format = format.and_then(|value| value.value().try_into().ok().map(u32::from_le_bytes));
    format.ok_or_else(|| StoreError::Damaged("it has no format version".to_owned()))
}

/// Returns the error for a file that can't be read, with all causes.
pub(super) fn damaged(path: &Path, error: &StoreError) -> OpenError {
    OpenError::Damaged { path: path.display().to_string(), reason: with_causes(error) }
}
