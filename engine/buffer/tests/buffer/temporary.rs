//! Tests temporary relations, whose pages are in a pool of their own and in a temporary file.

use std::sync::Arc;

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{
    BufferPool, MemVolume, RelKey, RelNode, Relation, Space, TemporaryUsage, TransactionOutcome, kinds,
};
use redoubt_error::{PgResult, code};
use redoubt_page::{Lsn, Op, PatchTarget};

/// The size of the temporary pool beside a pool of 256 pages.
const POOL_PAGES: u64 = 128;
const NOTHING: TemporaryUsage = TemporaryUsage { memory_pages: 0, file_pages: 0 };

fn new_space() -> Space {
    Space::create(&BufferPool::new(Arc::new(MemVolume::new()), 256), 42).unwrap()
}

fn append(space: &Space, relation: &Relation, value: u64) -> PgResult<()> {
    space.extend(relation, kinds::HEAP, &value.to_le_bytes()).map(drop)
}

fn write(space: &Space, relation: &Relation, block: u32, value: u64) {
    let pin = space.pin(relation, block).unwrap();
    let mut mtr = relation.pool().begin_mtr(1, 64).unwrap();
    let page = mtr.latch(&pin);
    mtr.change(
        page,
        &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &value.to_le_bytes() },
    );
    assert_eq!(mtr.commit(), Lsn::ZERO);
}

fn read(space: &Space, relation: &Relation, block: u32) -> u64 {
    space.read_unlatched(relation, block, |page| Ok(u64_at(page.special(), 0))).unwrap()
}

fn drop_and_free(space: &Space, node: RelNode) {
    space.drop_relation(RelKey::main(node), 7).unwrap();
    space.free_dead_temporary_relations(1, &mut |_| Ok(TransactionOutcome::CommittedVisibleToAll)).unwrap();
}

/// Changes one relation after another at random, and compares each with a vector.
fn compare_with_model(space: &Space, seed: u32) {
    let mut state = u64::from(seed);
    let mut random = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    for round in 0..3 {
        let node = RelNode(20_000 + seed * 10 + round);
        let relation = space.create_temporary_relation(node, 0, seed).unwrap();
        let mut model = Vec::new();
        for step in 0..3000 {
            let value = u64::from(node.0) << 32 | step;
            match random(1000) {
                0 => {
                    model.truncate(random(model.len() + 1));
                    space.truncate(&relation, model.len() as u32).unwrap();
                }
                choice if choice < 150 || model.is_empty() => {
                    append(space, &relation, value).unwrap();
                    model.push(value);
                }
                choice => {
                    // Half of the accesses go to a few blocks, which then get copies for unlatched reads.
                    let block = random(if choice % 2 == 0 { model.len() } else { model.len().min(2) });
                    if choice < 400 && (block > 1 || choice < 160) {
                        write(space, &relation, block as u32, value);
                        model[block] = value;
                    }
                    assert_eq!(read(space, &relation, block as u32), model[block], "{node:?}, step {step}");
                }
            }
        }
        assert_eq!(Vec::from_iter((0..relation.nblocks()).map(|block| read(space, &relation, block))), model);
        assert!(space.temporary_usage().memory_pages < 2 * POOL_PAGES);
        drop_and_free(space, node);
    }
}

#[test]
fn concurrent_relations_keep_their_contents_and_write_nothing_to_the_volume() {
    let space = new_space();
    let before = space.pool().stats();
    std::thread::scope(|scope| {
        for seed in 1..=4 {
            let space = &space;
            scope.spawn(move || compare_with_model(space, seed));
        }
    });
    assert_eq!(space.pool().stats(), before);
    assert_eq!(space.temporary_usage(), NOTHING);
}

#[test]
fn while_the_file_cannot_be_written_only_large_relations_stop_growing() {
    let space = new_space();
    let obstacle = tempfile::NamedTempFile::new().unwrap();
    space.configure_temporary_relations(obstacle.path().join("files"), None);
    let [large, small] = [1, 2].map(|node| space.create_temporary_relation(RelNode(node), 0, 1).unwrap());
    let error = (0..POOL_PAGES).find_map(|value| append(&space, &large, value).err()).expect("it stops");
    assert_eq!(error.code(), code::IO_ERROR);
    (0..10).for_each(|value| append(&space, &small, value).unwrap());
    (0..large.nblocks()).for_each(|block| write(&space, &large, block, u64::from(block) + 1000));

    let directory = tempfile::tempdir().unwrap();
    space.configure_temporary_relations(directory.path().into(), None);
    (large.nblocks()..500).for_each(|block| append(&space, &large, u64::from(block) + 1000).unwrap());
    (0..500).for_each(|block| assert_eq!(read(&space, &large, block), u64::from(block) + 1000));
    assert!(space.temporary_usage().file_pages > 400);
    drop_and_free(&space, RelNode(1));
    (0..10).for_each(|block| assert_eq!(read(&space, &small, block), u64::from(block)));
    drop_and_free(&space, RelNode(2));
    assert_eq!(space.temporary_usage(), NOTHING);
}
