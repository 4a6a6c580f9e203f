//! Resets a shard to empty after its only page store is lost. The writer then replaces the shard's segments, as after
//! the loss of a disk.
//!
//! Until the reset, the shard still accepts records, and quorums may depend on it. The reset therefore waits until
//! every protection group has a write quorum without this shard.

use std::collections::BTreeSet;

use redoubt_io::Storage;
use redoubt_protocol::{Address, Message, RequestId, SegmentCore, SegmentId, Status, StatusRequest};

use super::Shard;
use super::create::IDENTITY_FILE_NAME;
use crate::error::ShardError;

/// The peer segments that have reported being undamaged since the last gossip round.
pub(super) type HealthyPeers = BTreeSet<SegmentId>;

impl<S: Storage> Shard<S> {
    fn has_lost_all_pages(&self) -> bool {
        matches!(self.nodes.as_slice(), [node] if node.needs_rebuild.get())
    }

    pub(super) fn record_healthy_peer(&self, status: &Status) {
        if status.is_undamaged && self.has_lost_all_pages() {
            self.repairs.healthy_peers.borrow_mut().insert(status.from.segment);
        }
    }

    /// Called in every gossip round. If this shard's page store is unusable, signals that it should be reset to empty,
    /// provided that every protection group had a write quorum without it in the last round. If one did not, requests
    /// the peers' statuses again.
    pub(super) fn signal_reset_if_safe(&self) {
        if !self.has_lost_all_pages() {
            return;
        }
        let (sound, segments) = (self.repairs.healthy_peers.take(), self.nodes[0].segments.borrow());
        let is_spared = |core: &SegmentCore| {
            core.control_state().membership.write_quorum().is_satisfied(|peer| sound.contains(&peer))
        };
        if segments.values().filter(|core| !core.is_removed_from_group()).all(is_spared) {
            return self.repairs.shard_reset_signal.set();
        }
        for control in segments.values().map(SegmentCore::control_state) {
            let Address { pg, segment: own } = control.address;
            for peer in control.membership.members().iter().filter(|member| member.segment != own) {
                let Some(origin) = self.outbound_transport.peer_connection(peer.node, pg) else { continue };
                let ask =
                    StatusRequest { to: Address { pg, segment: peer.segment }, request: RequestId::new(0) };
                self.outgoing.borrow_mut().push(origin, Message::StatusRequest(ask));
            }
        }
    }

    /// Replaces this shard, whose page store is unusable, with an empty one. A crash in the middle leaves either the
    /// old shard or no shard.
    pub(super) async fn replace_with_empty(self) -> Result<Self, ShardError> {
        let Self { storage, identity, options, handle, outbound_transport: outbound, log, nodes, .. } = self;
        drop((log, nodes));
        let mut identity = identity.into_inner();
        tracing::warn!(
            node = identity.nodes[0].0.get(),
            "resetting a shard that has lost its pages; its segments will be replaced"
        );
        let names = storage.list_names().await?;
        let within = |folder| names.iter().map(String::as_str).filter(move |name| name.starts_with(folder));
        for name in within("pages/").chain([IDENTITY_FILE_NAME]).chain(within("log/")) {
            storage.remove(name).await?;
        }
        identity.log_id = identity.log_id.wrapping_add(1);
        identity.nodes[0].1 = identity.nodes[0].1.wrapping_add(1);
        let shard = Self::create(storage, identity, options, handle, outbound).await?;
        #[cfg(feature = "injected-bugs")]
        shard.inject_bug(self.injected_bug.get());
        shard.update_counters(|counters| counters.damage_repaired += 1);
        shard.publish_statuses();
        Ok(shard)
    }
}
