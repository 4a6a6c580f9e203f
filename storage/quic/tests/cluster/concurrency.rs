//! Tests of sessions that commit and read at the same time, and so find each other's connections borrowed.

use redoubt_page::PageId;

use crate::model::Model;
use crate::nodes::TestNodes;
use crate::sessions::{check_concurrent_appends, check_interrupted_appends};

/// Runs a test with one thread of each kind in the writer's transport, with a few, and with the most.
fn for_each_machine_size(test: impl Fn(&TestNodes)) {
    for cores in [2, 12, 32] {
        let mut nodes = TestNodes::start();
        nodes.writer_cores = cores;
        test(&nodes);
    }
}

#[test]
fn concurrent_appends_give_the_same_log_as_serial_ones() {
    for_each_machine_size(|nodes| check_concurrent_appends(&nodes.create_volume(), 150));
}

#[test]
fn fencing_during_appends_keeps_every_acknowledged_record() {
    for_each_machine_size(|nodes| check_interrupted_appends(&nodes.create_volume(), || nodes.open_volume()));
}

#[test]
fn a_load_of_many_large_batches_arrives_whole() {
    for_each_machine_size(|nodes| {
        let (volume, mut model) = (nodes.create_volume(), Model::default());
        let pages = Vec::from_iter((0..48).map(PageId::new));
        let last =
            (0..40).map(|round| model.append_text(&volume, &pages, &[round; 5000])).max().expect("some");
        volume.wait_durable_blocking(last).expect("durable");
        model.check_all(&volume, last);
    });
}
