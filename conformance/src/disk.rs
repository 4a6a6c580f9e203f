//! Reads the kernel's I/O counters for the block device that contains a path. The counters cover the whole disk and all
//! processes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the number of cache flushes sent to the device, if the kernel counts them for it. Flushes that the kernel
/// merged count once.
pub fn device_flushes(path: &Path) -> Option<u64> {
    read_stat_counter(path, 15)
}

/// Returns the number of bytes written to the device.
pub fn device_written_bytes(path: &Path) -> Option<u64> {
    read_stat_counter(path, 6).map(|sectors| sectors * 512)
}

/// Returns the number of read requests that the device has completed, and their total bytes.
pub fn device_read_counts(path: &Path) -> Option<(u64, u64)> {
    read_stat_counter(path, 0).zip(read_stat_counter(path, 2).map(|sectors| sectors * 512))
}

/// Whether writes to the device are durable only after a flush: it has a write-back cache and does not support FUA.
pub fn device_needs_flushes(path: &Path) -> bool {
    let says = |name, expect| read_device_attribute(path, name).is_some_and(|text| text.trim() == expect);
    says("queue/write_cache", "write back") && says("queue/fua", "0")
}

/// Returns one counter of the device's `stat` file. Older kernels have fewer counters.
fn read_stat_counter(path: &Path, index: usize) -> Option<u64> {
    read_device_attribute(path, "stat")?.split_ascii_whitespace().nth(index)?.parse().ok()
}

fn read_device_attribute(path: &Path, name: &str) -> Option<String> {
    let device = fs::metadata(path).ok()?.dev();
    // This reverses the encoding of makedev(3).
    let major = ((device >> 32) & 0xffff_f000) | ((device >> 8) & 0xfff);
    let minor = ((device >> 12) & 0xffff_ff00) | (device & 0xff);
    let mut place = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    // For a partition, use the attributes of the whole disk.
    if place.join("partition").exists() {
        place.pop();
    }
    fs::read_to_string(place.join(name)).ok()
}
