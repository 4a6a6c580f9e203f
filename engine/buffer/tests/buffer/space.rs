//! Tests of the space allocator: relations grow, are dropped, and release their extents, with a crash at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::Barrier;
use std::thread;

use redoubt_buffer::{
    BufferPool, ControlRegister, EXTENT_PAGES, Fork, Lsn, MemVolume, PageId, PageVolume, RelKey, RelNode,
    ReservedIdKind, Space, TransactionOutcome, kinds,
};
use redoubt_error::{SqlState, code};
use redoubt_page::Op;

fn open(volume: &MemVolume) -> Space {
    let pool = BufferPool::new(Arc::new(volume.clone()), 256);
    if Space::is_formatted(&pool).unwrap() {
        Space::open(&pool).unwrap()
    } else {
        Space::create(&pool, 42).unwrap()
    }
}

fn key(node: u32) -> RelKey {
    RelKey::main(RelNode(node))
}

/// Maps the page of every block to its relation and block number. Fails if two blocks share a page.
fn blocks_by_page(space: &Space) -> BTreeMap<PageId, (u32, u32)> {
    let mut owners = BTreeMap::new();
    for key in space.relation_keys() {
        let relation = space.existing_relation(key).unwrap();
        for block in 0..relation.nblocks() {
            let page = space.block_page_id(&relation, block).unwrap();
            let other = owners.insert(page, (key.node.0, block));
            assert_eq!(other, None, "{page} belongs to {key:?} block {block} as well");
        }
    }
    owners
}

/// Appends a block labelled with its relation and block number.
fn append_labeled_block(space: &Space, node: u32) {
    let relation = space.existing_relation(key(node)).unwrap();
    let (block, pin) = space.extend(&relation, kinds::HEAP, &[]).unwrap();
    let mut mtr = space.pool().begin_mtr(1, 64).unwrap();
    let page = mtr.latch(&pin);
    assert_eq!(mtr.page(page).slot_count(), 0, "a new block is empty");
    let label = [node.to_le_bytes(), block.to_le_bytes()].concat();
    mtr.change(page, &Op::InsertItem { slot: 0, bytes: &label, shifts_slots: false });
    mtr.commit();
}

fn check_block_labels(space: &Space) {
    for (page, (node, block)) in blocks_by_page(space) {
        let pin = space.pool().pin(page).unwrap();
        assert_eq!(pin.read().kind(), kinds::HEAP, "{page}");
        // The label is written by a separate mini-transaction, so a crash may have happened before it.
        if let Some(label) = pin.read().item(0) {
            assert_eq!(label, [node.to_le_bytes(), block.to_le_bytes()].concat(), "{page}");
        }
    }
}

/// Drops a relation whose pages, but for the first ones, fail with `code`.
fn drop_unreadable_relation(volume: &MemVolume, intact_count: u64, code: SqlState) -> Space {
    let space = open(volume);
    let before = volume.page_ids();
    let relation = space.create_relation(key(1), 0).unwrap();
    let root = volume.page_ids().into_iter().find(|id| !before.contains(id)).unwrap();
    (0..52 * EXTENT_PAGES).for_each(|_| drop(space.extend(&relation, kinds::HEAP, &[]).unwrap()));
    let lost = volume.page_ids().into_iter().filter(|id| id.get() >= root.get() + intact_count);
    lost.for_each(|id| volume.lose_page(id, code));
    let space = open(volume);
    space.drop_relation(key(1), 7).unwrap();
    space
}

/// Runs periodic sweeps, and returns the number of forks that they free.
fn sweep(space: &Space, count: usize) -> usize {
    let once = |_| space.free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap();
    (0..count).map(once).sum()
}

#[test]
fn a_relation_is_freed_whichever_of_its_pages_are_lost() {
    // The first page is the root, and the 49th extent has a page of the map.
    for intact_count in [0, 1, 49 * EXTENT_PAGES] {
        let volume = MemVolume::new();
        let space = drop_unreadable_relation(&volume, intact_count, code::DATA_CORRUPTED);
        assert_eq!(sweep(&space, 32), 1, "{intact_count}");
        while space.discard_free_extents().unwrap() {}
        space.create_relation(key(2), 0).unwrap();
        append_labeled_block(&space, 2);
        assert_eq!(open(&volume).relation_keys(), [key(2)]);
    }
}

