//! Tests of the offline inspector, which describes a stopped node's stored data as text.

use std::rc::Rc;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::EmbeddedCluster;
use redoubt_io::{Storage, block_on};
use redoubt_node::Inspector;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::NodeId;

use crate::model::{Model, small_options};

#[test]
fn inspector_describes_a_page_and_a_log_range() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    let page = PageId::new(20);
    let first = model.append_text(&volume, &[PageId::new(3), page], b"first");
    let second = model.append_text(&volume, &[page], b"second");
    volume.wait_durable_blocking(second).expect("durable");
    cluster.shutdown().expect("a clean end");

    let before = durable_file_contents(&storage);
    let mut inspector = block_on(Inspector::open(Rc::new(storage.clone()), None)).expect("it opens");
    let nodes: Vec<NodeId> = inspector.nodes().collect();
    assert_eq!(nodes.len(), 6);
    for node in nodes {
        let text = block_on(inspector.describe_stored_page(node, page, Some(second))).expect("described");
        for expected in ["of group 1 with pages 16 to 31", "slot 0 6 bytes 7365636f6e64", "slot 1 5 bytes"] {
            assert!(text.contains(expected), "{expected:?} is not in {text}");
        }
        // As of the first record's LSN, the second item does not exist yet.
        let text = block_on(inspector.describe_stored_page(node, page, Some(first))).expect("described");
        assert!(text.contains("slot 0 5 bytes 6669727374"), "{text}");
        assert!(!text.contains("7365636f6e64"), "{text}");
        let log = block_on(inspector.describe_log(node, first, second)).expect("described");
        assert!(log.contains(&format!("record {first} page 20 pg 1 ")), "{log}");
        assert!(log.contains(&format!("record {second} page 20 pg 1 ")) && log.contains(" CPL "), "{log}");
        assert!(!log.contains("page 3 "), "its record comes before the stretch: {log}");
    }
    let (nobody, nowhere) = (NodeId::new(9), PageId::new(16 * 1000));
    let refused = block_on(inspector.describe_stored_page(nobody, page, None)).expect_err("no such node");
    assert!(refused.to_string().contains("there is no node 9 here"), "{refused}");
    let refused =
        block_on(inspector.describe_stored_page(NodeId::new(0), nowhere, None)).expect_err("no such group");
    assert!(refused.to_string().contains("of which the node holds no segment"), "{refused}");
    let nothing =
        block_on(inspector.describe_log(NodeId::new(0), Lsn::new(1 << 40), Lsn::new(1 << 41))).expect("read");
    assert!(nothing.contains("holds no record from"), "{nothing}");
    assert!(durable_file_contents(&storage) == before, "looking changed something");
}

/// Returns the name and durable content of every file.
fn durable_file_contents(storage: &CrashSimStorage) -> Vec<(String, Option<Vec<u8>>)> {
    let names = block_on(storage.list_names()).expect("names are known");
    names.into_iter().map(|name| (name.clone(), storage.durable_contents(&name))).collect()
}
