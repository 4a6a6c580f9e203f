//! What the kernel counts for the block device below a path. The counts are the whole disk's, whoever caused them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// How often the device has been told to flush its cache, if the kernel counts that for it. Flushes that the kernel has
/// put together count once.
pub fn device_flushes(path: &Path) -> Option<u64> {
    counter(path, 15)
}

/// Bytes that the device has been given to write.
pub fn device_written_bytes(path: &Path) -> Option<u64> {
    counter(path, 6).map(|sectors| sectors * 512)
}

/// Read requests that the device has completed, and their bytes.
pub fn device_reads(path: &Path) -> Option<(u64, u64)> {
    counter(path, 0).zip(counter(path, 2).map(|sectors| sectors * 512))
}

/// Whether nothing but a flush makes a write durable there: it has a cache, and cannot write past it.
pub fn device_needs_flushes(path: &Path) -> bool {
    let says = |name, expect| attribute(path, name).is_some_and(|text| text.trim() == expect);
    says("queue/write_cache", "write back") && says("queue/fua", "0")
}

/// Older kernels have fewer of them.
fn counter(path: &Path, place: usize) -> Option<u64> {
    attribute(path, "stat")?.split_ascii_whitespace().nth(place)?.parse().ok()
}

fn attribute(path: &Path, name: &str) -> Option<String> {
    let device = fs::metadata(path).ok()?.dev();
    // As makedev(3) puts them together.
    let major = ((device >> 32) & 0xffff_f000) | ((device >> 8) & 0xfff);
    let minor = ((device >> 12) & 0xffff_ff00) | (device & 0xff);
    let mut place = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    // The whole disk counts for its partitions.
    if place.join("partition").exists() {
        place.pop();
    }
    fs::read_to_string(place.join(name)).ok()
}
