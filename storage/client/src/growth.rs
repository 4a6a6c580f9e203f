//! Adds protection groups by driving the protocol's `AddGroupCore`, and reads and writes the volume's layout in the
//! metadata store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use redoubt_page::{PageId, PgId, VolumeEpoch};
use redoubt_protocol::{
    AddGroupCore, AddGroupError, AddGroupStep, Address, CopyCount, Membership, Message, PROTOCOL_VERSION,
    RequestId, SharedBytes, TruncationHistory, VolumeCounters, VolumeLayout, WriteMembership,
};

use crate::core::{CREATE_SEGMENT_REQUEST_ID_BIT, VolumeCore};
use crate::error::{MetadataError, VolumeError};
use crate::layout::restore_layout_if_stale;
use crate::metadata::{MetadataStore, VOLUME_KEY, ValueWithRevision, VolumeRecord, group_key};
use crate::placement::SegmentPlacement;
use crate::transport::Transport;

/// The number of protection groups handled at a time. One metadata request reads the memberships of this many groups. A
/// growing volume adds this many groups before it takes a fresh copy of the writer's layout.
const GROUP_BATCH_SIZE: usize = 512;

/// The next ID for a request to create segments.
static NEXT_CREATE_REQUEST_ID: AtomicU64 = AtomicU64::new(1);

pub(crate) fn next_create_segment_request_id() -> RequestId {
    RequestId::new(CREATE_SEGMENT_REQUEST_ID_BIT | NEXT_CREATE_REQUEST_ID.fetch_add(1, Ordering::Relaxed))
}

/// Runs the state machine that adds one protection group to the volume.
pub(crate) struct AddGroupDriver {
    state_machine: AddGroupCore,
    started_at: Instant,
}

impl AddGroupDriver {
    pub(crate) fn begin(
        metadata: &dyn MetadataStore,
        layout: &VolumeLayout,
        history: Arc<TruncationHistory>,
        placement: &mut SegmentPlacement,
        copies: CopyCount,
        has_tails: bool,
    ) -> Result<Self, VolumeError> {
        restore_layout_if_stale(metadata, layout)?;
        placement.active_nodes = read_volume_record(metadata)?.0.nodes;
        let state_machine = AddGroupCore::new(
            layout,
            history,
            next_create_segment_request_id(),
            placement.choose_nodes_for_group(layout.counters.group_count, copies, has_tails),
            has_tails,
        );
        Ok(Self { state_machine, started_at: Instant::now() })
    }

    /// Runs the state machine until the protection group has been added. An outer error means that the work is
    /// unfinished and this must be called again. `wait` returns the nodes' responses that arrive before a deadline.
    pub(crate) fn run(
        &mut self,
        metadata: &dyn MetadataStore,
        transport: &dyn Transport,
        layout: &VolumeLayout,
        keep_up: impl Fn(&mut AddGroupCore),
        wait: impl Fn(Instant) -> Result<Vec<Message>, VolumeError>,
    ) -> Result<Result<Arc<Membership>, AddGroupError>, VolumeError> {
        let pg = PgId::new(layout.counters.group_count);
        let (mut volume, mut group_revision) = (None, None);
        loop {
            keep_up(&mut self.state_machine);
            match self.state_machine.next_step(self.started_at.elapsed().as_millis() as u64) {
                AddGroupStep::ReadVolume => {
                    volume = find_volume_record(metadata)?;
                    self.state_machine.on_volume_read(
                        volume.as_ref().map_or(VolumeCounters::NO_VOLUME, |(record, _)| record.counters()),
                    );
                }
                AddGroupStep::ReadGroup => {
                    let stored = find_group(metadata, pg.get())?;
                    group_revision = stored.as_ref().map(|stored| stored.revision);
                    self.state_machine.on_group_read(stored.as_ref().map(|stored| &*stored.membership));
                }
                AddGroupStep::WriteVolume(VolumeCounters { next_segment_id, group_count, .. }) => {
                    let (record, revision) = volume.take().expect("the record is read before it is written");
                    let value = VolumeRecord { next_segment_id, group_count, ..record }.encode();
                    self.handle_write_result(
                        metadata.compare_and_set(VOLUME_KEY, Some(revision), &value).map(drop),
                    )?;
                }
                AddGroupStep::WriteGroup(membership) => {
                    self.handle_write_result(put_group(metadata, pg, group_revision, &membership))?
                }
                AddGroupStep::Send(messages) => {
                    messages.into_iter().for_each(|(node, message)| transport.send(node, message))
                }
                AddGroupStep::Wait(until_ms) => {
                    for message in wait(self.started_at + Duration::from_millis(until_ms))? {
                        self.state_machine.on_message(&message);
                    }
                }
                AddGroupStep::RestoreLayout => {
                    restore_layout_if_stale(
                        metadata,
                        &VolumeLayout { counters: self.state_machine.known_counters(), ..layout.clone() },
                    )?;
                }
                AddGroupStep::Done(outcome) => return Ok(outcome),
            }
        }
    }

