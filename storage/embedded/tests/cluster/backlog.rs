//! During a long bulk load there is always another chunk to coalesce. Tests that other background work does not wait
//! for that backlog to end.

use std::sync::mpsc;
use std::time::Duration;

use redoubt_embedded::EmbeddedCluster;
use redoubt_page::PageId;

use crate::counting::CountingStorage;
use crate::model::{Model, small_options};

const BACKLOG_CHUNKS: u64 = 12;

#[test]
fn scrubbing_continues_during_a_coalescing_backlog() {
    let (counting, mut model, mut options) = (CountingStorage::default(), Model::default(), small_options());
    (options.segment_pages, options.shard_options.log_bytes, options.shard_options.scrub_period_ticks) =
        (4096, 32 << 20, 1);
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(counting.clone(), options).expect("a new cluster");
    let mut put = |page| {
        let last = model.append_text(&volume, &[PageId::new(page)], &[b'x'; 4000]);
        volume.wait_durable_blocking(last).expect("durable");
    };
    // The read floor stays at zero, so nothing is coalesced yet.
    (1..).take_while(|_| cluster.counters().chunks_in_use <= BACKLOG_CHUNKS).for_each(&mut put);
    assert_eq!(cluster.counters().images_scrubbed, 0);

    // Tick the shard at each flush, so that each flush appears to take a second.
    let (shard, (sender, at_flushes)) = (cluster.shards().remove(0), mpsc::channel());
    counting.on_page_file_flush.get_or_init(|| {
        Box::new(move || {
            shard.periodic_tick(Duration::ZERO);
            sender.send(shard.counters()).ok();
        })
    });
    volume.set_read_floor(volume.vdl());
    put(0);
    let halfway = std::iter::from_fn(|| at_flushes.recv_timeout(Duration::from_secs(60)).ok())
        .find(|counters| counters.chunks_recycled >= BACKLOG_CHUNKS / 2)
        .expect("the backlog shrinks");
    assert!(halfway.images_scrubbed > 0, "{halfway:?}");
    model.check_all(&volume, volume.vdl());
}
