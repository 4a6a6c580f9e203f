//! The memory pool of an offloaded subtree. No operator spills while plenty of memory is free. Once memory is scarce,
//! operators that exceed their fair share spill.

use datafusion_common::{Result, resources_err};
use datafusion_execution::memory_pool::{
    FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use std::fmt;

#[derive(Debug)]
pub(crate) struct SubtreeMemoryPool {
    fair_pool: FairSpillPool,
    limit_bytes: usize,
}

impl SubtreeMemoryPool {
    pub(crate) fn new(limit_bytes: usize) -> SubtreeMemoryPool {
        SubtreeMemoryPool {
            fair_pool: FairSpillPool::new(limit_bytes - (limit_bytes / 4).min(UNSPILLABLE_RESERVE_BYTES)),
            limit_bytes,
        }
    }
}

pub(crate) fn pool_limit_bytes(pool: &dyn MemoryPool) -> usize {
    let MemoryLimit::Finite(bytes) = pool.memory_limit() else { unreachable!("every subtree has a limit") };
    bytes
}

/// The amount of free memory below which each operator is limited to its fair share, so that every operator still has
/// enough memory to spill.
const FAIR_SHARE_THRESHOLD_BYTES: usize = 56 << 20;
/// The part of `FAIR_SHARE_THRESHOLD_BYTES` reserved for operators that cannot spill. At most a quarter of the memory
/// limit is reserved.
const UNSPILLABLE_RESERVE_BYTES: usize = 8 << 20;

/// Returns how many of the requested bytes to charge to the memory pool. The plan node that merges the per-thread sorts
/// is exempt: it needs one batch from each sort and cannot spill, and the sorts may have taken all the memory.
fn bytes_to_charge(reservation: &MemoryReservation, bytes: usize) -> usize {
    if reservation.consumer().name().starts_with("SortPreservingMergeExec") { 0 } else { bytes }
}

impl fmt::Display for SubtreeMemoryPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fair_pool.fmt(f)
    }
}

impl MemoryPool for SubtreeMemoryPool {
    fn name(&self) -> &str {
        "redoubt.datafusion_mem"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.fair_pool.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.fair_pool.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair_pool.grow(reservation, bytes_to_charge(reservation, bytes));
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair_pool.shrink(reservation, bytes_to_charge(reservation, bytes));
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        if bytes_to_charge(reservation, bytes) == 0 {
            return Ok(());
        }
        let free_bytes = self.limit_bytes.checked_sub(self.reserved() + bytes);
        let may_grow = match (reservation.consumer().can_spill(), free_bytes) {
            (false, free_bytes) => free_bytes.is_some(),
            (true, Some(FAIR_SHARE_THRESHOLD_BYTES..)) => true,
            (true, None | Some(..UNSPILLABLE_RESERVE_BYTES))
                if self.limit_bytes > FAIR_SHARE_THRESHOLD_BYTES =>
            {
                false
            }
            (true, _) => return self.fair_pool.try_grow(reservation, bytes),
        };
        if !may_grow {
            return resources_err!("{} has no memory for {}", self.name(), reservation.consumer().name());
        }
        self.fair_pool.grow(reservation, bytes);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.fair_pool.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.limit_bytes)
    }
}
