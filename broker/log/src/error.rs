//! Errors of disks and of the data on them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millstream_base::ids::{Offset, TopicIdPartition};
use rustix::io::Errno;

use super::schema::MalformedRow;

/// Reason why a command wasn't queued.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AppendError {
    #[error("can't append: the log dir has failed")]
    Fenced(#[source] Arc<StorageError>),
    /// A second limit: the request memory already limits the bytes in flight.
    #[error("can't append: {queued_bytes} bytes are queued already")]
    QueueFull { queued_bytes: usize },
    #[error("can't append: the log was deleted")]
    Deleted,
    /// Retriable: retention or an operator can free space.
    #[error(
        "can't append: the disk has {free_bytes} bytes left, and the last {reserve_bytes} are reserved for \
         reclaiming space"
    )]
    DiskFull { free_bytes: u64, reserve_bytes: u64 },
}

/// A disk failed, or returned data that was never written. If this happens during a write, the log dir is fenced and
/// its partitions answer KAFKA_STORAGE_ERROR.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("can't {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("can't access segment {}", path.display())]
    Segment { path: PathBuf, source: Box<redb::Error> },
    #[error("can't access segment {}: its pages are damaged ({message})", path.display())]
    Damaged { path: PathBuf, message: String },
    #[error("can't read a row of segment {}", path.display())]
    MalformedRow { path: PathBuf, source: MalformedRow },
    #[error("can't read segment {}: {what}", path.display())]
    Inconsistent { path: PathBuf, what: String },
    #[error("can't write {}: the disk is nearly full", path.display())]
    NoRoom { path: PathBuf },
    #[error("can't use log dir {}: it was closed", path.display())]
    Closed { path: PathBuf },
}

impl StorageError {
    /// Returns true if the disk has lost data. False if it only can't be used at the moment.
    fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::MalformedRow { .. } | Self::Inconsistent { .. } => true,
            Self::Segment { source, .. } => match &**source {
                // No release has written one of redb's older formats.
                redb::Error::Corrupted(_) | redb::Error::UpgradeRequired(_) => true,
                // The header's format version is known, so the types of the tables are known, too. A mismatch means
                // that a table definition is damaged.
                redb::Error::TableTypeMismatch(_)
                | redb::Error::TypeDefinitionChanged(_)
                | redb::Error::TableIsMultimap(_)
                | redb::Error::TableIsNotMultimap(_) => true,
                // redb returns these errors if the beginning of a file is wrong, or its end is missing.
                redb::Error::Io(error) => {
                    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
                }
                _ => false,
            },
            Self::Io { .. } | Self::NoRoom { .. } | Self::Closed { .. } => false,
        }
    }

    /// Returns true if this error of a read means that data is lost. An unreadable sector is a loss. Running out of
    /// file descriptors isn't.
    pub fn is_loss(&self) -> bool {
        let of_disk = |error: &io::Error| error.raw_os_error() == Some(Errno::IO.raw_os_error());
        match self {
            Self::Io { source, .. } => of_disk(source),
            Self::Segment { source, .. } if matches!(&**source, redb::Error::Io(error) if of_disk(error)) => {
                true
            }
            _ => self.is_damage(),
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }

    pub(crate) fn segment<E: Into<redb::Error>>(path: &Path) -> impl Fn(E) -> Self {
        let path = path.to_owned();
        move |error| Self::Segment { path: path.clone(), source: Box::new(error.into()) }
    }

    pub(crate) fn row(path: &Path) -> impl Fn(MalformedRow) -> Self {
        let path = path.to_owned();
        move |source| Self::MalformedRow { path: path.clone(), source }
    }

    pub fn inconsistent(path: &Path, what: impl Into<String>) -> Self {
        Self::Inconsistent { path: path.to_owned(), what: what.into() }
    }
}

/// Reason why a log dir can't be opened. Each message is one line for an operator.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("can't open log dir {}: another process uses it", path.display())]
    Locked { path: PathBuf },
    #[error(
        "can't open log dir {}: it holds {found}, but the metadata is of {expected}: restore the data \
         directory that belongs to it, or name another one in log.dirs",
        path.display()
    )]
    ForeignLogDir { path: PathBuf, found: String, expected: String },
    #[error("can't open log dir {}: it is not writable", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(
        "can't open segment {}: its format is version {found}, and this release reads versions up to \
         {supported}",
        path.display()
    )]
    NewerFormat { path: PathBuf, found: u16, supported: u16 },
    #[error("can't open segment {}: it is not a segment of this log dir ({what})", path.display())]
    NotASegment { path: PathBuf, what: String },
    #[error("can't open log dir: segment {} is missing", path.display())]
    MissingSegment { path: PathBuf },
    #[error("can't open log dir {}: its segments are missing", path.display())]
    NoSegments { path: PathBuf },
    #[error(
        "can't open segment {}: the batch at offset {offset} of partition {partition} is damaged",
        path.display()
    )]
    DamagedBatch { path: PathBuf, partition: TopicIdPartition, offset: Offset },
    #[error("can't open log dir {}", path.display())]
    Storage { path: PathBuf, source: StorageError },
}

impl OpenError {
    /// Returns true if the disk has lost data. False if it only can't be used at the moment.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::NotASegment { .. }
            | Self::MissingSegment { .. }
            | Self::NoSegments { .. }
            | Self::DamagedBatch { .. } => true,
            Self::Storage { source, .. } => source.is_loss(),
            Self::Locked { .. }
            | Self::ForeignLogDir { .. }
            | Self::NotWritable { .. }
            | Self::NewerFormat { .. } => false,
        }
    }
}

/// Returns the message of an error, followed by those of its causes.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |error| (*error).source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: when all file descriptors were in use, each replica that was read counted as lost and was copied
    /// again.
    #[test]
    fn a_temporary_read_error_is_not_a_loss() {
        let path = Path::new("segment");
        let read = |errno: Errno| StorageError::io("read", path)(errno.into());
        let of_redb = |errno: Errno| StorageError::segment(path)(redb::StorageError::Io(errno.into()));
        for is_loss in [read(Errno::IO), of_redb(Errno::IO), StorageError::inconsistent(path, "a gap")] {
            assert!(is_loss.is_loss(), "{is_loss}");
        }
        for passes in
            [read(Errno::MFILE), of_redb(Errno::MFILE), StorageError::Closed { path: path.to_owned() }]
        {
            assert!(!passes.is_loss(), "{passes}");
        }
    }

    /// Symptom: the message could name a wrong version. Cause: it named this release's own version, whatever the error
    /// said. Fix: it names the version in the error.
    #[test]
    fn a_newer_format_is_reported_with_the_supported_one() {
        let error = OpenError::NewerFormat { path: PathBuf::from("segment"), found: 9, supported: 7 };
        let expected =
            "can't open segment segment: its format is version 9, and this release reads versions up to 7";
        assert_eq!(error.to_string(), expected);
    }

    /// Regression: one unreadable sector kept a broker from starting, although other brokers had all data of the log
    /// dir.
    #[test]
    fn a_log_dir_with_a_lost_page_is_damaged() {
        let open = |errno: Errno| {
            let path = PathBuf::from("logs");
            let source = StorageError::segment(&path)(redb::StorageError::Io(errno.into()));
            OpenError::Storage { path, source }
        };
        assert!(open(Errno::IO).is_damage());
        assert!(!open(Errno::MFILE).is_damage());
    }
}
