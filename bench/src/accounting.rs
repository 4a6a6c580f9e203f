//! Reads the resource usage of processes from `/proc` (see proc(5)).

use std::collections::HashMap;
use std::fs;

/// Clock ticks per second in `/proc` (USER_HZ, which is 100 on all supported Linux systems).
const TICKS_PER_SECOND: u64 = 100;

/// The total resource usage of a server's processes, including children that have exited and been reaped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// CPU time, user plus system.
    pub cpu_us: u64,
    /// Bytes written to the storage device.
    pub written_bytes: u64,
}

/// The fields of `/proc/pid/stat` that the benchmark uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessStat {
    parent_pid: u32,
    cpu_ticks: u64,
}

/// Parses one line of `/proc/pid/stat`. The process name, in parentheses, may contain any character.
fn parse_stat(line: &str) -> Option<ProcessStat> {
    let fields: Vec<&str> = line[line.rfind(')')? + 1..].split_ascii_whitespace().collect();
    let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
    // The sum of utime, stime, cutime and cstime.
    let cpu_ticks = (11..=14).map(number).sum::<Option<u64>>()?;
    Some(ProcessStat { parent_pid: u32::try_from(number(1)?).ok()?, cpu_ticks })
}

fn all_process_stats() -> HashMap<u32, ProcessStat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter_map(|pid| Some((pid, parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?)))
        .collect()
}

/// Returns the IDs of a process and all its descendants.
pub fn process_tree(root: u32) -> Vec<u32> {
    process_tree_from_stats(&all_process_stats(), root)
}

fn process_tree_from_stats(stats: &HashMap<u32, ProcessStat>, root: u32) -> Vec<u32> {
    let mut all = vec![root];
    let mut next = 0;
    while next < all.len() {
        let parent = all[next];
        all.extend(stats.iter().filter(|(_, stat)| stat.parent_pid == parent).map(|(pid, _)| *pid));
        next += 1;
    }
    all
}

/// Returns the resource usage of the processes in `roots` and their descendants.
pub fn resource_usage(roots: &[u32]) -> ResourceUsage {
    let stats = all_process_stats();
    let mut used = ResourceUsage::default();
    for pid in roots.iter().flat_map(|root| process_tree_from_stats(&stats, *root)) {
        let ticks = stats.get(&pid).map_or(0, |stat| stat.cpu_ticks);
        used.cpu_us += ticks * 1_000_000 / TICKS_PER_SECOND;
        let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        used.written_bytes += parse_named_number(&io, "write_bytes:").unwrap_or(0);
    }
    used
}

/// Returns the memory of the processes in `roots` and their descendants, in KiB: the sum of their anonymous memory,
/// plus the largest amount of shared memory in any one of them.
pub fn memory_kb(roots: &[u32]) -> u64 {
    let stats = all_process_stats();
    let (mut own, mut shared) = (0, 0);
    for pid in roots.iter().flat_map(|root| process_tree_from_stats(&stats, *root)) {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        own += parse_named_number(&status, "RssAnon:").unwrap_or(0);
        shared = shared.max(parse_named_number(&status, "RssShmem:").unwrap_or(0));
    }
    own + shared
}

/// Returns the bytes sent over the loopback device, including headers. This covers traffic between clients and servers
/// as well as among servers.
pub fn loopback_bytes() -> u64 {
    let text = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    text.lines().find_map(|line| parse_named_number(line.trim_start(), "lo:")).unwrap_or(0)
}

/// Returns the number that follows `name` at the start of a line.
fn parse_named_number(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_ascii_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_lines_are_parsed() {
        let check = |line: &str, expect: Option<(u32, u64)>| {
            assert_eq!(parse_stat(line).map(|stat| (stat.parent_pid, stat.cpu_ticks)), expect, "{line}");
        };
        check("7 (a) S 3 7 7 0 -1 0 0 0 0 0 10 20 30 40 20 0", Some((3, 100)));
        check("7 (a) b) c) S 3 7 7 0 -1 0 0 0 0 0 1 2 3 4 20 0", Some((3, 10)));
        check("7 (a) S 3", None);
        check("", None);
    }

    #[test]
    fn finds_process_trees_and_parses_fields() {
        let stat = |parent_pid| ProcessStat { parent_pid, cpu_ticks: 0 };
        let stats = HashMap::from([(2, stat(1)), (3, stat(2)), (4, stat(2)), (5, stat(4)), (6, stat(1))]);
        let mut found = process_tree_from_stats(&stats, 2);
        found.sort_unstable();
        assert_eq!(found, [2, 3, 4, 5]);
        assert_eq!(parse_named_number("rchar: 5\nwrite_bytes: 4096\n", "write_bytes:"), Some(4096));
        assert_eq!(parse_named_number("RssAnon:\t  12 kB\n", "RssAnon:"), Some(12));
        assert_eq!(parse_named_number("nothing\n", "RssAnon:"), None);
        // The test's own process must use some memory.
        assert!(memory_kb(&[std::process::id()]) > 0);
    }
}