#[test]
fn a_fault_that_passes_leaks_no_extent_and_holds_up_no_other_relation() {
    for (code, sweep_count) in [(code::DATA_CORRUPTED, 30), (code::IO_ERROR, 500)] {
        for intact_count in [0, 1] {
            let volume = MemVolume::new();
            let space = drop_unreadable_relation(&volume, intact_count, code);
            space.create_relation(key(2), 0).unwrap();
            space.drop_relation(key(2), 8).unwrap();
            assert_eq!((sweep(&space, sweep_count), space.relation_keys()), (1, vec![key(1)]));
            volume.restore_lost_pages();
            assert_eq!(sweep(&space, 64), 1);
            let end = volume.page_ids().into_iter().max().unwrap().get().next_multiple_of(EXTENT_PAGES);
            let relation = space.create_relation(key(3), 0).unwrap();
            (0..52 * EXTENT_PAGES).for_each(|_| drop(space.extend(&relation, kinds::HEAP, &[]).unwrap()));
            assert!(
                volume.page_ids().into_iter().all(|id| id.get() < end + EXTENT_PAGES),
                "the volume has grown"
            );
        }
    }
}

#[test]
fn relations_grow_through_every_level_of_the_extent_map() {
    let volume = MemVolume::new();
    let space = open(&volume);
    for node in [1, 2] {
        space.create_relation(key(node), 0).unwrap();
    }
    let big = space.existing_relation(key(1)).unwrap();
    // 48 direct extents, then single maps of 672 extents each.
    let target = (48 + 672 + 3) * 16;
    for block in 0..target {
        assert_eq!(space.extend(&big, kinds::HEAP, &[]).unwrap().0, block);
        if block % 100 == 0 {
            append_labeled_block(&space, 2);
        }
    }
    let before = blocks_by_page(&space);
    assert_eq!(before.len() as u32, target + target.div_ceil(100));
    volume.assert_pool_matches(space.pool());
    assert_eq!(before, blocks_by_page(&open(&volume)));
}

#[test]
fn only_freed_extents_are_reused() {
    let volume = MemVolume::new();
    let space = open(&volume);
    for node in 1..=3 {
        space.create_relation(key(node), 7).unwrap();
        // More extents than one page of the free list holds.
        for _ in 0..400 * 16 {
            space.extend(&space.existing_relation(key(node)).unwrap(), kinds::HEAP, &[]).unwrap();
        }
    }
    let highest = *blocks_by_page(&space).keys().last().unwrap();
    space.drop_relation(key(1), 8).unwrap();
    space.drop_relation(key(3), 9).unwrap();
    let fate = |xid| {
        Ok(if xid == 9 { TransactionOutcome::Aborted } else { TransactionOutcome::CommittedVisibleToAll })
    };
    assert_eq!(space.free_dead_relations(&mut |_| Ok(TransactionOutcome::Pending)).unwrap(), 0);
    assert_eq!(space.free_dead_relations(&mut { fate }).unwrap(), 1);
    assert!(space.relation(key(1)).unwrap().is_none());
    assert_eq!(space.drop_relation(key(1), 1).unwrap_err().code().as_str(), "58P01");
    for node in [3, 2] {
        space.drop_relation(key(node), 10).unwrap();
    }
    assert_eq!(space.free_dead_relations(&mut { fate }).unwrap(), 2);
    assert!(blocks_by_page(&space).is_empty());

    space.create_relation(key(4), 0).unwrap();
    assert_eq!(space.create_relation(key(4), 0).unwrap_err().code().as_str(), "58P02");
    for _ in 0..1150 * 16 {
        append_labeled_block(&space, 4);
    }
    check_block_labels(&space);
    // A mini-transaction allocates from only one page of the free list, so a map page may get a new extent.
    let slack = PageId::new(highest.get() + 2 * EXTENT_PAGES);
    assert!(
        *blocks_by_page(&space).keys().last().unwrap() <= slack,
        "freed extents are used before new ones"
    );
    volume.assert_pool_matches(space.pool());
    check_block_labels(&open(&volume));
}

