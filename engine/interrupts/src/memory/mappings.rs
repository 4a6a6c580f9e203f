//! Checks of the free address space under `ulimit -d` and `ulimit -v`.
//!
//! These limits count mapped memory whether or not it is used, including whole stacks and the spare capacity of
//! buffers. An allocation that exceeds them would abort the process.

use super::{MEMORY_MEASUREMENT_INTERVAL_BYTES, allocator};
use std::sync::OnceLock;

/// The size fields of `/proc/self/status` that are checked against `ulimit -d` and `ulimit -v`, each with its limit in
/// bytes.
static MAPPING_LIMITS: OnceLock<Vec<(&str, usize)>> = OnceLock::new();

/// Statements must leave part of the address space limit free for storage and other background work: the limit divided
/// by this number.
const BACKGROUND_RESERVE_DIVISOR: usize = 16;
/// After a long-lived stack is mapped, the address space limit divided by this number must still be free. That reserve
/// is large because the buffer pool may still grow to a quarter of the limit.
const FREE_ADDRESS_SPACE_DIVISOR: usize = 4;

/// Sets the limits on the process's data and on its address space (`ulimit -d` and `ulimit -v`). Only the first call
/// has an effect. The allocator must be configured to unmap the memory that it returns to the system.
pub fn set_address_space_limits([data, address_space]: [Option<u64>; 2]) {
    let limits = [("VmData:", data), ("VmSize:", address_space)].into_iter();
    MAPPING_LIMITS
        .get_or_init(|| limits.filter_map(|(field, bytes)| Some((field, bytes? as usize))).collect());
}

/// Whether a statement may map an additional long-lived stack of this size.
pub fn can_map_stack(bytes: usize) -> bool {
    mapping_shortfall_with_reserve(bytes, FREE_ADDRESS_SPACE_DIVISOR) == 0
}

/// Whether a statement may map a temporary stack of this size, which is unmapped when its call returns.
pub fn can_map_call_stack(bytes: usize) -> bool {
    address_space_shortfall_bytes(bytes) == 0
}

/// Returns by how many bytes the address space limits would be exceeded if statements mapped `wanted_bytes` more.
pub(super) fn address_space_shortfall_bytes(wanted_bytes: usize) -> usize {
    mapping_shortfall_with_reserve(wanted_bytes, BACKGROUND_RESERVE_DIVISOR)
}

/// Parses the numeric value of a field from the text of `/proc/self/status`.
pub(super) fn status_field(status: &str, field: &str) -> Option<usize> {
    status.split_once(field)?.1.split_whitespace().next()?.parse().ok()
}

fn mapping_shortfall_with_reserve(wanted_bytes: usize, parts: usize) -> usize {
    let Some(limits) = MAPPING_LIMITS.get().filter(|limits| !limits.is_empty()) else { return 0 };
    let measure = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let number = |field: &str| status_field(&status, field).unwrap_or(0);
        // Each thread may grow by `MEMORY_MEASUREMENT_INTERVAL_BYTES` before its next measurement.
        let growth = wanted_bytes + number("Threads:") * MEMORY_MEASUREMENT_INTERVAL_BYTES;
        let each = limits
            .iter()
            .map(|&(field, limit)| ((number(field) << 10) + growth).saturating_sub(limit - limit / parts));
        each.max().unwrap_or(0)
    };
    if measure() == 0 {
        return 0;
    }
    allocator::release_freed_pages();
    measure()
}
