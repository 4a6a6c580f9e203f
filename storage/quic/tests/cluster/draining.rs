//! Segments move from a drained node to a spare one.

use redoubt_client::Placement;
use redoubt_protocol::{NodeId, Zone};

use crate::model::Model;
use crate::nodes::{Nodes, SPARE, eventually};
use crate::wiped::write;

#[test]
fn a_zone_may_be_lost_as_soon_as_a_dead_node_is_drained() {
    let (mut nodes, mut model, dead) = (Nodes::start(), Model::default(), NodeId::new(2));
    nodes.make(SPARE);
    let volume = nodes.create();
    volume.wait_durable_blocking(write(&mut model, &volume, 0..40)).expect("durable");
    nodes.kill(dead);
    Placement::add(&*nodes.metadata, SPARE, Zone::new(0)).expect("added");
    Placement::drain(&*nodes.metadata, dead).expect("drained");
    eventually("the node is not needed", || {
        volume.follow_placement().expect("read");
        !Placement::read(&*nodes.metadata).expect("read").segments.contains_key(&dead)
    });
    [5, 6].into_iter().for_each(|node| nodes.kill(NodeId::new(node)));
    let last = write(&mut model, &volume, 40..80);
    eventually("records are durable", || volume.status().vdl >= last);
}
