//! Metadata stored outside the volume: its identity, its writer's epoch, and the segments of each group. The values are
//! small, change rarely, and are updated by compare-and-set. The data path never reads them.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use redoubt_page::VolumeEpoch;
use redoubt_protocol::{NodeId, VolumeCounters, VolumeId, Zone};

use crate::error::MetadataError;

/// A value from the metadata store, with its revision. The revision increases with every change to the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueWithRevision {
    /// The revision to pass to `compare_and_set` when changing the value.
    pub revision: u64,
    /// The stored bytes.
    pub value: Vec<u8>,
}

/// A strongly consistent store of small values: a few control files in embedded mode, or etcd in a cluster.
pub trait MetadataStore: Send + Sync {
    /// Returns the value of a key, or `None` if it is absent.
    ///
    /// # Errors
    /// Fails if the store is unreachable or the value is damaged. A damaged value is never reported as absent.
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError>;

    /// Reads adjacent keys, which must be in ascending order. A remote store reads them with one range request.
    ///
    /// # Errors
    /// Same as `read`.
    fn read_range(&self, keys: &[String]) -> Result<Vec<Option<ValueWithRevision>>, MetadataError> {
        keys.iter().map(|key| self.read(key)).collect()
    }

    /// Sets a key if it is still at the `expected` revision, or still absent for `None`. The write is durable on
    /// return. Returns the new revision.
    ///
    /// # Errors
    /// Returns `Conflict` if the revision differs, in which case nothing was changed. After any other error the write
    /// may have happened, or may still happen.
    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError>;
}

/// An in-memory metadata store for tests.
#[derive(Debug, Default)]
pub struct MemoryMetadata {
    values: Mutex<BTreeMap<String, ValueWithRevision>>,
}

impl MetadataStore for MemoryMetadata {
    fn read(&self, key: &str) -> Result<Option<ValueWithRevision>, MetadataError> {
        Ok(self.values.lock().get(key).cloned())
    }

    fn compare_and_set(&self, key: &str, expected: Option<u64>, value: &[u8]) -> Result<u64, MetadataError> {
        let mut values = self.values.lock();
        let current = values.get(key).map(|revised| revised.revision);
        if current != expected {
            return Err(MetadataError::Conflict);
        }
        let revision = current.unwrap_or(0) + 1;
        values.insert(key.to_owned(), ValueWithRevision { revision, value: value.to_vec() });
        Ok(revision)
    }
}

/// The epoch of the newest writer, or `None` if there is no volume.
///
/// # Errors
/// Same as [`MetadataStore::read`].
pub fn newest_epoch(store: &dyn MetadataStore) -> Result<Option<VolumeEpoch>, MetadataError> {
    store.read(VOLUME_KEY)?.map(|stored| Ok(VolumeRecord::decode(&stored.value)?.volume_epoch)).transpose()
}

/// The metadata key of the [`VolumeRecord`].
pub(crate) const VOLUME_KEY: &str = "volume";
const VOLUME_RECORD_VERSION: u8 = 1;
const HEADER_BYTES: usize = 1 + 16 + 8 + 8 + 8 + 8 + 4 + 2;

/// The metadata key of a protection group's membership.
pub(crate) fn group_key(pg: u32) -> String {
    format!("group-{pg:08}")
}

/// The volume-wide entry in the metadata store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeRecord {
    pub(crate) volume: VolumeId,
    /// The number of pages in each segment. It never changes.
    pub(crate) segment_pages: u64,
    /// The maximum number of LSNs that a writer may allocate beyond the durable end of the log. It never changes,
    /// because every recovery truncates that many LSNs.
    pub(crate) lsn_allocation_limit: u64,
    /// The newest writer's epoch.
    pub(crate) volume_epoch: VolumeEpoch,
    /// The ID of the next segment. It is incremented before the segment is created, so no ID is used twice.
    pub(crate) next_segment_id: u64,
    /// The number of protection groups.
    pub(crate) group_count: u32,
    /// The storage nodes on which the segments of new protection groups are placed.
    pub(crate) nodes: Vec<(NodeId, Zone)>,
}

impl VolumeRecord {
    pub(crate) fn counters(&self) -> VolumeCounters {
        VolumeCounters {
            volume_epoch: self.volume_epoch,
            next_segment_id: self.next_segment_id,
            group_count: self.group_count,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VOLUME_RECORD_VERSION];
        out.extend_from_slice(&self.volume.get());
        for number in
            [self.segment_pages, self.lsn_allocation_limit, self.volume_epoch.get(), self.next_segment_id]
        {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.group_count.to_le_bytes());
        out.extend_from_slice(&(self.nodes.len() as u16).to_le_bytes());
        for (node, zone) in &self.nodes {
            out.extend_from_slice(&node.get().to_le_bytes());
            out.push(zone.get());
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MetadataError> {
        let damaged = || MetadataError::Damaged("the volume's record".into());
        let (head, nodes) = bytes.split_at_checked(HEADER_BYTES).ok_or_else(damaged)?;
        if head[0] != VOLUME_RECORD_VERSION {
            return Err(MetadataError::Damaged(format!("unsupported record version {}", head[0])));
        }
        let number = |at: usize| u64::from_le_bytes(head[at..at + 8].try_into().expect("eight bytes"));
        let count = u16::from_le_bytes([head[53], head[54]]);
        let (nodes, []) = nodes.as_chunks::<3>() else { return Err(damaged()) };
        if nodes.len() != usize::from(count) {
            return Err(damaged());
        }
        let node =
            |entry: &[u8; 3]| (NodeId::new(u16::from_le_bytes([entry[0], entry[1]])), Zone::new(entry[2]));
        Ok(Self {
            volume: VolumeId::new(head[1..17].try_into().expect("sixteen bytes")),
            segment_pages: number(17),
            lsn_allocation_limit: number(25),
            volume_epoch: VolumeEpoch::new(number(33)),
            next_segment_id: number(41),
            group_count: u32::from_le_bytes(head[49..53].try_into().expect("four bytes")),
            nodes: nodes.iter().map(node).collect(),
        })
    }
}
