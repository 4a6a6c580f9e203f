//! A subtree's memory: nobody spills while there is plenty, and then those do that hold more than their share.

use datafusion_common::{Result, resources_err};
use datafusion_execution::memory_pool::{
    FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use std::fmt;

#[derive(Debug)]
pub(crate) struct Pool {
    fair: FairSpillPool,
    limit_bytes: usize,
}

impl Pool {
    pub(crate) fn new(limit_bytes: usize) -> Pool {
        Pool { fair: FairSpillPool::new(limit_bytes - (limit_bytes / 4).min(UNSHARED_BYTES)), limit_bytes }
    }
}

pub(crate) fn limit_of(pool: &dyn MemoryPool) -> usize {
    let MemoryLimit::Finite(bytes) = pool.memory_limit() else { unreachable!("every subtree has a limit") };
    bytes
}

/// What is given out by shares only, so that everybody has room to spill.
const KEPT_BYTES: usize = 56 << 20;
/// What of that is left to those that cannot spill, or a quarter of a small limit.
const UNSHARED_BYTES: usize = 8 << 20;

/// The merge above the threads' sorts holds a batch of each. It cannot spill, and they may have taken all memory.
fn counted(reservation: &MemoryReservation, bytes: usize) -> usize {
    if reservation.consumer().name().starts_with("SortPreservingMergeExec") { 0 } else { bytes }
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fair.fmt(f)
    }
}

impl MemoryPool for Pool {
    fn name(&self) -> &str {
        "redoubt.datafusion_mem"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.fair.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.fair.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair.grow(reservation, counted(reservation, bytes));
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair.shrink(reservation, counted(reservation, bytes));
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        if counted(reservation, bytes) == 0 {
            return Ok(());
        }
        let free_bytes = self.limit_bytes.checked_sub(self.reserved() + bytes);
        let may_grow = match (reservation.consumer().can_spill(), free_bytes) {
            (false, free_bytes) => free_bytes.is_some(),
            (true, Some(KEPT_BYTES..)) => true,
            (true, None | Some(..UNSHARED_BYTES)) if self.limit_bytes > KEPT_BYTES => false,
            (true, _) => return self.fair.try_grow(reservation, bytes),
        };
        if !may_grow {
            return resources_err!("{} has no room for {}", self.name(), reservation.consumer().name());
        }
        self.fair.grow(reservation, bytes);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.fair.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.limit_bytes)
    }
}
