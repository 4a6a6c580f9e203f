//! Access to jemalloc's per-thread counters, and purging of freed memory.

#![allow(unsafe_code)]

use std::ptr;

static ZERO_COUNTER: u64 = 0;

/// Pointers to the counts of bytes that one thread has ever allocated and freed. The pointers make this type neither
/// `Send` nor `Sync`.
#[derive(Clone, Copy)]
pub(super) struct AllocationCounters {
    allocated: *const u64,
    freed: *const u64,
}

impl AllocationCounters {
    /// Counters that stay at zero.
    pub(super) const ALWAYS_ZERO: AllocationCounters =
        AllocationCounters { allocated: &raw const ZERO_COUNTER, freed: &raw const ZERO_COUNTER };

    /// Returns the calling thread's counters. They stay at zero in a program that uses another allocator.
    pub(super) fn for_current_thread() -> AllocationCounters {
        // SAFETY: jemalloc's manual gives both names the type `uint64_t *`.
        let [allocated, freed] = [&b"thread.allocatedp\0"[..], b"thread.deallocatedp\0"]
            .map(|name| unsafe { tikv_jemalloc_ctl::raw::read::<*const u64>(name) });
        let expect = "jemalloc counts for each thread";
        AllocationCounters { allocated: allocated.expect(expect), freed: freed.expect(expect) }
    }

    #[inline]
    pub(super) fn is_always_zero(self) -> bool {
        ptr::eq(self.allocated, &raw const ZERO_COUNTER)
    }

    /// Bytes allocated minus bytes freed.
    #[inline]
    pub(super) fn net_bytes(self) -> i64 {
        let (allocated, freed) = self.read();
        allocated.wrapping_sub(freed).cast_signed()
    }

    /// Bytes allocated plus bytes freed. The value never decreases.
    #[inline]
    pub(super) fn allocated_plus_freed_bytes(self) -> u64 {
        let (allocated, freed) = self.read();
        allocated.wrapping_add(freed)
    }

    #[inline]
    fn read(self) -> (u64, u64) {
        // SAFETY: Each pointer refers to `ZERO_COUNTER`, or into the thread-local storage of the thread that created
        // `self`, which `self` cannot leave or outlive. Only that thread writes there, inside the allocator, so never
        // during this read. The reads are volatile because the compiler assumes that allocating changes no memory that
        // Rust can see.
        unsafe { (self.allocated.read_volatile(), self.freed.read_volatile()) }
    }
}

/// Returns freed pages to the system. Otherwise they stay resident for ten seconds or more.
pub(super) fn release_freed_pages() {
    // 4096 is `MALLCTL_ARENAS_ALL`.
    let name = c"arena.4096.purge";
    // SAFETY: The name is NUL-terminated. The command neither reads nor returns a value, so the other arguments must be
    // null.
    let status = unsafe {
        tikv_jemalloc_sys::mallctl(name.as_ptr(), ptr::null_mut(), ptr::null_mut(), ptr::null_mut(), 0)
    };
    assert_eq!(status, 0, "jemalloc purges all arenas");
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    #[test]
    fn counters_count_only_their_own_thread() {
        const ALLOCATION_BYTES: usize = 1 << 20;
        let counters = AllocationCounters::for_current_thread();
        let (net, moved) = (counters.net_bytes(), counters.allocated_plus_freed_bytes());
        let block = black_box(vec![1_u8; ALLOCATION_BYTES]);
        assert_eq!(counters.net_bytes() - net, ALLOCATION_BYTES as i64);
        drop(block);
        assert_eq!(
            (counters.net_bytes(), counters.allocated_plus_freed_bytes() - moved),
            (net, 2 * ALLOCATION_BYTES as u64)
        );
        let others = std::thread::spawn(|| vec![1_u8; ALLOCATION_BYTES]).join().unwrap();
        assert!(counters.net_bytes() - net < others.len() as i64 / 2);
        assert_eq!(
            (
                AllocationCounters::ALWAYS_ZERO.allocated_plus_freed_bytes(),
                AllocationCounters::ALWAYS_ZERO.is_always_zero(),
                counters.is_always_zero()
            ),
            (0, true, false)
        );
        release_freed_pages();
    }
}
