//! Any one device block of the log may be lost, that of the last commit included.

use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_io::forgetting::ForgettingStorage;
use redoubt_page::PageId;
use redoubt_protocol::Copies;

use crate::model::{Model, small_options};

const CHUNK: &str = "log/chunk-00000";
const BLOCK_BYTES: usize = 4096;

type Damage = fn(&ForgettingStorage, u64);

/// Returns whether the log reaches that block.
fn survives(copies: Copies, block: usize, damage: Damage, is_running: bool) -> bool {
    let (storage, mut model) = (ForgettingStorage::new(), Model::default());
    let mut options = EmbeddedOptions { copies, ..small_options() };
    options.shard.fresh_bytes = 0;
    let (volume, cluster) = EmbeddedCluster::create_on(storage.clone(), options).expect("a new cluster");
    for (pages, bytes) in [(&[0][..], 10), (&[0, 16], 10), (&[1, 16], 600), (&[0], 3000), (&[0], 10)] {
        let pages = Vec::from_iter(pages.iter().copied().map(PageId::new));
        volume.wait_durable_blocking(model.put(&volume, &pages, &vec![7; bytes])).expect("durable");
    }
    let (last, at) = (volume.vdl(), block * BLOCK_BYTES);
    let is_written = storage.durable(CHUNK).expect("there")[at..][..2 * BLOCK_BYTES] != [0; 2 * BLOCK_BYTES];
    if is_running {
        damage(&storage, at as u64);
        model.check_all(&volume, last);
    }
    storage.kill(0);
    drop((volume, cluster));
    damage(&storage, at as u64);
    for _ in 0..2 {
        let opened = EmbeddedCluster::open_on(storage.clone(), options);
        let (volume, _cluster) = opened.unwrap_or_else(|error| panic!("{copies:?}, block {block}: {error}"));
        assert!(volume.vdl() >= last, "{copies:?}, block {block}");
        volume.wait_durable_blocking(model.put(&volume, &[PageId::new(0)], b"later")).expect("durable");
        model.check_all(&volume, volume.vdl());
    }
    is_written
}

#[test]
fn no_single_bad_block_loses_a_commit() {
    let zeroed: Damage = |storage, at| storage.damage(CHUNK, at, &[0; BLOCK_BYTES]);
    let garbled: Damage = |storage, at| storage.damage(CHUNK, at, &[0x77; BLOCK_BYTES]);
    let unreadable: Damage = |storage, at| storage.spoil(CHUNK, at);
    for copies in [Copies::Six, Copies::Three] {
        for (damage, is_running) in [(zeroed, false), (garbled, true), (unreadable, false)] {
            assert!((0..).take_while(|block| survives(copies, *block, damage, is_running)).count() > 15);
        }
    }
}

#[test]
fn a_single_copy_that_has_lost_a_commit_never_opens() {
    let (storage, mut model) = (ForgettingStorage::new(), Model::default());
    let options = EmbeddedOptions { copies: Copies::One, ..small_options() };
    let (volume, cluster) = EmbeddedCluster::create_on(storage.clone(), options).expect("a new cluster");
    for (page, text) in [(16, b"lost"), (0, b"kept"), (0, b"kept")] {
        volume.wait_durable_blocking(model.put(&volume, &[PageId::new(page)], text)).expect("durable");
    }
    storage.kill(0);
    drop((volume, cluster));
    let at = storage.durable(CHUNK).expect("there").windows(4).position(|bytes| bytes == b"lost");
    storage.damage(CHUNK, at.expect("logged") as u64, b"gone");
    for _ in 0..2 {
        let error = EmbeddedCluster::open_on(storage.clone(), options).err().expect("a refusal").to_string();
        assert!(error.contains("the only copy is damaged"), "{error}");
    }
}
