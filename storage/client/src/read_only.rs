//! A reader's view of the volume: pages as of any LSN that the writer's replication stream has reached.
//!
//! Reads do not need a running writer. Epochs and memberships come from the metadata store, and are reloaded when the
//! nodes reject them. That is safe because a durable LSN means the same under every later epoch.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use redoubt_page::{Lsn, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, Epochs, Membership, Message, NodeId, PageReply, RangeReply, Rejected};

use crate::error::VolumeError;
use crate::growth::{read_groups, read_volume_record};
use crate::metadata::MetadataStore;
use crate::ranges::{self, FilteredScanState, InFlightRead};
use crate::reads::{PageSource, READ_TIMEOUT, ReadPlan, ReadTracker, rank_and_rotate};
use crate::startup::NodeMessageReceiver;
use crate::transport::Transport;

/// The bit that marks a request ID as a reader's. It is needed because, after a promotion, the read-only and the
/// writable volume share one transport.
const READER_REQUEST_BIT: u64 = 1 << 60;
/// The minimum delay between attempts to read a page. Reads are retried while connections to the nodes are being made,
/// or a new writer is opening the volume.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(5);

/// A volume opened by a reader instance, which can only read pages.
pub struct ReadOnlyVolume {
    pub(crate) metadata: Arc<dyn MetadataStore>,
    transport: Arc<dyn Transport>,
    unreachable_nodes: Arc<Mutex<HashSet<NodeId>>>,
    reads: ReadTracker,
    layout: RwLock<VolumeLayout>,
    group_tail_lsns: RwLock<HashMap<PgId, Lsn>>,
}

struct VolumeLayout {
    volume_epoch: VolumeEpoch,
    segment_pages: u64,
    groups: Vec<Arc<Membership>>,
}

impl VolumeLayout {
    /// Whether this layout is older than `known`, which means that it came from a stale metadata store.
    fn is_older_than(&self, known: &Self) -> bool {
        (self.volume_epoch, self.groups.len()) < (known.volume_epoch, known.groups.len())
    }

    fn read(metadata: &dyn MetadataStore) -> Result<Self, VolumeError> {
        let (record, _) = read_volume_record(metadata)?;
        let groups = read_groups(metadata, record.group_count)?;
        Ok(Self { volume_epoch: record.volume_epoch, segment_pages: record.segment_pages.max(1), groups })
    }
}

impl ReadOnlyVolume {
    /// Opens the volume for reading, without fencing any writer or contacting any node.
    ///
    /// # Errors
    /// Fails if the metadata store fails or has no volume.
    pub fn open(
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &NodeMessageReceiver,
    ) -> Result<Arc<Self>, VolumeError> {
        let (layout, reads) = (
            RwLock::new(VolumeLayout::read(&*metadata)?),
            ReadTracker::with_request_id_bit(READER_REQUEST_BIT),
        );
        Ok(receiver.attach_reader(|unreachable_nodes| Self {
            metadata,
            transport,
            unreachable_nodes,
            reads,
            layout,
            group_tail_lsns: RwLock::default(),
        }))
    }

    /// Updates each protection group's last known LSN from the given durable records. All records up to a read point
    /// must be passed here before pages are read as of it.
    pub fn advance_group_tails(&self, records: impl Iterator<Item = (PgId, Lsn)>) {
        fn advance(tails: &mut HashMap<PgId, Lsn>, records: impl Iterator<Item = (PgId, Lsn)>) {
            for (pg, lsn) in records {
                let tail = tails.entry(pg).or_default();
                *tail = lsn.max(*tail);
            }
        }
        // Misses need the lock, so it is held for one entry per group rather than per record.
        let mut newest = HashMap::new();
        advance(&mut newest, records);
        advance(&mut self.group_tail_lsns.write(), newest.into_iter());
    }

