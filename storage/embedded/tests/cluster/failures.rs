//! Devices that fail or fill up.

use redoubt_client::VolumeError;
use redoubt_crash_sim::{CrashSimStorage, Fault};
use redoubt_embedded::EmbeddedCluster;
use redoubt_page::PageId;

use crate::kills::SeededRng;
use crate::model::{Model, small_options};
use crate::storage_size;

#[test]
fn a_failed_flush_ends_the_cluster_and_acknowledges_nothing() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    let first = model.append_text(&volume, &[PageId::new(1)], b"durable");
    volume.wait_durable_blocking(first).expect("durable");
    // Two chunks have been used; creating the volume used the first, since the cluster was not reopened. Make flushes
    // fail in all of them.
    for place in 0..3 {
        let name = format!("log/chunk-{place:05}");
        if storage.durable_contents(&name).is_some() {
            storage.inject_fault(&name, Fault::Flush);
        }
    }
    let second = model.append_text(&volume, &[PageId::new(1)], b"lost");
    let refused = volume.wait_durable_blocking(second);
    assert!(matches!(refused, Err(VolumeError::Unavailable(_))), "{refused:?}");
    assert_eq!(volume.vdl(), first);
    assert!(volume.reserve(1, 100).is_err());
    assert!(volume.read_page(PageId::new(1), first).is_err());
    assert!(cluster.shutdown().is_err());
    // After a restart, only the data that has reached the medium counts.
    storage.kill(1);
    let (volume, cluster) = EmbeddedCluster::open_on_storage(storage, small_options()).expect("opened again");
    assert_eq!(volume.vdl(), first);
    model.roll_back_to(first);
    model.check_all(&volume, first);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn full_device_blocks_writers_until_it_has_space() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(4));
    let mut options = small_options();
    options.shard_options.log_bytes = 24 << 20;
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let mut last = model.append_text(&volume, &[PageId::new(0), PageId::new(20)], b"first");
    volume.wait_durable_blocking(last).expect("durable");
    let read_floor = last;
    // Limit the capacity to the current size, so that no further chunk or image fits.
    storage.set_capacity_bytes(Some(storage_size(&storage) as u64));
    let first = model.page_at(PageId::new(0), read_floor);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..3000 {
                let text = vec![b'y'; 1 + random.random_below(900) as usize];
                last = model.append_text(
                    &volume,
                    &[PageId::new(random.random_below(16)), PageId::new(16)],
                    &text,
                );
            }
        });
        while volume.reserve_unless_stalled(1, 1).expect("it is not overdue").is_some() {
            std::thread::yield_now();
        }
        assert!(volume.status().unacked_bytes > 0, "there is no space for all of it");
        assert!(volume.read_page(PageId::new(0), read_floor) == Ok(first));
        storage.set_capacity_bytes(None);
        while !writer.is_finished() {
            volume.set_read_floor(volume.vdl());
            std::thread::yield_now();
        }
    });
    for cpl in model.pages_by_mtr.keys() {
        volume.set_read_floor(volume.vdl());
        volume.wait_durable_blocking(*cpl).expect("durable");
    }
    model.check_all(&volume, last);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn control_files_are_written_on_a_full_device() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    let last = model.append_text(&volume, &[PageId::new(0)], b"first");
    volume.wait_durable_blocking(last).expect("durable");
    cluster.shutdown().expect("a clean end");
    // Startup must write the next epoch to the metadata, and epoch promises to a new generation of the log.
    storage.set_capacity_bytes(Some(storage_size(&storage) as u64));
    for _ in 0..6 {
        let (volume, cluster) = EmbeddedCluster::open_on_storage(storage.clone(), small_options())
            .expect("opened on a full device");
        assert_eq!(volume.vdl(), last);
        model.check_all(&volume, last);
        cluster.shutdown().expect("a clean end");
    }
}
