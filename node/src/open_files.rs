//! The limit of open files. Each connection is an open file, and so is each local store of state. A node that runs out of open
//! files can't create a new segment, which takes its log dir offline.

use millstream_os::open_files;

/// Open files that are reserved for segments, plugins and the process that compiles a plugin.
const RESERVED: u64 = 256;
/// If files are short, local stores and the calls of plugins get this fraction (1/3) of those that are not reserved.
const STORES_DIVISOR: u64 = 3;
/// Calls get this fraction of the files that clients leave.
const CALLS_DIVISOR: usize = 4;

/// The numbers of connections and of open local stores that leave room for everything else.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OpenFiles {
    pub(super) connections_max: i32,
    pub(super) stores_max: usize,
    pub(super) calls_max: usize,
}

/// Raises the limit of this process as far as possible, and divides it. `wanted` is the most connections.
pub(super) fn divide(wanted: i32) -> OpenFiles {
    open_files::raise_limit();
    let files = open_files::limit();
    let possible = possible(files.unwrap_or(u64::MAX), wanted);
    if possible.connections_max < wanted {
        tracing::warn!(
            open_files = files,
            max_connections = possible.connections_max,
            "the limit of open files is too low for max.connections = {wanted}: raise it, or fewer \
             connections are accepted"
        );
    }
    possible
}

fn possible(files: u64, wanted: i32) -> OpenFiles {
    // At least one client can connect, and one store can be open, however low the limit is.
    let room = files.saturating_sub(RESERVED).max(files / 2).max(2);
    let connections = (room - (room / STORES_DIVISOR).max(1)).min(wanted.unsigned_abs().into());
    let rest = usize::try_from(room - connections).unwrap_or(usize::MAX);
    OpenFiles {
        connections_max: i32::try_from(connections).unwrap_or(wanted),
        stores_max: rest - rest / CALLS_DIVISOR,
        calls_max: (rest / CALLS_DIVISOR).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::{OpenFiles, divide, possible};

    #[test]
    fn connections_and_stores_leave_files_for_the_rest() {
        let shares =
            |connections_max, stores_max, calls_max| OpenFiles { connections_max, stores_max, calls_max };
        assert_eq!(possible(u64::MAX, 10_000).connections_max, 10_000);
        assert_eq!(possible(65_536, 10_000), shares(10_000, 41_460, 13_820));
        assert_eq!(possible(1024, 10_000), shares(512, 192, 64));
        assert_eq!(possible(1024, 100), shares(100, 501, 167));
        assert_eq!(possible(100, 10_000), shares(34, 12, 4));
        assert_eq!(possible(0, 10_000), shares(1, 1, 1));
        assert!(divide(10).connections_max <= 10);
    }
}
