//! Limits the memory available to a server, including the kernel's page cache, by allocating the rest of the machine's
//! memory.

use sysinfo::System;

const ALLOCATION_BYTES: usize = 16 << 20;

/// Keeps memory allocated until it is dropped.
pub struct MemoryBalloon {
    _pieces: Vec<Vec<u8>>,
}

impl MemoryBalloon {
    /// Allocates all available memory except `left_bytes`, which remains for processes started afterwards.
    pub fn allocate_leaving_bytes(left_bytes: u64) -> Result<MemoryBalloon, String> {
        let mut system = System::new().map_err(|error| format!("the machine's memory: {error:?}"))?;
        system.refresh_memory();
        if system.total_swap() > 0 {
            return Err("memory cannot be bounded on a machine with swap; run swapoff -a first".into());
        }
        let in_cgroup =
            system.cgroup_limits().map_or(u64::MAX, |limits| limits.total_memory.saturating_sub(limits.rss));
        let available_bytes = system.available_memory().min(in_cgroup);
        let surplus_bytes = available_bytes
            .checked_sub(left_bytes)
            .ok_or_else(|| format!("this scale needs {} MB of memory", left_bytes / 1_000_000))?;
        // Fill with ones, because zeroed pages would not be backed by physical memory.
        let pieces = (0..surplus_bytes as usize / ALLOCATION_BYTES).map(|_| vec![1; ALLOCATION_BYTES]);
        Ok(MemoryBalloon { _pieces: std::hint::black_box(pieces.collect()) })
    }
}