    /// Reads the page as of `at`. Blocks.
    ///
    /// # Errors
    /// Fails if `at` is below the read floor, every copy is damaged, or no segment responds before the timeout.
    pub fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        let begun = Instant::now();
        loop {
            match PageSource::read_page(self, page, at) {
                Err(VolumeError::Fenced { .. } | VolumeError::Unavailable(_))
                    if begun.elapsed() < READ_TIMEOUT =>
                {
                    std::thread::park_timeout(MIN_RETRY_DELAY.max(begun.elapsed() / 8));
                    self.refresh_layout();
                }
                read => return read,
            }
        }
    }

    /// Whether every protection group has a connected full segment (one that stores pages). If not, checks in the
    /// metadata store whether the segments have moved.
    pub fn is_readable(&self) -> bool {
        let reaches = |layout: &VolumeLayout| {
            let unreachable = self.unreachable_nodes.lock();
            layout.groups.iter().all(|group| {
                group.members().iter().any(|member| {
                    group.is_full_segment(member.segment) && !unreachable.contains(&member.node)
                })
            })
        };
        let as_known = reaches(&self.layout.read());
        as_known || VolumeLayout::read(&*self.metadata).is_ok_and(|layout| reaches(&layout))
    }

    /// Starts reading several pages, without the retries of `read_page`. Call the returned closure to wait for the
    /// pages.
    pub fn start_read(self: Arc<Self>, pages: &[PageId], at: Lsn) -> impl InFlightRead + use<> {
        ranges::start_shared_read(self, pages, at)
    }

    /// Reads several pages through a row filter, without the retries of `read_page`. Blocks.
    pub fn read_filtered(
        &self,
        pages: &[PageId],
        at: Lsn,
        filtering: &FilteredScanState,
    ) -> Vec<Result<Page, VolumeError>> {
        ranges::read_pages(self, pages, at, Some(filtering))
    }

    /// Handles a response to one of this volume's reads. Returns whether the message was such a response.
    pub(crate) fn handle_response(&self, message: &Message) -> bool {
        match message {
            Message::PageReply(PageReply { request, .. })
            | Message::RangeReply(RangeReply { request, .. })
            | Message::Rejected(Rejected { request, .. })
                if request.get() & READER_REQUEST_BIT != 0 && !crate::notices::is_notice(message) =>
            {
                self.reads.on_response(*request, message);
                true
            }
            _ => false,
        }
    }
}

impl PageSource for ReadOnlyVolume {
    fn refresh_layout(&self) {
        // Ignore errors: while the metadata store is down, the layout cannot change.
        if let Ok(layout) = VolumeLayout::read(&*self.metadata)
            && !layout.is_older_than(&self.layout.read())
        {
            *self.layout.write() = layout;
        }
    }

    fn read_tracker(&self) -> &ReadTracker {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    fn segment_pages(&self) -> u64 {
        self.layout.read().segment_pages
    }

    fn terminal_error(&self) -> Option<VolumeError> {
        None
    }

    fn membership_of(&self, page: PageId) -> Option<Arc<redoubt_protocol::Membership>> {
        let layout = self.layout.read();
        layout.groups.get((page.get() / layout.segment_pages) as usize).cloned()
    }

    fn plan_read(&self, page: PageId, _: Lsn, stripe: u64) -> Result<ReadPlan, VolumeError> {
        let layout = self.layout.read();
        let group = page.get() / layout.segment_pages;
        let Some(membership) = layout.groups.get(group as usize) else {
            return Err(VolumeError::Unavailable(format!("page {page} lies beyond the volume's end")));
        };
        let (pg, unreachable) = (PgId::new(group as u32), self.unreachable_nodes.lock());
        let epochs = Epochs { volume: layout.volume_epoch, membership: membership.epoch() };
        let members = membership.members().iter().filter(|member| !unreachable.contains(&member.node));
        let mut targets: Vec<_> =
            members.map(|member| (Address { pg, segment: member.segment }, member.node, epochs)).collect();
        let preferred_target_count =
            rank_and_rotate(&mut targets, stripe, |(to, ..)| !membership.is_full_segment(to.segment));
        Ok(ReadPlan {
            target_segments: targets,
            preferred_target_count,
            pg_tail: self.group_tail_lsns.read().get(&pg).copied().unwrap_or_default(),
        })
    }
}
