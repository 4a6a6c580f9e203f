//! Tests that the cost of an operation on one relation does not depend on the number of relations in the directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use redoubt_buffer::{
    BufferPool, Fork, Lsn, MemVolume, PageId, RelKey, RelNode, Space, TransactionOutcome, kinds,
};

/// Enough relations to fill a dozen directory pages.
const RELATION_COUNT: u32 = 3000;

fn key(node: u32) -> RelKey {
    RelKey::main(RelNode(node))
}

/// Creates a volume with `RELATION_COUNT` relations, where relation n was created by transaction n.
fn space_with_many_relations(volume: &MemVolume) -> Space {
    let space = Space::create(&BufferPool::new(Arc::new(volume.clone()), 8192), 42).unwrap();
    for node in 1..=RELATION_COUNT {
        space.create_relation(key(node), node.into()).unwrap();
    }
    space
}

/// Returns the number of directory pages that `work` accesses.
fn directory_pages_used(space: &Space, work: impl FnOnce()) -> usize {
    let pool = space.pool();
    pool.evict_unpinned();
    work();
    pool.cached_pages()
        .into_iter()
        .filter(|id| pool.pin(*id).unwrap().read().kind() == kinds::DIRECTORY)
        .count()
}

fn pages_changed_since(volume: &MemVolume, space: &Space, lsn: Lsn) -> Vec<PageId> {
    let mut pages = volume.page_ids();
    pages.retain(|id| space.pool().pin(*id).unwrap().read().lsn() > lsn);
    pages
}

#[test]
fn sweep_looks_up_each_unsettled_transaction_once() {
    let space = space_with_many_relations(&MemVolume::new());
    let questions = |is_whole: bool, fate: TransactionOutcome| {
        let mut asked = 0;
        let mut answer = |_| {
            asked += 1;
            Ok(fate)
        };
        let freed = if is_whole {
            space.free_dead_relations(&mut answer)
        } else {
            space.free_oldest_dead_relations(&mut answer)
        };
        (asked, freed.unwrap())
    };
    assert_eq!(questions(false, TransactionOutcome::Pending), (8, 0));
    assert_eq!(questions(true, TransactionOutcome::Pending), (RELATION_COUNT, 0));
    assert_eq!(questions(false, TransactionOutcome::CommittedVisibleToAll), (RELATION_COUNT, 0));
    assert_eq!(questions(true, TransactionOutcome::CommittedVisibleToAll), (0, 0));

    (1..=3).for_each(|node| space.drop_relation(key(node), 5000).unwrap());
    assert_eq!(questions(true, TransactionOutcome::Aborted), (1, 0));
    // The later drop replaces the earlier one.
    (5001..=5002).for_each(|xid| space.drop_relation(key(2), xid).unwrap());
    assert_eq!(questions(true, TransactionOutcome::CommittedVisibleToAll), (1, 1));
    assert_eq!(space.take_removed_relations(), [RelNode(2)]);
    assert_eq!(questions(true, TransactionOutcome::CommittedVisibleToAll), (0, 0));
}

#[test]
fn creating_an_entry_does_not_read_full_pages() {
    let space = space_with_many_relations(&MemVolume::new());
    space.drop_relation(key(1), 5000).unwrap();
    assert_eq!(space.free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap(), 1);
    let create_two =
        || (1..=2).for_each(|n| drop(space.create_relation(key(RELATION_COUNT + n), 0).unwrap()));
    assert_eq!(directory_pages_used(&space, create_two), 2);
}

#[test]
fn a_reader_refreshes_only_the_changed_directory_pages() {
    let volume = MemVolume::new();
    let writer = space_with_many_relations(&volume);
    // The reader shares the writer's pool, whose pages are in the state that replay would produce.
    let reader = Space::open(writer.pool()).unwrap();
    let kept = reader.existing_relation(key(2)).unwrap();
    let follow = |work: &dyn Fn()| {
        let (before, mut added) = (volume.last_lsn(), Vec::new());
        work();
        let changed = pages_changed_since(&volume, &writer, before);
        let used = directory_pages_used(&reader, || added = reader.refresh_after_replay(&changed).unwrap());
        let keys = |space: &Space| BTreeSet::from_iter(space.relation_keys());
        assert_eq!(keys(&reader), keys(&writer));
        (used, added, reader.take_removed_relations())
    };
    let free = |node| {
        writer.drop_relation(key(node), 5000).unwrap();
        writer.free_dead_relations(&mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap();
    };

    // The new fork takes the slot of the freed relation.
    let map = RelKey { node: RelNode(2), fork: Fork::Visibility };
    let replace = || {
        free(1);
        writer.create_relation(map, 0).unwrap();
        writer.extend(&writer.existing_relation(key(2)).unwrap(), kinds::HEAP, &[]).unwrap();
    };
    assert_eq!(follow(&replace), (1, vec![map], vec![RelNode(1)]));
    assert_eq!(kept.nblocks(), 1);

    // A storage number is reused, with its entry on an earlier page.
    let reuse = || {
        [3, RELATION_COUNT].into_iter().for_each(free);
        writer.create_relation(key(RELATION_COUNT), 0).unwrap();
    };
    assert_eq!(follow(&reuse), (2, vec![key(RELATION_COUNT)], vec![RelNode(3), RelNode(RELATION_COUNT)]));

    let grow =
        || (1..=1000).for_each(|n| drop(writer.create_relation(key(RELATION_COUNT + n), 6000).unwrap()));
    assert_eq!(follow(&grow).1.len(), 1000);

    // After promotion, the reader sweeps the transactions that the writer left unsettled.
    let fate = |xid| {
        Ok(if xid == 6000 { TransactionOutcome::Aborted } else { TransactionOutcome::CommittedVisibleToAll })
    };
    assert_eq!(reader.free_dead_relations(&mut { fate }).unwrap(), 1000);
}
