//! Tests of log recycling when some nodes are behind others. Each test describes the wrong read or the stall that it
//! guards against.

use redoubt_io::Storage;
use redoubt_io::forgetting::Fault;

use crate::nodes::{Nodes, all};
use crate::poll::now;

/// An item size at which a chunk holds about sixty records, with six copies each.
const LONG: usize = 2500;

/// Regression test. A recovery wrote its history to five of six nodes, so the sixth could not accept records. The chunk
/// was coalesced only up to the sixth node's position, but recycled as a whole, which lost the later records.
#[test]
fn records_of_those_ahead_are_not_given_up_for_one_behind() {
    let mut nodes = Nodes::new(12);
    let five = &all()[..5];
    nodes.promise(3, &all());
    nodes.write_history(five);
    nodes.put(7, 100, five, false);
    for n in 0..200 {
        nodes.put(n % 3, LONG, five, true);
    }
    nodes.announce(five);
    assert_eq!(nodes.counters().chunks_recycled, 0);
    five.iter().for_each(|node| nodes.check(*node, 7));
    // The sixth node receives the history and catches up from its neighbours, and the log is recycled.
    nodes.write_history(&[5]);
    nodes.announce(&all());
    for n in 0..200 {
        nodes.put(n % 3, LONG, &all(), true);
    }
    nodes.announce(&all());
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check(node, *page));
    }
}

/// Regression test for a crash between the commits of two page stores. The first store had the newer images, so none
/// were written when the chunk was coalesced again. The other store was marked as containing them too, and the records
/// were dropped.
#[test]
fn a_store_that_missed_a_switch_gets_the_images() {
    check_after_restart(with_a_missed_switch());
}

/// The lost store is copied from node 1's store, which is behind it.
#[test]
fn a_store_is_rebuilt_from_one_that_missed_a_switch() {
    let nodes = with_a_missed_switch();
    let store = store_of(&nodes, 0);
    let len_bytes = nodes.storage.durable(&store).expect("it exists").len();
    nodes.storage.damage(&store, 0, &vec![0x77; len_bytes]);
    assert_ne!(store_of(&check_after_restart(nodes), 0), store);
}

fn store_of(nodes: &Nodes, node: usize) -> String {
    let names = now(nodes.storage.names()).expect("names are known");
    names.into_iter().find(|name| name.starts_with(&format!("pages/node-{node}-"))).expect("it has a store")
}

fn with_a_missed_switch() -> Nodes {
    let mut nodes = Nodes::new(12);
    nodes.put(7, 100, &all(), false);
    while nodes.counters().chunks_in_use < 3 {
        nodes.put(nodes.last.get() % 3, LONG, &all(), false);
    }
    // Node 1's commit fails while the others succeed.
    nodes.storage.inject(&store_of(&nodes, 1), Fault::Flush);
    nodes.announce(&all());
    nodes.announce(&all());
    assert!(nodes.ended.is_some(), "no store was switched");
    nodes
}

fn check_after_restart(mut nodes: Nodes) -> Nodes {
    nodes.restart(1);
    nodes.promise(3, &all());
    nodes.write_history(&all());
    for n in 0..400 {
        nodes.put(n % 3, LONG, &all(), true);
    }
    nodes.announce(&all());
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check(node, *page));
    }
    nodes
}

/// The log is full, one node lacks the oldest chunk's records, and the positions that would free that chunk are queued
/// behind records. Writes that are waiting for space must not block those that free it.
#[test]
fn a_full_log_goes_round_although_one_lacks_what_it_holds() {
    let mut nodes = Nodes::new(6);
    let five = &all()[..5];
    nodes.promise(3, &all());
    nodes.write_history(five);
    // None of these records may be coalesced, and the sixth node receives none of them.
    nodes.put(7, 100, five, false);
    for n in 0..600 {
        nodes.put(n % 3, LONG, five, false);
    }
    let durable = nodes.scl(0);
    assert!(durable < nodes.last, "the log is full");
    nodes.write_history(&[5]);
    assert!(nodes.scl(5) < durable, "the sixth is behind");
    // The records are durable on five nodes, and the writer now reports that to all.
    for _ in 0..40 {
        nodes.announce(&all());
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all() {
        assert_eq!(nodes.scl(node), nodes.last, "node {node}");
    }
    nodes.announce(&all());
    for node in all() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check(node, *page));
    }
}

