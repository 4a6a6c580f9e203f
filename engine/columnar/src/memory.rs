//! A subtree's memory: nobody spills while there is plenty, and then those do that hold more than their share.

use datafusion_common::{Result, resources_err};
use datafusion_execution::memory_pool::{FairSpillPool, MemoryConsumer, MemoryPool, MemoryReservation};
use std::fmt;

#[derive(Debug)]
pub(crate) struct Pool {
    fair: FairSpillPool,
    limit_bytes: usize,
}

impl Pool {
    pub(crate) fn new(limit_bytes: usize) -> Pool {
        Pool { fair: FairSpillPool::new(limit_bytes), limit_bytes }
    }
}

/// What is given out by shares only, so that everybody has room to spill.
const KEPT_BYTES: usize = 48 << 20;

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
        self.fair.grow(reservation, bytes);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair.shrink(reservation, bytes);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        match self.limit_bytes.checked_sub(self.reserved() + bytes) {
            None if self.limit_bytes > KEPT_BYTES => resources_err!("{} is used up", self.name()),
            Some(KEPT_BYTES..) => {
                self.fair.grow(reservation, bytes);
                Ok(())
            }
            _ => self.fair.try_grow(reservation, bytes),
        }
    }

    fn reserved(&self) -> usize {
        self.fair.reserved()
    }
}