#[test]
fn a_truncated_relation_grows_again() {
    let volume = MemVolume::new();
    let space = open(&volume);
    space.create_relation(key(1), 0).unwrap();
    (0..50).for_each(|_| append_labeled_block(&space, 1));
    space.truncate(&space.existing_relation(key(1)).unwrap(), 5).unwrap();
    let space = open(&volume);
    assert_eq!(space.existing_relation(key(1)).unwrap().nblocks(), 5);
    assert_heap_pages_match_relation_blocks(&space);
    (0..60).for_each(|_| append_labeled_block(&space, 1));
    check_block_labels(&space);
    volume.assert_pool_matches(space.pool());
}

#[test]
fn a_crash_anywhere_leaves_one_owner_per_extent() {
    let volume = MemVolume::new();
    let space = open(&volume);
    let xid_of = |node: u32| u64::from(node) + 1000;
    // Odd transactions abort.
    let mut fate = |xid: u64| {
        Ok(if xid % 2 == 1 { TransactionOutcome::Aborted } else { TransactionOutcome::CommittedVisibleToAll })
    };
    for node in 1..40 {
        space.create_relation(key(node), xid_of(node)).unwrap();
        (0..node * 4).for_each(|_| append_labeled_block(&space, node));
        if node % 3 == 0 {
            // The relation may already have been freed, if the transaction that created it aborted.
            let _ = space.drop_relation(key(node / 2 + 1), xid_of(node));
        }
        if node % 5 == 0 {
            space.free_dead_relations(&mut fate).unwrap();
            discard_all_free_extents(&space);
        }
    }
    let cpls = volume.consistency_points();
    for cpl in cpls[2..].iter().step_by(41) {
        let left = volume.simulate_crash(*cpl);
        let space = open(&left);
        check_block_labels(&space);
        space.free_dead_relations(&mut fate).unwrap();
        discard_all_free_extents(&space);
        assert_heap_pages_match_relation_blocks(&space);
        space.create_relation(key(99), 0).unwrap();
        (0..100).for_each(|_| append_labeled_block(&space, 99));
        check_block_labels(&space);
        left.assert_pool_matches(space.pool());
    }
}

#[test]
fn concurrent_relation_creation_and_extension_never_allocate_a_page_twice() {
    let volume = MemVolume::new();
    let space = open(&volume);
    space.create_relation(key(1), 0).unwrap();
    thread::scope(|scope| {
        for thread in 0..4 {
            let space = &space;
            scope.spawn(move || {
                for round in 0..50 {
                    let own = 100 + thread * 100 + round;
                    space.create_relation(key(own), 0).unwrap();
                    for _ in 0..20 {
                        append_labeled_block(space, own);
                        append_labeled_block(space, 1);
                    }
                    if round % 2 == 0 {
                        space.drop_relation(key(own), 5).unwrap();
                        space
                            .free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll))
                            .unwrap();
                        discard_all_free_extents(space);
                    }
                }
            });
        }
    });
    assert_eq!(space.existing_relation(key(1)).unwrap().nblocks(), 4 * 50 * 20);
    check_block_labels(&space);
    volume.assert_pool_matches(space.pool());
    assert_eq!(blocks_by_page(&space), blocks_by_page(&open(&volume)));
}

#[test]
fn concurrent_sweeps_free_a_relation_once() {
    let volume = MemVolume::new();
    let space = open(&volume);
    for node in 1..400 {
        space.create_relation(key(node), 0).unwrap();
        (0..3).for_each(|_| append_labeled_block(&space, node));
        space.drop_relation(key(node), 5).unwrap();
        let start = Barrier::new(2);
        let sweep = || {
            start.wait();
            space.free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap()
        };
        let freed: usize = thread::scope(|scope| {
            let sweeps = [scope.spawn(sweep), scope.spawn(sweep)];
            sweeps.into_iter().map(|sweep| sweep.join().expect("no panic")).sum()
        });
        assert_eq!(freed, 1);
    }
    volume.assert_pool_matches(space.pool());
}

