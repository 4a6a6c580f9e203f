//! Tests that the loss of any single device block of the log or a page store is survived, including the block of the
//! last commit.

use redoubt_client::Volume;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{ClusterHandle, EmbeddedCluster, EmbeddedOptions};
use redoubt_io::{IoBuf, LogDevice, PageDevice, Storage, block_on};
use redoubt_page::PageId;
use redoubt_protocol::CopyCount;

use crate::kills::SeededRng;
use crate::model::{Model, small_options};

const FIRST_CHUNK_PATH: &str = "log/chunk-00000";
const BLOCK_BYTES: usize = 4096;

type DamageFn = fn(&CrashSimStorage, u64);

/// Damages one log block and asserts that no commit is lost. Returns false if the log is too short to have that block.
fn check_survives_bad_block(copies: CopyCount, block: usize, damage: DamageFn, is_running: bool) -> bool {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let mut options = EmbeddedOptions { copies, ..small_options() };
    options.shard_options.tail_cache_bytes = 0;
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    for (pages, bytes) in [(&[0][..], 10), (&[0, 16], 10), (&[1, 16], 600), (&[0], 3000), (&[0], 10)] {
        let pages = Vec::from_iter(pages.iter().copied().map(PageId::new));
        volume.wait_durable_blocking(model.append_text(&volume, &pages, &vec![7; bytes])).expect("durable");
    }
    let (last, at) = (volume.vdl(), block * BLOCK_BYTES);
    let is_written = storage.durable_contents(FIRST_CHUNK_PATH).expect("there")[at..][..2 * BLOCK_BYTES]
        != [0; 2 * BLOCK_BYTES];
    if is_running {
        damage(&storage, at as u64);
        model.check_all(&volume, last);
    }
    storage.kill(0);
    drop((volume, cluster));
    damage(&storage, at as u64);
    for _ in 0..2 {
        let opened = EmbeddedCluster::open_on_storage(storage.clone(), options);
        let (volume, _cluster) = opened.unwrap_or_else(|error| panic!("{copies:?}, block {block}: {error}"));
        assert!(volume.vdl() >= last, "{copies:?}, block {block}");
        volume
            .wait_durable_blocking(model.append_text(&volume, &[PageId::new(0)], b"later"))
            .expect("durable");
        model.check_all(&volume, volume.vdl());
    }
    is_written
}

#[test]
fn no_single_bad_block_loses_a_commit() {
    let zeroed: DamageFn = |storage, at| storage.damage(FIRST_CHUNK_PATH, at, &[0; BLOCK_BYTES]);
    let garbled: DamageFn = |storage, at| storage.damage(FIRST_CHUNK_PATH, at, &[0x77; BLOCK_BYTES]);
    let unreadable: DamageFn = |storage, at| storage.inject_bad_sector(FIRST_CHUNK_PATH, at);
    for copies in [CopyCount::Six, CopyCount::Three] {
        for (damage, is_running) in [(zeroed, false), (garbled, true), (unreadable, false)] {
            assert!(
                (0..)
                    .take_while(|block| check_survives_bad_block(copies, *block, damage, is_running))
                    .count()
                    > 15
            );
        }
    }
}

#[test]
fn a_single_copy_that_has_lost_a_commit_never_opens() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let options = EmbeddedOptions { copies: CopyCount::One, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    for (page, text) in [(16, b"lost"), (0, b"kept"), (0, b"kept")] {
        volume
            .wait_durable_blocking(model.append_text(&volume, &[PageId::new(page)], text))
            .expect("durable");
    }
    storage.kill(0);
    drop((volume, cluster));
    let at = storage
        .durable_contents(FIRST_CHUNK_PATH)
        .expect("there")
        .windows(4)
        .position(|bytes| bytes == b"lost");
    storage.damage(FIRST_CHUNK_PATH, at.expect("logged") as u64, b"gone");
    for _ in 0..2 {
        let error =
            EmbeddedCluster::open_on_storage(storage.clone(), options).err().expect("a refusal").to_string();
        assert!(error.contains("the only copy is damaged"), "{error}");
    }
}

