//! Reads the memory of this process from `/proc`, and its limits from the control groups.

use std::fs;
use std::path::{Path, PathBuf};

use super::Usage;

pub(super) fn limit() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    // A group without a limit has the text "max".
    let of_group = |path: PathBuf| fs::read_to_string(path).ok()?.trim().parse().ok();
    let limits = groups.lines().flat_map(limit_files).filter_map(of_group);
    let machine = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    limits.chain(entry(&machine, "MemTotal:")).min()
}

pub(super) fn usage() -> Option<Usage> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    Some(Usage { resident_bytes: entry(&status, "VmRSS:")?, virtual_bytes: entry(&status, "VmSize:")? })
}

/// Returns the files with the memory limits of a group in `/proc/self/cgroup` and of the groups that contain it.
fn limit_files(line: &str) -> Vec<PathBuf> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { return Vec::new() };
    let (root, file) = match controllers {
        // In version 2, a group names no controllers.
        "" => ("/sys/fs/cgroup", "memory.max"),
        "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return Vec::new(),
    };
    let path = Path::new(path.trim_start_matches('/'));
    path.ancestors().map(|group| Path::new(root).join(group).join(file)).collect()
}

/// Returns the bytes of an entry in `/proc/meminfo` or `/proc/self/status`, which have KiB.
fn entry(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim_end().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::{entry, limit, limit_files};

    #[test]
    fn the_memory_of_the_machine_is_read() {
        let machine = "MemTotal:       24684132 kB\nMemFree: 1 kB\n";
        assert_eq!(entry(machine, "MemTotal:"), Some(24_684_132 * 1024));
        assert_eq!(entry(machine, "SwapFree:"), None);
        assert!(limit().is_none_or(|bytes| bytes > 0));
    }

    #[test]
    fn the_limits_of_all_nested_groups_are_read() {
        let files = |line| -> Vec<String> {
            limit_files(line).iter().map(|path| path.display().to_string()).collect()
        };
        let of_service = [
            "/sys/fs/cgroup/system.slice/millstream.service/memory.max",
            "/sys/fs/cgroup/system.slice/memory.max",
            "/sys/fs/cgroup/memory.max",
        ];
        assert_eq!(files("0::/system.slice/millstream.service"), of_service);
        assert_eq!(files("0::/"), ["/sys/fs/cgroup/memory.max"]);
        let old =
            ["/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
        assert_eq!(files("4:memory:/a"), old);
        assert!(files("1:cpu:/a").is_empty() && files("").is_empty());
    }
}
