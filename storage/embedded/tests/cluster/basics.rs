//! Tests of the basic operations: append, acknowledge, read, grow, close and reopen.

use redoubt_client::VolumeError;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{ClusterError, EmbeddedCluster, EmbeddedOptions};
use redoubt_io::{IoBackend, IoMethod};
use redoubt_node::ShardOptions;
use redoubt_page::{Lsn, PageId};

use crate::model::{Model, small_options};

#[test]
fn appended_records_are_read_back_after_reopening() {
    let storage = CrashSimStorage::new();
    let mut model = Model::default();
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    assert_eq!(volume.vdl(), Lsn::ZERO);
    let mut last = Lsn::ZERO;
    for round in 0_u64..50 {
        let pages = [PageId::new(round % 7), PageId::new(20 + round % 3)];
        last = model.append_text(&volume, &pages, format!("round {round}").as_bytes());
    }
    volume.wait_durable_blocking(last).expect("durable");
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
    model.check_all(&volume, Lsn::new(last.get() - 20));
    let epoch = volume.volume_epoch();
    cluster.shutdown().expect("a clean end");
    let refused = volume.wait_durable_blocking(last.next());
    assert!(matches!(refused, Err(VolumeError::Unavailable(_))), "{refused:?}");

    let (volume, cluster) = EmbeddedCluster::open_on_storage(storage, small_options()).expect("opened again");
    assert!(volume.volume_epoch() > epoch);
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
    let next = model.append_text(&volume, &[PageId::new(1)], b"after");
    assert!(next.get() > last.get() + 10_000, "numbers begin above the voided range");
    volume.wait_durable_blocking(next).expect("durable");
    model.check_all(&volume, next);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn small_reservations_do_not_wait_for_an_append() {
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    Model::default().append_text(&volume, &[PageId::new(0)], b"first");
    let mut record = redoubt_client::PendingRecord { page: PageId::new(1), ..Default::default() };
    record.ops.push(&redoubt_page::Op::Discard);
    let ((sender, receiver), mut reserved) = (std::sync::mpsc::channel(), None);
    std::thread::scope(|scope| {
        volume.append(volume.reserve(1, 100).expect("room"), &mut [record], |_, _| {
            scope.spawn(|| sender.send(volume.try_reserve(2, 500)).is_ok());
            reserved = receiver.recv_timeout(std::time::Duration::from_secs(60)).ok();
        });
    });
    assert!(matches!(reserved, Some(Ok(Some(_)))));
    cluster.shutdown().expect("a clean end");
}

/// A transaction that appends several mini-transactions and waits only once causes a single write of the log.
#[test]
fn unawaited_records_are_written_with_the_next_awaited_one() {
    const TRANSACTIONS: u64 = 200;
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    let mut model = Model::default();
    volume.wait_durable_blocking(model.append_text(&volume, &[PageId::new(9)], b"first")).expect("durable");
    let before = cluster.counters().log_writes;
    for round in 0..TRANSACTIONS {
        let mut last = Lsn::ZERO;
        for page in 0..5 {
            last = model.append_text(&volume, &[PageId::new(page)], format!("round {round}").as_bytes());
        }
        volume.wait_durable_blocking(last).expect("durable");
    }
    // Full chunks, and the sending of unawaited records every 250 ms, add a few writes.
    let writes = cluster.counters().log_writes - before;
    assert!(writes < TRANSACTIONS * 3 / 2, "{writes} writes for {TRANSACTIONS} transactions");
    let unwaited = model.append_text(&volume, &[PageId::new(0)], b"nobody waits");
    while volume.vdl() < unwaited {
        std::thread::yield_now();
    }
    cluster.shutdown().expect("a clean end");
}

#[test]
fn a_directory_is_used_by_one_cluster_at_a_time() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let refused = EmbeddedCluster::create(directory.path(), small_options());
    assert!(matches!(refused, Err(ClusterError::InvalidOptions(_))), "a log as small as in these tests");
    let options = EmbeddedOptions { segment_pages: 16, ..EmbeddedOptions::default() };
    let mut model = Model::default();
    let absent = EmbeddedCluster::open(directory.path(), options);
    assert!(absent.is_err(), "there is nothing to open yet");
    let (volume, cluster) = EmbeddedCluster::create(directory.path(), options).expect("a new cluster");
    let last = model.append_text(&volume, &[PageId::new(3)], b"on disk");
    volume.wait_durable_blocking(last).expect("durable");
    assert!(matches!(EmbeddedCluster::open(directory.path(), options), Err(ClusterError::Lock(_))));
    cluster.shutdown().expect("a clean end");
    let again = EmbeddedCluster::create(directory.path(), options);
    assert!(again.is_err(), "a cluster is not made over another");
    let (volume, _cluster) = EmbeddedCluster::open(directory.path(), options).expect("opened again");
    model.check_all(&volume, last);
}

