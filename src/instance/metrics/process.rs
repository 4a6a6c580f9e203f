//! The disk space, the memory and the compression work of this process, which instances and storage nodes both report.

use metrics::{counter, gauge};
use redoubt_page::compression::CompressedData;
use std::path::Path;

/// Returns the resident size of this process.
pub(crate) fn resident_kb() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()
}

/// Records the space of the file system that holds `directory`, and the memory of this process.
pub(super) fn record_disk_and_memory(directory: &Path) {
    // Some file systems do not report a size.
    if let Some(disk) = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0) {
        gauge!("redoubt_disk_free_bytes").set(disk.f_bavail as f64 * disk.f_frsize as f64);
        gauge!("redoubt_disk_size_bytes").set(disk.f_blocks as f64 * disk.f_frsize as f64);
    }
    if let Some(resident_kb) = resident_kb() {
        gauge!("redoubt_memory_resident_bytes").set(resident_kb as f64 * 1024.0);
    }
}

/// Records how much this process has compressed and decompressed.
pub(super) fn record_compression() {
    for data in CompressedData::ALL {
        counter!("redoubt_compressed_bytes_total", "data" => data.name()).absolute(data.compressed_bytes());
        counter!("redoubt_decompressed_bytes_total", "data" => data.name())
            .absolute(data.decompressed_bytes());
    }
}
