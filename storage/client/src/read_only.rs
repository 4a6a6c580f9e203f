//! The volume as a reader sees it: pages as of the positions that the writer's stream has reached.
//!
//! It needs no writer to read. Epochs and memberships come from the metadata store, and are read again when the nodes refuse
//! them: a durable position means the same under every later epoch.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use redoubt_page::{Lsn, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, Epochs, Membership, Message, NodeId, PageReply, RangeReply, Refused};

use crate::error::VolumeError;
use crate::growth::{read_groups, read_volume};
use crate::metadata::MetadataStore;
use crate::opening::Receiver;
use crate::ranges::{self, Filtering, StartedRead};
use crate::reads::{GIVE_UP_AFTER, Question, Reads, Source, take_turns};
use crate::transport::Transport;

/// A reader's requests have this bit in their numbers: once it is promoted, both volumes share one transport.
const READER_REQUEST: u64 = 1 << 60;
/// Between attempts while the nodes are being dialled, or a new writer opens the volume.
const RETRY_AFTER: Duration = Duration::from_millis(5);

/// See the module.
pub struct ReadOnlyVolume {
    pub(crate) metadata: Arc<dyn MetadataStore>,
    transport: Arc<dyn Transport>,
    unreachable: Arc<Mutex<HashSet<NodeId>>>,
    reads: Reads,
    layout: RwLock<Layout>,
    tails: RwLock<HashMap<PgId, Lsn>>,
}

struct Layout {
    volume_epoch: VolumeEpoch,
    segment_pages: u64,
    groups: Vec<Arc<Membership>>,
}

impl Layout {
    /// Whether it comes from a stale store.
    fn is_behind(&self, known: &Self) -> bool {
        (self.volume_epoch, self.groups.len()) < (known.volume_epoch, known.groups.len())
    }

    fn read(metadata: &dyn MetadataStore) -> Result<Self, VolumeError> {
        let (record, _) = read_volume(metadata)?;
        let groups = read_groups(metadata, record.groups)?;
        Ok(Self { volume_epoch: record.volume_epoch, segment_pages: record.segment_pages.max(1), groups })
    }
}

impl ReadOnlyVolume {
    /// Fences nobody, and asks no node.
    ///
    /// # Errors
    /// When the metadata store fails, or has no volume.
    pub fn open(
        metadata: Arc<dyn MetadataStore>,
        transport: Arc<dyn Transport>,
        receiver: &Receiver,
    ) -> Result<Arc<Self>, VolumeError> {
        let (layout, reads) = (RwLock::new(Layout::read(&*metadata)?), Reads::marked(READER_REQUEST));
        Ok(receiver.serve_reader(|unreachable| Self {
            metadata,
            transport,
            unreachable,
            reads,
            layout,
            tails: RwLock::default(),
        }))
    }

    /// Notes durable records of groups. A read point is used only after all records up to it were noted.
    pub fn raise_tails(&self, records: impl Iterator<Item = (PgId, Lsn)>) {
        let mut tails = self.tails.write();
        for (pg, lsn) in records {
            let tail = tails.entry(pg).or_default();
            *tail = lsn.max(*tail);
        }
    }

    /// The page as of `at`. Blocks.
    ///
    /// # Errors
    /// When `at` is no longer kept, every copy is damaged, or no segment has answered for long.
    pub fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        let begun = Instant::now();
        loop {
            match Source::read_page(self, page, at) {
                Err(VolumeError::Fenced { .. } | VolumeError::Unavailable(_))
                    if begun.elapsed() < GIVE_UP_AFTER =>
                {
                    std::thread::park_timeout(RETRY_AFTER.max(begun.elapsed() / 8));
                    self.refresh_layout();
                }
                read => return read,
            }
        }
    }

    /// Whether a full segment of each group is connected. If not, it asks the metadata store whether they have moved.
    pub fn is_readable(&self) -> bool {
        let reaches = |layout: &Layout| {
            let unreachable = self.unreachable.lock();
            layout.groups.iter().all(|group| {
                group
                    .members()
                    .iter()
                    .any(|member| group.is_full(member.segment) && !unreachable.contains(&member.node))
            })
        };
        let as_known = reaches(&self.layout.read());
        as_known || Layout::read(&*self.metadata).is_ok_and(|layout| reaches(&layout))
    }

    /// Asks for several pages, only once. The result waits for them.
    pub fn start_read(self: Arc<Self>, pages: &[PageId], at: Lsn) -> impl StartedRead + use<> {
        ranges::start_shared(self, pages, at)
    }

    /// Several pages with only what a filter leaves of them, asked for only once. Blocks.
    pub fn read_filtered(
        &self,
        pages: &[PageId],
        at: Lsn,
        filtering: &Filtering,
    ) -> Vec<Result<Page, VolumeError>> {
        ranges::read(self, pages, at, Some(filtering))
    }

    /// Returns whether the message was an answer to this volume.
    pub(crate) fn take(&self, message: &Message) -> bool {
        match message {
            Message::PageReply(PageReply { request, .. })
            | Message::RangeReply(RangeReply { request, .. })
            | Message::Refused(Refused { request, .. })
                if request.get() & READER_REQUEST != 0
                    && redoubt_protocol::log_fill_of(message).is_none() =>
            {
                self.reads.answer(*request, message);
                true
            }
            _ => false,
        }
    }
}

impl Source for ReadOnlyVolume {
    fn refresh_layout(&self) {
        // Without the metadata store the layout cannot have changed.
        if let Ok(layout) = Layout::read(&*self.metadata)
            && !layout.is_behind(&self.layout.read())
        {
            *self.layout.write() = layout;
        }
    }

    fn reads(&self) -> &Reads {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    fn segment_pages(&self) -> u64 {
        self.layout.read().segment_pages
    }

    fn ended(&self) -> Option<VolumeError> {
        None
    }

    fn question(&self, page: PageId, _: Lsn, stripe: u64) -> Result<Question, VolumeError> {
        let layout = self.layout.read();
        let group = page.get() / layout.segment_pages;
        let Some(membership) = layout.groups.get(group as usize) else {
            return Err(VolumeError::Unavailable(format!("page {page} lies beyond the volume's end")));
        };
        let (pg, unreachable) = (PgId::new(group as u32), self.unreachable.lock());
        let epochs = Epochs { volume: layout.volume_epoch, membership: membership.epoch() };
        let members = membership.members().iter().filter(|member| !unreachable.contains(&member.node));
        let mut targets: Vec<_> =
            members.map(|member| (Address { pg, segment: member.segment }, member.node, epochs)).collect();
        let equals = take_turns(&mut targets, stripe, |(to, ..)| !membership.is_full(to.segment));
        Ok(Question { targets, equals, pg_tail: self.tails.read().get(&pg).copied().unwrap_or_default() })
    }
}
