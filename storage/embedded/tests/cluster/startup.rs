//! Tests of the cost of startup, measured in bytes read rather than time. Startup replays nothing, however much of the
//! log has not been coalesced into images.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_io::{Storage, block_on};
use redoubt_node::ShardOptions;
use redoubt_page::PageId;

use crate::counting::CountingStorage;
use crate::model::{Model, small_options};

const CHUNK_BYTES: usize = 1 << 20;
/// The size of a disk sector, which is also the length of the footer at the end of a log chunk.
const SECTOR_BYTES: usize = 512;
/// The page that every mini-transaction changes.
const HOT_PAGE: PageId = PageId::new(0);
/// The test changes one page constantly. After this many log chunks, that page has enough records for the node to write
/// an image of it.
const CHUNKS_PER_IMAGE: u64 = 6;
/// How long a test waits for log chunks to be indexed before it fails. Indexing normally takes milliseconds.
const INDEXING_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of bytes that startup reads of a full log chunk: its beginning, its first block if that is
/// longer, its footer, and its summary, which is mostly the Bloom filter.
const MAX_READ_BYTES_PER_FULL_CHUNK: u64 = 4096 + (20 << 10) + 512 + (48 << 10);

/// Returns options under which `coalesce_threshold_chunks` chunks may fill up before they are coalesced into images.
fn options_with_coalesce_threshold(coalesce_threshold_chunks: usize) -> EmbeddedOptions {
    let shard_options = ShardOptions {
        log_bytes: 4 * (coalesce_threshold_chunks * CHUNK_BYTES) as u64,
        chunk_bytes: CHUNK_BYTES,
        coalesce_threshold_chunks,
        ..small_options().shard_options
    };
    EmbeddedOptions { shard_options, ..small_options() }
}

/// Waits until the on-disk indexes of `chunks` log chunks are durable. They are written in the background.
fn wait_until_indexed(storage: &CrashSimStorage, chunks: usize) {
    let deadline = Instant::now() + INDEXING_TIMEOUT;
    let mut waiting: Vec<String> = block_on(storage.list_names()).expect("lists");
    waiting.retain(|name| name.starts_with("log/"));
    let free = waiting.len() - chunks;
    let has_index = |name: &String| {
        let bytes = storage.durable_contents(name).expect("chunks stay");
        bytes[bytes.len() - SECTOR_BYTES..][4..8] == *b"RdFt"
    };
    loop {
        waiting.retain(|name| !has_index(name));
        if waiting.len() <= free {
            return;
        }
        assert!(Instant::now() < deadline, "full chunks are not indexed");
        thread::yield_now();
    }
}

/// Waits until every page store has durably committed a superblock with a sequence number above `beyond`, and returns
/// the lowest such number.
fn wait_for_superblock_commit(storage: &CrashSimStorage, beyond: Option<u64>) -> Option<u64> {
    let deadline = Instant::now() + INDEXING_TIMEOUT;
    let mut stores = block_on(storage.list_names()).expect("lists");
    stores.retain(|name| name.starts_with("pages/"));
    let sequence = |name: &String| {
        read_le_integer(&newer_superblock(&storage.durable_contents(name).expect("there"))[24..32])
    };
    loop {
        let lowest = stores.iter().map(sequence).min();
        if lowest > beyond {
            return lowest;
        }
        assert!(Instant::now() < deadline, "the busy page gets no image");
        thread::yield_now();
    }
}

/// The numbers of bytes read during and just after startup.
struct StartupCost {
    /// Bytes read from the log during startup.
    log_bytes: u64,
    /// Bytes read from page files during startup.
    page_bytes: u64,
    /// The number of log bytes that one node reads after the restart, to serve the first read of the page that the test
    /// changed constantly.
    hot_page_read_bytes: u64,
}

