//! Tests in which nodes fail and restart, and one writer replaces another.

use redoubt_client::VolumeError;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{TestNodes, eventually};

fn pages_for_round(round: u64) -> [PageId; 2] {
    [PageId::new(round % 7), PageId::new(20 + round % 3)]
}

fn write_rounds(model: &mut Model, volume: &redoubt_client::Volume, rounds: std::ops::Range<u64>) -> Lsn {
    rounds
        .map(|round| model.append_text(volume, &pages_for_round(round), format!("round {round}").as_bytes()))
        .last()
        .expect("some")
}

#[test]
fn written_pages_are_readable_before_and_after_a_writer_takeover() {
    let nodes = TestNodes::start();
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let last = write_rounds(&mut model, &volume, 0..200);
    volume.wait_durable_blocking(last).expect("durable");
    model.check_all(&volume, last);
    let second = nodes.open_volume();
    assert_eq!(second.vdl(), last);
    model.check_all(&second, last);
    // The first writer detects that it is fenced even though it writes nothing.
    eventually("the first writer is fenced", || {
        matches!(volume.try_reserve(1, 100), Err(VolumeError::Fenced { .. }))
    });
    let doubt = volume.wait_durable_blocking(last.next());
    assert!(matches!(doubt, Err(VolumeError::Fenced { .. })), "{doubt:?}");
    let next = write_rounds(&mut model, &second, 200..210);
    second.wait_durable_blocking(next).expect("durable");
    model.check_all(&second, next);
}

#[test]
fn losing_a_zone_is_tolerated_and_losing_a_third_node_stops_only_writes() {
    let mut nodes = TestNodes::start();
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let last = write_rounds(&mut model, &volume, 0..50);
    volume.wait_durable_blocking(last).expect("durable");
    nodes.kill(NodeId::new(3));
    nodes.kill(NodeId::new(4));
    let last = write_rounds(&mut model, &volume, 50..100);
    volume.wait_durable_blocking(last).expect("four of six are enough");
    model.check_all(&volume, last);
    nodes.kill(NodeId::new(5));
    let waiting = write_rounds(&mut model, &volume, 100..110);
    eventually("three have it", || {
        let status = volume.status();
        let has_it = |group: &redoubt_client::GroupStatus| {
            group.segments.iter().filter(|segment| segment.view.scl >= group.pgcl).count() >= 3
        };
        status.groups.iter().all(has_it)
    });
    assert!(volume.vdl() < waiting, "three of six are too few");
    model.check_all(&volume, last);
    nodes.restart(NodeId::new(4));
    volume.wait_durable_blocking(waiting).expect("the fourth is back");
    model.check_all(&volume, waiting);
    eventually("the one that is back has everything", || {
        let status = volume.status();
        let groups = status.groups.iter();
        groups.clone().count() > 0
            && groups.clone().all(|group| {
                let there = group.segments.iter().find(|segment| segment.node == NodeId::new(4));
                there.is_some_and(|segment| segment.view.scl >= group.tail_lsn)
            })
    });
}

#[test]
fn a_volume_opens_while_a_zone_is_gone() {
    let mut nodes = TestNodes::start();
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let last = write_rounds(&mut model, &volume, 0..20);
    volume.wait_durable_blocking(last).expect("durable");
    drop(volume);
    nodes.kill(NodeId::new(1));
    nodes.kill(NodeId::new(2));
    let volume = nodes.open_volume();
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
    let last = write_rounds(&mut model, &volume, 20..40);
    volume.wait_durable_blocking(last).expect("durable");
}
