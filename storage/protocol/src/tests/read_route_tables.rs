//! Tests of the routes through which other threads read while the writer changes.

use alloc::vec::Vec;

use super::lsn;
use super::writer_tables::{ack_from_segments, append, writer};
use crate::writer::{ReadRoute, WriterCore};

fn take_routes(core: &mut WriterCore) -> Vec<ReadRoute> {
    core::iter::from_fn(|| core.take_changed_read_route(|_| false)).map(|(_, route)| route).collect()
}

#[cfg(not(feature = "loom"))]
#[test]
fn a_commit_advances_the_lsns_of_existing_routes_and_needs_no_new_one() {
    let mut core = writer();
    let routes = take_routes(&mut core);
    let lsns = |route: &ReadRoute| {
        (route.pg_tail().get(), Vec::from_iter(route.candidates().map(|(_, scl)| scl.get())))
    };
    assert_eq!(append(&mut core, &[1, 150]), (51, 52));
    ack_from_segments(&mut core, 1..=4, 51);
    assert_eq!(lsns(&routes[0]), (9, [51, 51, 51, 51, 9, 9].into()), "the mini-transaction is not durable");
    ack_from_segments(&mut core, 9..=12, 52);
    assert_eq!(routes[0].pg_tail(), lsn(51));
    assert_eq!(lsns(&routes[1]), (52, [6, 6, 52, 52, 52, 52].into()));
    assert!(!core.has_changed_read_routes());
}

/// Explores the interleavings and memory orderings of a miss with the acknowledgements of two commits. `make sim` runs
/// it.
#[cfg(feature = "loom")]
#[test]
fn loom_finds_no_tail_behind_its_read_point_or_ahead_of_its_quorum() {
    use loom::sync::atomic::{AtomicU64, Ordering};

    let race = || {
        let mut core = writer();
        let route = take_routes(&mut core).remove(0);
        let commits = [append(&mut core, &[1]).1, append(&mut core, &[2]).1];
        // The driver publishes VDL as the client does.
        let vdl = alloc::sync::Arc::new(AtomicU64::new(core.vdl().get()));
        let seen_vdl = vdl.clone();
        loom::thread::spawn(move || {
            let read_point = lsn(seen_vdl.load(Ordering::Acquire));
            let pg_tail = route.pg_tail();
            assert!(pg_tail >= read_point, "every record is in this group");
            assert!(route.candidates().filter(|(_, scl)| *scl >= pg_tail).count() >= 4);
        });
        for commit in commits {
            ack_from_segments(&mut core, 1..=4, commit);
            vdl.store(core.vdl().get(), Ordering::Release);
        }
    };
    loom::model(move || _ = loom::thread::Builder::new().stack_size(1 << 16).spawn(race));
}