/// The log is full, and the positions that would free it arrive only with records, for which there is no space. A
/// writer that has records to send does not send positions separately.
#[test]
fn a_full_log_takes_positions_from_records_that_it_cannot_take() {
    let mut nodes = Nodes::new(6);
    nodes.is_silent = true;
    while nodes.scl(0) == nodes.last {
        nodes.put(nodes.last.get() % 3, LONG, &all(), false);
    }
    nodes.is_silent = false;
    for _ in 0..40 {
        // The effects of one iteration are handled in the next.
        nodes.put(3, 10, &all(), true);
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    assert_eq!(nodes.scl(0), nodes.last);
}

/// Regression test. The log is full of records that a write quorum has, no writer is left to report that, and a
/// recovery has more records to copy. Nothing could be coalesced, so the copies waited for space forever.
#[test]
fn a_recovery_says_what_is_durable_to_a_full_log() {
    let mut nodes = Nodes::new(6);
    nodes.is_silent = true;
    while nodes.scl(0) == nodes.last {
        nodes.put(nodes.last.get() % 3, LONG, &all(), false);
    }
    let durable = nodes.scl(0);
    for _ in 0..40 {
        nodes.put(nodes.last.get() % 3, LONG, &all(), false);
    }
    nodes.restart(1);
    nodes.promise(3, &all());
    for _ in 0..60 {
        nodes.copy(durable);
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    assert_eq!(nodes.scl(0), nodes.last);
}

/// The oldest chunk holds records that are waiting for a gap to be filled, and the gap's own records fill the rest of
/// the log. The next of those, which is waiting for space, must not keep that chunk from being recycled.
#[test]
fn a_gap_that_is_longer_than_the_log_closes() {
    let mut nodes = Nodes::new(6);
    (0..400).for_each(|n| nodes.put(n % 3, LONG, &[], true));
    (0..100).for_each(|n| nodes.put(n % 3, LONG, &all(), true));
    for _ in 0..1000 {
        nodes.copy(nodes.vdl());
        nodes.announce(&all());
    }
    assert_eq!(nodes.scl(0), nodes.last, "{:?}", nodes.counters());
    (0..3).for_each(|page| nodes.check(0, page));
}

/// The start of the batch must be kept, because the whole batch is acknowledged once its end is written.
#[test]
fn the_beginning_of_a_batch_that_waits_for_space_is_not_given_up() {
    let mut nodes = Nodes::new(6);
    nodes.put(0, LONG, &all(), true);
    nodes.put_batch(400, LONG);
    (0..20).for_each(|_| nodes.announce(&all()));
    let counters = nodes.counters();
    assert_eq!((counters.chunks_in_use >= 4, counters.chunks_recycled, nodes.scl(0).get()), (true, 0, 1));
}

/// Peers that have no space for the pages restart their transfers repeatedly. The LSN pinned by their first attempt
/// must not block coalescing, and with it the space that a DROP frees.
#[test]
fn a_transfer_that_begins_anew_releases_its_old_point() {
    let mut nodes = Nodes::new(12);
    (0..3).for_each(|page| nodes.put(page, LONG, &all(), true));
    let peers = [1, 2];
    peers.iter().for_each(|peer| nodes.begin_transfer(0, *peer));
    (0..250).for_each(|n| nodes.put(n % 3, LONG, &all(), true));
    for peer in peers {
        assert_eq!(nodes.counters().chunks_recycled, 0, "peer {peer} needs the old point");
        nodes.begin_transfer(0, peer);
        nodes.announce(&all());
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    (0..3).for_each(|page| nodes.check(0, page));
}

/// A long bulk load keeps the log full. Transfers would never finish if that alone restarted them.
#[test]
fn a_full_log_ends_a_transfer_only_for_the_space_that_it_holds() {
    let mut nodes = Nodes::new(12);
    (0..150).for_each(|n| nodes.put(n % 3, LONG, &all(), false));
    let chunks_before = nodes.counters().chunks_in_use;
    nodes.begin_transfer(0, 1);
    while nodes.scl(0) == nodes.last {
        nodes.put(nodes.last.get() % 3, LONG, &all(), false);
    }
    (0..10).for_each(|_| nodes.announce(&all()));
    assert!((1..=chunks_before).contains(&nodes.counters().chunks_recycled), "{:?}", nodes.counters());
    (0..400).for_each(|n| nodes.put(n % 3, LONG, &all(), true));
    (0..10).for_each(|_| nodes.announce(&all()));
    assert_eq!(nodes.scl(0), nodes.last);
}