/// Changes random pages among the first `pages`, until the nodes have recycled `chunks` log chunks.
fn write_until_recycled(
    model: &mut Model,
    (volume, cluster): &(Volume, ClusterHandle),
    pages: u64,
    chunks: u64,
) {
    let mut random = SeededRng::new(pages);
    while cluster.counters().chunks_recycled < chunks {
        let (page, len) =
            (PageId::new(random.random_below(pages)), [20, 60, 3000][random.random_below(3) as usize]);
        let last = model.append_text(
            volume,
            &[page],
            &Vec::from_iter((0..len).map(|_| random.random_below(256) as u8)),
        );
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    model.prune_old_versions(volume.vdl());
}

async fn copy_storage(storage: &CrashSimStorage) -> std::io::Result<CrashSimStorage> {
    let copy = CrashSimStorage::new();
    for name in storage.list_names().await? {
        match storage.durable_contents(&name) {
            None => {
                copy.write_control(&name, &storage.read_control(&name).await?.unwrap_or_default()).await?
            }
            Some(bytes) if name.starts_with("log/") => {
                let log = copy.open_log(&name, bytes.len() as u64).await?;
                log.write_at_and_flush(0, IoBuf::from_slice(&bytes)).await?;
            }
            Some(bytes) => {
                let pages = copy.open_pages(&name).await?;
                pages.grow(bytes.len() as u64).await?;
                pages.write_at(0, IoBuf::from_slice(&bytes)).await?;
                pages.flush().await?;
            }
        }
    }
    Ok(copy)
}

/// Chooses the blocks to damage: the ends of each file and a sample of the rest. With `EVERY_BLOCK=prefix`, chooses all
/// written blocks of the files with that prefix.
fn blocks_to_damage(storage: &CrashSimStorage) -> Vec<(String, usize)> {
    let (mut chosen, prefix) = (Vec::new(), std::env::var("EVERY_BLOCK").ok());
    for name in block_on(storage.list_names()).expect("names") {
        let bytes = storage.durable_contents(&name).unwrap_or_default();
        let wants_all = prefix.as_ref().is_some_and(|prefix| name.starts_with(prefix));
        let last = (bytes.len() / BLOCK_BYTES).saturating_sub(1);
        for (block, bytes) in bytes.as_chunks::<BLOCK_BYTES>().0.iter().enumerate() {
            if *bytes != [0; BLOCK_BYTES] && (wants_all || block % 100 == 0 || block == 2 || block == last) {
                chosen.push((name.clone(), block));
            }
        }
    }
    chosen
}

/// Tests the loss of single blocks once the files contain page images, deltas, chunk indexes, and leftovers of earlier
/// log generations.
#[test]
fn no_single_bad_block_loses_a_commit_after_log_wraparound() {
    for copies in [CopyCount::Six, CopyCount::Three] {
        let (sound, mut model) = (CrashSimStorage::new(), Model::default());
        let options = EmbeddedOptions { copies, ..small_options() };
        let running = EmbeddedCluster::create_on_storage(sound.clone(), options).expect("a new cluster");
        write_until_recycled(&mut model, &running, 60, 6);
        let last = running.0.vdl();
        sound.kill(0);
        drop(running);
        for (turn, (name, block)) in blocks_to_damage(&sound).into_iter().enumerate() {
            println!("{copies:?}: {name}, block {block}, damage {}", turn % 3);
            let (storage, mut model) = (block_on(copy_storage(&sound)).expect("a copy"), model.clone());
            let at = (block * BLOCK_BYTES) as u64;
            match turn % 3 {
                0 => storage.inject_bad_sector(&name, at),
                fill => storage.damage(&name, at, &[(fill as u8 - 1) * 0x77; BLOCK_BYTES]),
            }
            // The second startup checks the state in which the first one left the damaged chunks.
            for chunks in [3, 0] {
                let running = EmbeddedCluster::open_on_storage(storage.clone(), options).expect("it opens");
                assert!(running.0.vdl() >= last);
                model.check_all(&running.0, running.0.vdl());
                write_until_recycled(&mut model, &running, 2, chunks);
                storage.kill(0);
            }
        }
    }
}
