//! Tests of sessions that commit and read at the same time, and so find each other's connections borrowed.

use crate::nodes::TestNodes;
use crate::sessions::{check_concurrent_appends, check_interrupted_appends};

#[test]
fn concurrent_appends_give_the_same_log_as_serial_ones() {
    let nodes = TestNodes::start();
    check_concurrent_appends(&nodes.create_volume(), 150);
}

#[test]
fn fencing_during_appends_keeps_every_acknowledged_record() {
    let nodes = TestNodes::start();
    check_interrupted_appends(&nodes.create_volume(), || nodes.open_volume());
}