/// Fills `chunks` log chunks, simulates a crash, and measures the cost of restarting.
fn measure_startup(chunks: u64) -> StartupCost {
    let options = options_with_coalesce_threshold(chunks as usize + 8);
    let (counting, mut model) = (CountingStorage::default(), Model::default());
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(counting.clone(), options).expect("a new cluster");
    let (mut step, mut image_due) = (0, CHUNKS_PER_IMAGE + 1);
    let mut switched = wait_for_superblock_commit(&counting.storage, None);
    while cluster.counters().chunks_in_use < chunks {
        let pages = [HOT_PAGE, PageId::new(1 + step % 45)];
        let last = model.append_text(&volume, &pages, &[b'a' + (step % 26) as u8; 700]);
        if step % 16 == 0 {
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(last);
            model.prune_old_versions(last);
        }
        // Images are made in the background, which a writer to memory can outrun.
        if cluster.counters().chunks_in_use >= image_due {
            switched = wait_for_superblock_commit(&counting.storage, switched);
            image_due += CHUNKS_PER_IMAGE;
        }
        step += 1;
    }
    wait_until_indexed(&counting.storage, chunks as usize - 1);
    let acknowledged = volume.vdl();
    assert_eq!(cluster.counters().chunks_recycled, 0, "everything is still in the log");
    counting.storage.kill(chunks);
    drop(cluster);
    counting.log_bytes.store(0, Ordering::Relaxed);
    counting.page_bytes.store(0, Ordering::Relaxed);
    let (volume, cluster) =
        EmbeddedCluster::open_on_storage(counting.clone(), options).expect("opened again");
    let read = |bytes: &AtomicU64| bytes.load(Ordering::Relaxed);
    let (log_bytes, page_bytes) = (read(&counting.log_bytes), read(&counting.page_bytes));
    assert!(volume.vdl() >= acknowledged);
    assert_eq!(cluster.counters().images_written, 0, "nothing was replayed");
    volume.read_page(HOT_PAGE, volume.vdl()).expect("readable");
    // A slow read is hedged to the other nodes, and each of them reads its own copies.
    let nodes = if volume.status().hedged_reads == 0 { 1 } else { 6 };
    let hot_page_read_bytes = (read(&counting.log_bytes) - log_bytes) / nodes;
    model.roll_back_to(volume.vdl());
    model.check_all(&volume, volume.vdl());
    StartupCost { log_bytes, page_bytes, hot_page_read_bytes }
}

#[test]
fn startup_reads_only_the_log_tail_and_chunk_summaries() {
    for chunks in [4, 8].map(|images| images * CHUNKS_PER_IMAGE + 2) {
        let StartupCost { log_bytes, page_bytes, hot_page_read_bytes } = measure_startup(chunks);
        // Allow for the chunk that was being written, one more that may have been filled meanwhile, and the beginning
        // of each spare chunk.
        let most = 2 * CHUNK_BYTES as u64 + (chunks + 3) * MAX_READ_BYTES_PER_FULL_CHUNK;
        assert!(log_bytes <= most, "{log_bytes} bytes were read of {chunks} chunks, {most} are enough");
        assert!(page_bytes <= 6 * 64 * 1024, "{page_bytes} bytes of page files were read");
        // The busy page has records in every chunk, and a sixth of each chunk belongs to one node.
        assert!(
            hot_page_read_bytes <= 3 << 20,
            "{hot_page_read_bytes} bytes were read for one page of {chunks} chunks"
        );
    }
}

#[test]
fn startup_does_not_read_the_image_index() {
    struct NullOutbound;
    impl redoubt_node::OutboundTransport for NullOutbound {
        fn deliver(&self, _: redoubt_protocol::SenderId, _: &mut Vec<redoubt_protocol::Message>) {}
    }
    let options = EmbeddedOptions { segment_pages: 1 << 20, ..small_options() };
    let (counting, mut model) = (CountingStorage::default(), Model::default());
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(counting.clone(), options).expect("a new cluster");
    // Each page has a node of the index to itself, and the journal gets long enough for a checkpoint.
    for step in (0..).take_while(|_| cluster.counters().chunks_recycled < 12) {
        let last = model.append_text(&volume, &[PageId::new(step % 100 * 1024)], b"row");
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    drop(cluster);
    counting.page_bytes.store(0, Ordering::Relaxed);
    let shard = redoubt_node::Shard::open(
        counting.clone().into(),
        options.shard_options,
        Default::default(),
        Box::new(NullOutbound),
    );
    block_on(shard).expect("opened again");
    let names = block_on(counting.storage.list_names()).expect("lists");
    let stores = names.iter().filter(|name| name.starts_with("pages/"));
    let expected =
        stores.map(|name| store_metadata_bytes(&counting.storage.durable_contents(name).expect("there")));
    assert_eq!(counting.page_bytes.load(Ordering::Relaxed), expected.sum::<u64>());
}

fn read_le_integer(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |high, byte| high << 8 | u64::from(*byte))
}

fn newer_superblock(file: &[u8]) -> &[u8] {
    file.chunks(8192).take(2).max_by_key(|block| read_le_integer(&block[24..32])).expect("two")
}

/// Returns the total size of a page file's metadata: its two superblocks, and every copy of the tables and the journal
/// that the newer one refers to.
fn store_metadata_bytes(file: &[u8]) -> u64 {
    let newer = newer_superblock(file);
    assert!(read_le_integer(&newer[12..16]) > 0, "there is a tree");
    let bytes_of_copies = |blob: &[u8]| read_le_integer(&blob[12..14]) * (1 + u64::from(blob[15]));
    // The last 64 bytes locate the usage table, which is read only before the first change.
    2 * 8192 + newer[64..8192 - 64].chunks(16).map(bytes_of_copies).sum::<u64>()
}
