//! Reads `memory.high` of cgroup v2 (systemd's `MemoryHigh=`). The kernel throttles a process that uses more, so the
//! caches are sized to stay below it, just as for `memory.max`.

use std::fs;
use std::path::Path;

/// Returns the lowest `memory.high` of this process's cgroup and its ancestors.
pub(crate) fn memory_high_bytes() -> Option<u64> {
    lowest_memory_high(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

fn lowest_memory_high(root: &Path, memberships: &str) -> Option<u64> {
    let own = Path::new(memberships.lines().find_map(|line| line.strip_prefix("0::/"))?);
    own.ancestors()
        .filter_map(|group| {
            fs::read_to_string(root.join(group).join("memory.high")).ok()?.trim().parse().ok()
        })
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_among_ancestor_cgroups_applies() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        fs::create_dir_all(root.path().join("slice/unit"))?;
        for (group, high) in [("", "9000\n"), ("slice", "4096\n"), ("slice/unit", "max\n")] {
            fs::write(root.path().join(group).join("memory.high"), high)?;
        }
        let found = ["1:cpu:/\n0::/slice/unit\n", "0::/\n", "4:memory:/slice\n"]
            .map(|text| lowest_memory_high(root.path(), text));
        assert_eq!(found, [Some(4096), Some(9000), None]);
        Ok(())
    }
}