#[test]
fn directory_can_span_many_pages() {
    let volume = MemVolume::new();
    let space = open(&volume);
    let forks = [Fork::Main, Fork::FreeSpace, Fork::Visibility];
    for node in 1..2000 {
        space.create_relation(RelKey { node: RelNode(node), fork: forks[node as usize % 3] }, 0).unwrap();
    }
    let reopened = open(&volume);
    let (before, after): (BTreeSet<_>, BTreeSet<_>) =
        (space.relation_keys().into_iter().collect(), reopened.relation_keys().into_iter().collect());
    assert_eq!(before.len(), 1999);
    assert_eq!(before, after);
}

#[test]
fn reserved_id_limits_are_logged_before_use() {
    let volume = MemVolume::new();
    let space = open(&volume);
    assert_eq!(space.reserved_id_limit(ReservedIdKind::Xid), 3);
    assert_eq!(space.raise_reserved_limit(ReservedIdKind::Xid, 100).unwrap(), 100);
    assert_eq!(space.raise_reserved_limit(ReservedIdKind::Xid, 50).unwrap(), 100);
    space.raise_reserved_limit(ReservedIdKind::Oid, 99_999).unwrap();
    space.set_register(ControlRegister::CatalogVersion, 5).unwrap();
    let before = volume.vdl();
    space.raise_reserved_limit(ReservedIdKind::Xid, 200).unwrap();
    for (cpl, xid) in [(before, 100), (volume.vdl(), 200), (Lsn::new(2), 3)] {
        assert_eq!(open(&volume.simulate_crash(cpl)).reserved_id_limit(ReservedIdKind::Xid), xid);
    }
    let space = open(&volume);
    assert_eq!(
        (
            space.reserved_id_limit(ReservedIdKind::Oid),
            space.control_register_value(ControlRegister::CatalogVersion)
        ),
        (99_999, 5)
    );
    assert_eq!(space.system_identifier(), 42);
}

fn discard_all_free_extents(space: &Space) {
    while space.discard_free_extents().unwrap() {}
}

fn assert_heap_pages_match_relation_blocks(space: &Space) {
    let end = redoubt_buffer::pages_in_use(&space.pool().pin(PageId::new(0)).unwrap().read());
    let has_rows = |id: &PageId| space.pool().pin(*id).unwrap().read().kind() == kinds::HEAP;
    assert!((0..end).map(PageId::new).filter(has_rows).eq(blocks_by_page(space).into_keys()));
}

#[test]
fn free_extents_are_discarded_once_and_never_read() {
    let volume = MemVolume::new();
    let space = open(&volume);
    space.create_relation(key(1), 7).unwrap();
    (0..800 * 16).for_each(|_| append_labeled_block(&space, 1));
    space.free_dead_relations(&mut |_| Ok(TransactionOutcome::Aborted)).unwrap();
    // This is a two-page free list in the form that earlier releases left. Its first page is used up before anything is
    // discarded.
    let space = open(&volume);
    space.create_relation(key(2), 0).unwrap();
    (0..200 * 16).for_each(|_| append_labeled_block(&space, 2));
    discard_all_free_extents(&space);
    (0..20 * 16 - 1).for_each(|_| append_labeled_block(&space, 2));
    assert!(space.pool().stats().pages_fetched < 50, "{:?}", space.pool().stats());
    check_block_labels(&space);
    let end = volume.vdl();
    discard_all_free_extents(&open(&volume));
    assert_eq!(volume.vdl(), end);
    space.drop_relation(key(2), 8).unwrap();
    space.free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap();
    discard_all_free_extents(&space);
    assert_heap_pages_match_relation_blocks(&space);
    volume.assert_pool_matches(space.pool());
}
