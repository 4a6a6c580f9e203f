//! The registry of a multi-machine cluster: its members, their certificates, and the valid join tokens.

use crate::datadir::join_token::{EncryptedCaKey, TokenGrant};
use crate::datadir::members::NodeEntry;
use crate::error::Result;
use redoubt_client::{MetadataError, MetadataStore, strip_version_trailer};
use redoubt_protocol::CopyCount;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(super) const REGISTRY_KEY: &str = "registry";
pub(super) const ZONES: [char; 3] = ['a', 'b', 'c'];

/// The members that have joined the cluster. Their IDs are never reused.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Registry {
    /// A random ID that distinguishes this cluster from an earlier one of the same name.
    pub(super) cluster: u64,
    pub(crate) segment_pages: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) copies: Option<usize>,
    /// The PostgreSQL version to create the volume with. Once the volume exists, it records its own version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) postgres_version: Option<u32>,
    pub(crate) nodes: Vec<NodeEntry>,
    /// For a single-copy cluster: the IDs of the nodes that have joined but were never enabled with `ctl node add`.
    /// They store no segments, unless the volume was created on them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) never_added: BTreeSet<u16>,
    pub(super) last_node: u16,
    pub(super) last_instance: u16,
    pub(super) removed_instances: BTreeSet<u16>,
    /// The members' certificates. A member that joined under an earlier release adds its own at its first start.
    pub(super) certificates: Vec<Certificate>,
    pub(super) grants: Vec<TokenGrant>,
    /// Whether to reject the join tokens of earlier releases, which contain the certificate authority's key and never
    /// expire.
    pub(super) refuses_key_tokens: bool,
    /// The unencrypted key of the cluster's certificate authority. It is stored only if the metadata store is a
    /// Kubernetes Secret, where permission to modify the Secret replaces the join token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) authority_key: Option<String>,
}

/// A member's certificate, as listed in the registry. Members accept connections only from peers whose certificates are
/// listed.
#[derive(Serialize, Deserialize)]
pub(super) struct Certificate {
    pub(super) is_node: bool,
    pub(super) id: u16,
    /// The value of `REDOUBT_MEMBER_NAME` when the member joined. A member that replaces a lost one has the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    /// Where the member last started.
    #[serde(default, skip_serializing_if = "Location::is_unknown")]
    pub(super) location: Location,
    pub(super) fingerprint: String,
    /// The CA key, encrypted for this member so that it can issue tokens.
    pub(super) authority_key: Option<EncryptedCaKey>,
}

/// The names that a member's platform gives its machine and its zone. Containers need them, because their addresses do
/// not tell which of them share a machine.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Location {
    pub(crate) machine_name: Option<String>,
    pub(crate) zone_name: Option<String>,
}

impl Location {
    pub(super) fn from_environment() -> Self {
        let read = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self { machine_name: read("REDOUBT_MACHINE_NAME"), zone_name: read("REDOUBT_ZONE_NAME") }
    }

    pub(super) fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

impl Registry {
    pub(crate) fn read(store: &dyn MetadataStore) -> Result<Self> {
        Self::decode(&store.read(REGISTRY_KEY)?.ok_or("the cluster's registry is missing")?.value)
    }

    /// Applies a change to the stored registry, retrying on conflict, and drops the certificates of removed members.
    /// Returns the updated registry.
    pub(crate) fn update(
        store: &dyn MetadataStore,
        mut change: impl FnMut(&mut Self) -> Result<()>,
    ) -> Result<Self> {
        loop {
            let stored = store.read(REGISTRY_KEY)?.ok_or("the cluster's registry is missing")?;
            let mut registry = Self::decode(&stored.value)?;
            let before = serde_json::to_vec(&registry)?;
            change(&mut registry)?;
            let listed = std::mem::take(&mut registry.certificates).into_iter();
            registry.certificates =
                listed.filter(|of| !registry.is_member_removed(of.is_node, of.id)).collect();
            let changed = Some(serde_json::to_vec(&registry)?).filter(|after| *after != before);
            match changed.map(|after| store.compare_and_set(REGISTRY_KEY, Some(stored.revision), &after)) {
                None | Some(Ok(_)) => return Ok(registry),
                Some(Err(MetadataError::Conflict)) => {}
                Some(Err(error)) => return Err(error.into()),
            }
        }
    }

    pub(super) fn decode(stored: &[u8]) -> Result<Self> {
        Ok(serde_json::from_slice(strip_version_trailer(stored))?)
    }

    /// Returns the IDs of the instances that have joined and have not been removed.
    pub(crate) fn instance_ids(&self) -> impl Iterator<Item = u16> {
        (1..=self.last_instance).filter(|id| !self.removed_instances.contains(id))
    }

    pub(crate) fn member_name(&self, is_node: bool, id: u16) -> Option<String> {
        self.certificate(is_node, id)?.name.clone()
    }

    pub(crate) fn member_location(&self, is_node: bool, id: u16) -> Location {
        self.certificate(is_node, id).map(|listed| listed.location.clone()).unwrap_or_default()
    }

    fn certificate(&self, is_node: bool, id: u16) -> Option<&Certificate> {
        self.certificates.iter().find(|listed| (listed.is_node, listed.id) == (is_node, id))
    }

    /// Returns the fingerprints of all members' certificates.
    pub(crate) fn fingerprints(self) -> BTreeSet<String> {
        self.certificates.into_iter().map(|listed| listed.fingerprint).collect()
    }

    pub(crate) fn copies(&self) -> CopyCount {
        self.copies.and_then(CopyCount::new).unwrap_or_default()
    }

    /// Describes the storage nodes that a new volume needs, or returns `None` if they have all joined.
    pub(crate) fn describe_missing_nodes(&self) -> Option<&'static str> {
        let copies = self.copies();
        let is_short = |zone: &char| {
            self.nodes.iter().filter(|node| node.zone == *zone).count() < copies.copies_per_zone()
        };
        ZONES[..copies.zone_count()].iter().any(is_short).then_some(match copies {
            CopyCount::One => "a storage node in zone a",
            CopyCount::Three => "a storage node in each of the zones a, b and c",
            CopyCount::Six => "two storage nodes in each of the zones a, b and c",
        })
    }

    pub(crate) fn remove_instance(&mut self, id: u16) -> Result<()> {
        if !(1..=self.last_instance).contains(&id) {
            return Err(format!("the cluster has no instance {id}").into());
        }
        self.removed_instances.insert(id);
        Ok(())
    }

    pub(super) fn has_had_members(&self) -> bool {
        self.last_node > 0 || self.last_instance > 0
    }

    /// Returns whether the cluster was abandoned: no member has ever joined it, and no valid way to join remains.
    pub(super) fn is_abandoned(&self) -> bool {
        !self.has_had_members()
            && self.authority_key.is_none()
            && self.refuses_key_tokens
            && self.grants.iter().all(TokenGrant::has_expired)
    }

    pub(super) fn last_assigned_id_mut(&mut self, is_node: bool) -> &mut u16 {
        if is_node { &mut self.last_node } else { &mut self.last_instance }
    }

    pub(super) fn is_member_removed(&self, is_node: bool, id: u16) -> bool {
        match is_node {
            true => id <= self.last_node && self.nodes.iter().all(|node| node.id != id),
            false => self.removed_instances.contains(&id),
        }
    }
}
