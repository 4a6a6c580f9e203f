//! Tests that nodes reject members of another cluster, members using another member's name, and malformed data.

use std::net::UdpSocket;
use std::sync::Arc;

use redoubt_client::NodeMessageReceiver;
use redoubt_page::PageId;
use redoubt_protocol::NodeId;
use redoubt_quic::{AddressDirectory, Identity, MemberAllowlist, MemberName, QuicTransport, tls};

use crate::model::Model;
use crate::nodes::{TestNodes, all_node_ids, eventually};

/// A transport with another cluster's certificates cannot connect to any node, and the nodes keep serving.
#[test]
fn foreign_certificates_and_malformed_data_are_rejected() {
    let nodes = TestNodes::start();
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let foreign = tempfile::tempdir().expect("a temporary directory");
    tls::issue_certificates(foreign.path(), &[MemberName::Writer]).expect("certificates");
    let identity = Identity::load(foreign.path(), MemberName::Writer).expect("issued");
    let receiver = NodeMessageReceiver::new();
    let addresses = Arc::new(nodes.addresses.clone());
    let stranger = QuicTransport::start(&identity, &all_node_ids(), addresses, &receiver).expect("sockets");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    for node in all_node_ids() {
        let address = nodes.addresses.address(node).expect("it listens").shards[0];
        for length in [0, 1, 20, 1200, 1500] {
            let bytes: Vec<u8> = (0..length).map(|at| (at * 37 + length) as u8 | 0xc0).collect();
            socket.send_to(&bytes, address).expect("sent");
        }
    }
    let mut last = None;
    for round in 0..20 {
        last = Some(model.append_text(&volume, &[PageId::new(1)], format!("round {round}").as_bytes()));
    }
    volume.wait_durable_blocking(last.expect("written")).expect("durable");
    assert!(!stranger.is_connected(NodeId::new(1)), "a stranger was let in");
}

#[test]
fn member_removed_from_the_allowlist_is_disconnected() {
    let (nodes, mut model) = (TestNodes::start(), Model::default());
    let admit = |members: &[MemberName]| {
        let listed = members.iter().map(|member| nodes.identity(*member).fingerprint());
        nodes.allowlist.set(listed.collect(), std::thread::current());
    };
    let mut members = vec![MemberName::Writer];
    members.extend(all_node_ids().into_iter().map(MemberName::Node));
    admit(&members);
    let volume = nodes.create_volume();
    admit(&members[1..]);
    eventually("no node answers it", || volume.time_since_lease_confirmation().as_secs() >= 2);
    admit(&members);
    volume.wait_durable_blocking(model.append_text(&volume, &[PageId::new(1)], b"back")).expect("durable");
}

/// Tests that a node that is missing from the allowlist is not used, even though the cluster's certificate authority
/// has signed its certificate.
#[test]
fn node_missing_from_the_allowlist_is_not_used() {
    let (nodes, admitted, last) = (TestNodes::start(), MemberAllowlist::default(), NodeId::new(6));
    let identity = nodes.identity(MemberName::Writer).with_allowlist(admitted.clone());
    let addresses = Arc::new(nodes.addresses.clone());
    let transport = QuicTransport::start(&identity, &all_node_ids(), addresses, &NodeMessageReceiver::new())
        .expect("sockets");
    for count in [6, 5, 6] {
        let listed = all_node_ids()
            .into_iter()
            .take(count)
            .map(|node| nodes.identity(MemberName::Node(node)).fingerprint());
        admitted.set(listed.collect(), std::thread::current());
        eventually("it follows the list", || transport.is_connected(last) == (count == 6));
    }
}

/// A node's certificate does not allow acting as a writer: no segment accepts its attempt to open the volume.
#[test]
fn a_node_certificate_cannot_open_the_volume_as_a_writer() {
    let nodes = TestNodes::start();
    let volume = nodes.create_volume();
    let identity = nodes.identity(MemberName::Node(NodeId::new(2)));
    let receiver = NodeMessageReceiver::new();
    let addresses = Arc::new(nodes.addresses.clone());
    let transport = QuicTransport::start(&identity, &all_node_ids(), addresses, &receiver).expect("sockets");
    let (metadata, failing) = (Arc::clone(&nodes.metadata), receiver.clone());
    let opening = std::thread::spawn(move || {
        let options = redoubt_client::WriterOptions::default();
        redoubt_client::Volume::open(options, metadata, transport, &receiver).map(|_| ())
    });
    let mut model = Model::default();
    for round in 0..20 {
        let last = model.append_text(&volume, &[PageId::new(1)], format!("round {round}").as_bytes());
        volume.wait_durable_blocking(last).expect("nobody has sealed anything");
    }
    failing.fail("enough".into());
    assert!(opening.join().expect("no panic").is_err(), "a node opened the volume as its writer");
}