/// Returns the I/O backends available on this machine: only the portable one if the kernel does not allow io_uring.
fn available_io_backends() -> Vec<IoBackend> {
    let best = IoMethod::Auto.choose().expect("there is always one").backend;
    if best == IoBackend::Portable { vec![best] } else { vec![best, IoBackend::Portable] }
}

#[test]
fn one_io_backend_opens_what_another_wrote() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut model, mut last) = (Model::default(), Lsn::ZERO);
    for (turn, io_backend) in available_io_backends().into_iter().chain(available_io_backends()).enumerate() {
        // A cluster in a directory must pass the same option checks as a user's cluster.
        let shard_options = ShardOptions { log_bytes: 64 << 20, ..small_options().shard_options };
        let options =
            EmbeddedOptions { io_backend, shard_options, lsn_allocation_limit: 1_000_000, ..small_options() };
        let opened = match turn {
            0 => EmbeddedCluster::create(directory.path(), options),
            _ => EmbeddedCluster::open(directory.path(), options),
        };
        let (volume, cluster) = opened.expect("a cluster");
        assert!(volume.vdl() >= last, "by {io_backend:?}: {} is left of {last}", volume.vdl());
        model.check_all(&volume, volume.vdl());
        // Write more than the ring holds, so that chunks are indexed, coalesced into images and reused.
        for step in 0..6000 {
            let pages = [PageId::new(step % 16), PageId::new(16 + step % 30)];
            last = model.append_text(&volume, &pages, &[b'a' + (step % 26) as u8; 200]);
            if step % 16 == 0 {
                volume.wait_durable_blocking(last).expect("durable");
                volume.set_read_floor(volume.vdl());
                model.prune_old_versions(volume.vdl());
            }
        }
        volume.wait_durable_blocking(last).expect("durable");
        model.check_all(&volume, last);
        assert!(cluster.counters().chunks_recycled > 0, "{:?}", cluster.counters());
        assert_eq!(cluster.counters().damage_found_count, 0);
        cluster.shutdown().expect("a clean end");
    }
}

#[test]
fn the_credit_of_a_small_log_limits_the_records_in_flight() {
    for (log_mb, expected_mb) in [(68, 3), (1024, 31)] {
        let mut options = small_options();
        options.shard_options.log_bytes = log_mb << 20;
        options.writer_options.max_unacked_bytes = 32 << 20;
        let storage = redoubt_crash_sim::CrashSimStorage::new();
        let (volume, _cluster) = EmbeddedCluster::create_on_storage(storage, options).expect("a new cluster");
        let mut model = Model::default();
        // The credit follows the first acknowledgement.
        for _ in 0..2 {
            let last = model.append_text(&volume, &[PageId::new(1)], b"text");
            volume.wait_durable_blocking(last).expect("durable");
        }
        let reservations = std::iter::from_fn(|| volume.try_reserve(1, 1 << 20).expect("the volume works"));
        assert_eq!(Vec::from_iter(reservations).len(), expected_mb, "a log of {log_mb} MB");
    }
}
