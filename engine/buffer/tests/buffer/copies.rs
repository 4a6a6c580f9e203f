//! Tests that unlatched reads see the same data as latched reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{BufferPool, MemVolume, RelKey, RelNode, Relation, Space, kinds};
use redoubt_page::Op;

/// A number of reads that is enough for a page to get a copy for unlatched reads.
const READS_TO_FORCE_COPY: u64 = 100;

/// A test fixture of two blocks that store the same number in their special areas.
struct BlockPair {
    space: Space,
    relation: Arc<Relation>,
}

impl BlockPair {
    fn new(number: u64) -> BlockPair {
        let space = Space::create(&BufferPool::new(Arc::new(MemVolume::new()), 256), 42).unwrap();
        let key = RelKey::main(RelNode(1));
        space.create_relation(key, 0).unwrap();
        let relation = space.existing_relation(key).unwrap();
        for _ in 0..2 {
            space.extend(&relation, kinds::HEAP, &number.to_le_bytes()).unwrap();
        }
        BlockPair { space, relation }
    }

    fn write_number_to_both(&self, number: u64) {
        let pins = [0, 1].map(|block| self.space.pin(&self.relation, block).unwrap());
        let mut mtr = self.space.pool().begin_mtr(2, 128).unwrap();
        for pin in &pins {
            let page = mtr.latch(pin);
            mtr.change(page, &Op::Initialise { kind: kinds::HEAP, special: &number.to_le_bytes() });
        }
        mtr.commit();
    }

    fn get(&self, block: u32) -> u64 {
        self.space.read_unlatched(&self.relation, block, |page| Ok(u64_at(page.special(), 0))).unwrap()
    }

    fn assert_reads_return(&self, expect: u64) {
        (0..READS_TO_FORCE_COPY).for_each(|_| assert_eq!(self.get(0), expect));
    }
}

#[test]
fn a_cached_page_copy_is_invalidated_by_a_write_and_by_eviction() {
    let (pair, of_another_pool) = (BlockPair::new(1), BlockPair::new(7));
    pair.assert_reads_return(1);
    of_another_pool.assert_reads_return(7);
    pair.assert_reads_return(1);
    pair.write_number_to_both(2);
    pair.assert_reads_return(2);
    assert!(pair.space.pool().evict(pair.space.block_page_id(&pair.relation, 0).unwrap()));
    pair.write_number_to_both(3);
    pair.assert_reads_return(3);
}

#[test]
fn reading_a_page_copy_counts_as_a_buffer_hit_and_a_page_access() {
    let pair = BlockPair::new(1);
    let pool = pair.space.pool();
    pair.assert_reads_return(1);
    pool.take_accessed_page_count();
    let hits = pool.stats().hits;
    pair.assert_reads_return(1);
    assert_eq!(
        (pool.stats().hits - hits, pool.take_accessed_page_count(), pool.take_accessed_page_count()),
        (READS_TO_FORCE_COPY, 1, 0)
    );
}

#[test]
fn mini_transaction_is_visible_atomically_and_immediately() {
    const LAST_VALUE: u64 = 1000;
    let (pair, committed) = (BlockPair::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 1..=LAST_VALUE {
                pair.write_number_to_both(number);
                committed.store(number, Ordering::SeqCst);
                (0..READS_TO_FORCE_COPY).for_each(|_| assert_eq!([pair.get(0), pair.get(1)], [number; 2]));
            }
        });
        while !writer.is_finished() {
            let seen = [committed.load(Ordering::SeqCst), pair.get(0), pair.get(1), pair.get(0)];
            assert!(seen.is_sorted(), "{seen:?}");
        }
    });
}