    fn handle_write_result(&mut self, result: Result<(), MetadataError>) -> Result<(), MetadataError> {
        self.state_machine.on_write_result(result.is_ok());
        if result == Err(MetadataError::Conflict) { Ok(()) } else { result }
    }
}

impl From<AddGroupError> for VolumeError {
    fn from(error: AddGroupError) -> Self {
        match error {
            AddGroupError::Fenced(newer_epoch) => Self::Fenced { newer_epoch },
            AddGroupError::Conflict => {
                Self::Unavailable("another process has added a protection group".into())
            }
            AddGroupError::TooFewNodes => Self::Unavailable("too few nodes created their segments".into()),
            AddGroupError::InvalidMembership(error) => MetadataError::Damaged(error.to_string()).into(),
        }
    }
}

/// Updates the volume record, retrying if another process changed it first. Returns the updated record.
pub(crate) fn update_volume_record(
    metadata: &dyn MetadataStore,
    change: impl Fn(&mut VolumeRecord) -> Result<(), VolumeError>,
) -> Result<VolumeRecord, VolumeError> {
    loop {
        let (mut record, revision) = read_volume_record(metadata)?;
        change(&mut record)?;
        match metadata.compare_and_set(VOLUME_KEY, Some(revision), &record.encode()) {
            Err(MetadataError::Conflict) => {}
            set => return Ok(set.map(|_| record)?),
        }
    }
}

/// Reads the volume record and its revision.
pub(crate) fn read_volume_record(metadata: &dyn MetadataStore) -> Result<(VolumeRecord, u64), VolumeError> {
    Ok(find_volume_record(metadata)?
        .ok_or_else(|| MetadataError::Damaged("the volume's metadata record is missing".into()))?)
}

pub(crate) fn find_volume_record(
    metadata: &dyn MetadataStore,
) -> Result<Option<(VolumeRecord, u64)>, MetadataError> {
    metadata
        .read(VOLUME_KEY)?
        .map(|stored| Ok((VolumeRecord::decode(&stored.value)?, stored.revision)))
        .transpose()
}

/// Encodes a membership as the `WriteMembership` message that would install it, a format that is versioned, validated
/// and documented.
fn encode_membership(pg: PgId, membership: &Arc<Membership>) -> Vec<u8> {
    let segment = membership.members()[0].segment;
    let message = Message::WriteMembership(WriteMembership {
        to: Address { pg, segment },
        request: RequestId::new(0),
        volume_epoch: VolumeEpoch::ZERO,
        membership: Arc::clone(membership),
    });
    let mut bytes = Vec::new();
    let rest = message.encode(&mut bytes);
    assert!(rest.is_none(), "a membership carries no records");
    bytes
}

/// Reads the memberships of all groups.
pub(crate) fn read_groups(
    metadata: &dyn MetadataStore,
    groups: u32,
) -> Result<Vec<Arc<Membership>>, MetadataError> {
    (0..)
        .zip(find_groups(metadata, groups)?)
        .map(|(pg, found)| found.ok_or_else(|| missing_group_error(pg)))
        .collect()
}

/// Reads the memberships of all groups, with `None` for each group whose key is missing.
pub(crate) fn find_groups(
    metadata: &dyn MetadataStore,
    groups: u32,
) -> Result<Vec<Option<Arc<Membership>>>, MetadataError> {
    let mut found = Vec::new();
    for first in (0..groups).step_by(GROUP_BATCH_SIZE) {
        let keys = Vec::from_iter((first..groups).take(GROUP_BATCH_SIZE).map(group_key));
        for (pg, stored) in (first..).zip(metadata.read_range(&keys)?) {
            found.push(decode_group(pg, stored)?.map(|stored| stored.membership));
        }
    }
    Ok(found)
}

fn missing_group_error(pg: u32) -> MetadataError {
    MetadataError::Damaged(format!("{} is missing", group_key(pg)))
}

/// A membership and its revision in the metadata store.
pub(crate) struct StoredGroup {
    pub(crate) membership: Arc<Membership>,
    pub(crate) revision: u64,
}

/// Reads the membership of one group.
pub(crate) fn read_group(metadata: &dyn MetadataStore, pg: u32) -> Result<StoredGroup, MetadataError> {
    find_group(metadata, pg)?.ok_or_else(|| missing_group_error(pg))
}

pub(crate) fn find_group(
    metadata: &dyn MetadataStore,
    pg: u32,
) -> Result<Option<StoredGroup>, MetadataError> {
    decode_group(pg, metadata.read(&group_key(pg))?)
}

fn decode_group(pg: u32, stored: Option<ValueWithRevision>) -> Result<Option<StoredGroup>, MetadataError> {
    let Some(mut stored) = stored else { return Ok(None) };
    // The encoding of this message has not changed since protocol version 2.
    if let Some(version @ 2) = stored.value.first_mut() {
        *version = PROTOCOL_VERSION;
    }
    match Message::decode(&SharedBytes::from(stored.value))? {
        Message::WriteMembership(message) if message.to.pg == PgId::new(pg) => {
            Ok(Some(StoredGroup { membership: message.membership, revision: stored.revision }))
        }
        _ => Err(MetadataError::Damaged(format!("{} is not a valid membership record", group_key(pg)))),
    }
}

