//! Decides whether the writer may log compressed page images, which nodes of release 0.6.0 reject.
//!
//! A node counts as upgraded only once this process has been connected to it. So a node that has been down since the
//! writer started keeps the images off until it returns or is replaced. An upgraded node that goes down stays upgraded,
//! because an older release refuses its directory.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use redoubt_page::PgId;
use redoubt_protocol::NodeId;

use crate::core::VolumeCore;

/// Whether each node that has been connected accepts compressed images. It stays empty for nodes in the writer's process,
/// whose shards compress the log in parallel with the sessions.
#[derive(Default)]
pub(crate) struct ImageSupport(Mutex<BTreeMap<NodeId, bool>>);

impl ImageSupport {
    pub(crate) fn on_connected(&self, node: NodeId, accepts_images: bool) {
        self.0.lock().insert(node, accepts_images);
    }

    /// Forgets a node of the old release, so that it matters only while it has segments.
    pub(crate) fn on_disconnected(&self, node: NodeId) {
        self.0.lock().retain(|known, accepts_images| *known != node || *accepts_images);
    }

    /// Allows compressed images if no connected node rejects them, and all nodes that have a segment accept them. From
    /// then on the segments are not checked again, because a node gets a new one only over a connection.
    pub(crate) fn update(&self, core: &VolumeCore) {
        let nodes = self.0.lock();
        let are_all_segments_upgraded = || {
            let writing = core.write_state.lock();
            (0..writing.writer.group_count() as u32).all(|pg| {
                let membership = writing.writer.membership(PgId::new(pg));
                membership.is_some_and(|group| group.members().iter().all(|of| nodes.contains_key(&of.node)))
            })
        };
        let is_allowed = !nodes.is_empty()
            && nodes.values().all(|accepts_images| *accepts_images)
            && (core.accepts_compressed_images.load(Ordering::Relaxed) || are_all_segments_upgraded());
        core.accepts_compressed_images.store(is_allowed, Ordering::Relaxed);
    }
}
