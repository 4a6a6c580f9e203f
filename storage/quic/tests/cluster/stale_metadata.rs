//! Tests in which the metadata store reverts to an older state while a writer is running.

use std::sync::Arc;

use redoubt_client::{MemoryMetadata, MetadataStore};
use redoubt_page::PageId;

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes};

/// Copies the metadata of a volume with one group.
fn copy_metadata(nodes: &TestNodes) -> Arc<dyn MetadataStore> {
    let copy = MemoryMetadata::default();
    for key in ["volume", "group-00000000"] {
        let stored = nodes.metadata.read(key).expect("read").expect(key);
        copy.compare_and_set(key, None, &stored.value).expect("set");
    }
    Arc::new(copy)
}

#[test]
fn recovery_finds_a_group_missing_from_the_metadata_store() {
    let (mut nodes, mut model) = (TestNodes::start(), Model::default());
    let first = nodes.create_volume();
    nodes.metadata = copy_metadata(&nodes);
    let last = model.append_text(&first, &[PageId::new(SEGMENT_PAGES)], b"in the second group");
    first.wait_durable_blocking(last).expect("durable");
    let second = nodes.open_volume();
    assert_eq!((second.status().groups.len(), second.vdl()), (2, last));
    model.check_all(&second, last);
}

#[test]
fn epoch_reissued_by_a_stale_store_is_not_used() {
    let mut nodes = TestNodes::start();
    drop(nodes.create_volume());
    let before = copy_metadata(&nodes);
    let first = nodes.open_volume();
    nodes.metadata = before;
    assert!(nodes.open_volume().volume_epoch() > first.volume_epoch());
}