/// Replaces a group's stored membership with `next`, provided that it is still at `revision`.
pub(crate) fn write_group(
    metadata: &dyn MetadataStore,
    pg: PgId,
    revision: u64,
    next: &Arc<Membership>,
) -> Result<(), MetadataError> {
    put_group(metadata, pg, Some(revision), next)
}

pub(crate) fn put_group(
    metadata: &dyn MetadataStore,
    pg: PgId,
    expected: Option<u64>,
    next: &Arc<Membership>,
) -> Result<(), MetadataError> {
    metadata.compare_and_set(&group_key(pg.get()), expected, &encode_membership(pg, next)).map(|_| ())
}

impl VolumeCore {
    /// Adds protection groups until one covers the page `up_to`.
    pub(crate) fn grow(&self, up_to: PageId) -> Result<(), VolumeError> {
        let mut unfinished = self.interrupted_group_creation.lock();
        let is_short = || self.page_count.load(Ordering::Acquire) <= up_to.get();
        while is_short() {
            let mut layout = self.layout();
            let mut placement = SegmentPlacement::from_groups(&layout.groups);
            for _ in (0..GROUP_BATCH_SIZE).take_while(|_| is_short()) {
                self.waiters.terminal_error().map_or(Ok(()), Err)?;
                let group = self.add_group(&mut unfinished, &layout, &mut placement)?;
                placement.add_group_to_counts(&group);
                layout.counters.group_count += 1;
                layout.counters.next_segment_id =
                    layout.counters.next_segment_id.max(group.max_segment_id().saturating_add(1));
                layout.groups.push(group);
            }
        }
        Ok(())
    }

    fn add_group(
        &self,
        unfinished: &mut Option<AddGroupDriver>,
        layout: &VolumeLayout,
        placement: &mut SegmentPlacement,
    ) -> Result<Arc<Membership>, VolumeError> {
        let metadata = &*self.metadata;
        let growth = match unfinished {
            Some(growth) => growth,
            None => {
                let history = Arc::clone(self.write_state.lock().writer.history());
                let (copies, has_tails) = (layout.groups[0].copies(), layout.groups[0].has_tail_segments());
                unfinished
                    .insert(AddGroupDriver::begin(metadata, layout, history, placement, copies, has_tails)?)
            }
        };
        let keep_up = |growth: &mut AddGroupCore| {
            let mut members = self.membership_driver.state_machine.lock();
            growth.sync_with_writer(&self.write_state.lock().writer, &mut members);
        };
        let outcome = growth
            .run(metadata, &*self.transport, layout, keep_up, |deadline| self.wait_for_responses(deadline))?;
        *unfinished = None;
        if outcome == Err(AddGroupError::Conflict) {
            // Only a new recovery can adopt the group that the other process added.
            self.terminate(AddGroupError::Conflict.into());
        }
        let (group, mut writing) = (outcome?, self.write_state.lock());
        let pg = writing.writer.add_group(Arc::clone(&group));
        writing.connect_group(pg);
        drop(writing);
        self.page_count.fetch_add(self.segment_pages, Ordering::AcqRel);
        self.notify_transport();
        Ok(group)
    }

    fn wait_for_responses(&self, deadline: Instant) -> Result<Vec<Message>, VolumeError> {
        if let Some(error) = self.waiters.terminal_error() {
            return Err(error);
        }
        let mut created = self.creation_responses.lock();
        if created.is_empty() {
            self.creation_response_arrived.wait_until(&mut created, deadline);
        }
        Ok(std::mem::take(&mut created))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::MemoryMetadata;
    use redoubt_protocol::{NodeId, VolumeId, Zone};

    fn new_volume_metadata() -> MemoryMetadata {
        let (metadata, nodes) = (MemoryMetadata::default(), vec![(NodeId::new(1), Zone::new(0))]);
        let (volume, volume_epoch) = (VolumeId::new([1; 16]), VolumeEpoch::new(1));
        let record = VolumeRecord {
            volume,
            segment_pages: 8,
            lsn_allocation_limit: 8,
            volume_epoch,
            next_segment_id: 1,
            group_count: 0,
            nodes,
        };
        metadata.compare_and_set(VOLUME_KEY, None, &record.encode()).expect("set");
        metadata
    }

    #[test]
    fn update_is_retried_after_a_conflict() {
        let metadata = new_volume_metadata();
        let take_one = |record: &mut VolumeRecord| {
            record.next_segment_id += 1;
            Ok(())
        };
        let changed = update_volume_record(&metadata, |record| {
            record.next_segment_id += 10;
            if record.next_segment_id == 11 {
                update_volume_record(&metadata, take_one).map(drop)
            } else {
                Ok(())
            }
        });
        assert_eq!(changed.map(|record| record.next_segment_id), Ok(12));
    }
}
