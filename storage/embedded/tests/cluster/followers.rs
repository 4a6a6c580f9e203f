//! Tests that followers receive the complete log in order, both from memory and from the nodes.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use redoubt_client::{
    DeferThrottleGuard, FollowerBackpressure, LogFollower, SessionWriteCounters, ThrottleCause, Volume,
    needs_throttle_admission,
};
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_page::{Lsn, Page, PageId, apply, records};

use crate::model::{Model, small_options};

fn write_rounds(model: &mut Model, volume: &Volume, rounds: u64) {
    for round in 0..rounds {
        let last =
            model.append_text(volume, &[round % 7, 20 + round % 30].map(PageId::new), &[round as u8; 900]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
}

/// Rebuilds all pages from the whole log. Returns `None` if part of the log is no longer available.
fn replay(follower: &LogFollower, upto: Lsn) -> Option<BTreeMap<PageId, Page>> {
    let (mut pages, mut last) = (BTreeMap::new(), Lsn::ZERO);
    while last < upto {
        let stretch = follower.read_records(last, upto).expect("the nodes answer")?;
        for record in records(&stretch.records).map(|record| record.expect("a record")) {
            assert_eq!(record.header().prev_volume_lsn, last);
            let page = pages.entry(record.page_id()).or_insert_with(|| Page::never_written(record.page_id()));
            apply(page, &record).expect("it applies");
            last = record.lsn();
        }
        assert_eq!(last, stretch.last_lsn);
    }
    Some(pages)
}

/// Writes until a log follower's backpressure throttles this thread, and checks that calling `release` ends the
/// throttling.
fn check_throttle_ends(release: impl Fn(&LogFollower, Lsn, FollowerBackpressure)) {
    const LIMIT_BYTES: usize = 1 << 20;
    let (volume, _cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    let (follower, mut model) = (volume.follow_log(LIMIT_BYTES, || {}), Model::default());
    let backpressure = FollowerBackpressure::ArchiveLag(NonZeroU64::MIN);
    follower.set_backpressure(Some(backpressure), Duration::from_secs(3600));
    let session = SessionWriteCounters::default();
    let mut wait = session.track_writes(|| {
        loop {
            assert!(follower.retained_bytes() < LIMIT_BYTES, "the follower loses records");
            write_rounds(&mut model, &volume, 1);
            let Some(mut wait) = needs_throttle_admission().then(|| volume.request_admission()).flatten()
            else {
                continue;
            };
            // A session also waits while the base delay is measured.
            while !wait.wait_briefly_for_admission() {
                if volume.throttle_status().waited_us_by_cause[ThrottleCause::ArchiveLag as usize] > 0 {
                    return wait;
                }
            }
        }
    });
    assert!(!needs_throttle_admission(), "the debt is the session's, and not the thread's");
    session.track_writes(|| {
        assert!(!wait.wait_briefly_for_admission() && follower.retained_bytes() > LIMIT_BYTES / 2);
        let deferred = DeferThrottleGuard::begin();
        assert!(!needs_throttle_admission());
        drop(deferred);
        assert!(needs_throttle_admission(), "it pays afterwards");
        release(&follower, volume.vdl(), backpressure);
        assert!((0..5).any(|_| wait.wait_briefly_for_admission()) && !needs_throttle_admission());
    });
}

#[test]
fn a_throttle_ends_when_the_follower_catches_up_fails_or_hangs() {
    check_throttle_ends(|follower, vdl, _| follower.release_up_to(vdl));
    check_throttle_ends(|follower, _, _| follower.set_backpressure(None, Duration::from_secs(3600)));
    check_throttle_ends(|follower, _, old| follower.set_backpressure(Some(old), Duration::ZERO));
}

#[test]
fn try_reserve_fails_for_a_writer_that_bypasses_the_throttle() {
    let (volume, _cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    let mut model = Model::default();
    while volume.try_reserve(1, 100).expect("not fenced").is_some() {
        assert!(volume.status().redo_bytes < 2 << 20, "the fast path ignores the throttle");
        write_rounds(&mut model, &volume, 1);
    }
    drop(volume.reserve(1, 100).expect("it is admitted"));
    assert!(volume.try_reserve(1, 100).expect("not fenced").is_some());
}

#[test]
fn a_follower_reads_the_log_across_protection_groups_and_writer_restarts() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let options = EmbeddedOptions { base_lsn: Lsn::new(1 << 40), ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    write_rounds(&mut model, &volume, 20);
    assert!(volume.vdl() > options.base_lsn);
    cluster.shutdown().expect("a clean end");
    let (volume, _cluster) =
        EmbeddedCluster::open_on_storage(storage, small_options()).expect("opened again");
    let follower = volume.follow_log(0, || {});
    let held = follower.pin_read_floor(volume.vdl());
    write_rounds(&mut model, &volume, 150);
    model.check_all(&volume, held);
    assert!(follower.retained_bytes() < 150 << 10);
    let first = *model.pages_by_mtr.keys().find(|cpl| **cpl > held).expect("there were more");
    let stretch = follower.read_records(held, first).expect("the nodes answer").expect("it is held");
    assert_eq!(records(&stretch.records).next().expect("one").expect("sound").header().prev_volume_lsn, held);
    assert_eq!(stretch.last_lsn, first);
}

#[test]
fn followers_read_from_memory_or_nodes_until_records_are_freed() {
    let mut model = Model::default();
    let (volume, _cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    let forgetful = volume.follow_log(0, || {});
    let keeping = volume.follow_log(64 << 20, || {});
    write_rounds(&mut model, &volume, 1000);
    assert!(replay(&keeping, volume.vdl()) == Some(model.newest_pages));
    drop(keeping);
    assert!(replay(&forgetful, volume.vdl()).is_none());

    let mut model = Model::default();
    let (volume, _cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), small_options()).expect("a new cluster");
    write_rounds(&mut model, &volume, 40);
    assert!(replay(&volume.follow_log(0, || {}), volume.vdl()) == Some(model.newest_pages));
}
