//! A standby's local copy of its primary's log. It is stored next to the standby's origin (its image of the primary's
//! pages), so that the log can be applied to the origin without access to the archive.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_page::{Lsn, Op, Page, PageId, RecordRef, apply_op, records};
use redoubt_protocol::FolderSwitchReason;

use crate::archiver::HEARTBEAT_INTERVAL;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::origin::BaseImage;
use crate::owner::OwnerObject;
use crate::parallel::parallel_map;
use crate::point_in_time::{PgLsn, Time};
use crate::replay::records_above_lsn;
use crate::store::Store;

/// The primary's state according to the archive, after the standby has received all available log.
#[derive(Clone, Copy, Debug)]
pub struct ArchivedPrimaryState {
    /// Every commit before this time, by the primary's clock, has been received.
    pub complete_up_to_time: Time,
    /// Whether the primary was cleanly stopped at `complete_up_to_time`, with no known restart since.
    pub is_stopped: bool,
    /// Whether the primary is presumed to be running, and so should send heartbeats while idle.
    expects_heartbeats: bool,
}

impl ArchivedPrimaryState {
    /// Whether the primary's heartbeat is overdue. If so, the primary may be committing transactions that it cannot
    /// archive.
    pub fn is_heartbeat_overdue(&self, now: Time) -> bool {
        self.expects_heartbeats
            && now.duration_since(self.complete_up_to_time) > HEARTBEAT_INTERVAL + Duration::from_secs(5)
    }
}

/// A standby's local copy of its primary's log. One thread may receive new log objects while another replays the copy.
pub struct LogMirror {
    base_image: Arc<BaseImage>,
    source: Location,
    /// Held by the thread that is receiving log.
    receive_lock: Mutex<()>,
    /// Returns whether an image of page 0 shows a backtrack in progress. Supplied by the engine, which defines that
    /// page's format.
    is_backtracking: fn(&Page) -> bool,
    received_end: Mutex<ReceivedLogEnd>,
    /// The received log objects that have not been applied to the standby's pages yet.
    unapplied_objects: Mutex<VecDeque<ArchiveObjectName>>,
}

/// The end of the received log.
#[derive(Clone, Copy)]
struct ReceivedLogEnd {
    /// The newest received log object.
    last_object: ArchiveObjectName,
    /// The LSN just before an unfinished backtrack (an in-place rewind of the volume). Set while the received log has
    /// the backtrack's start but not its end.
    lsn_before_backtrack: Option<Lsn>,
}

/// A full-image record of page 0, which marks the start or end of a backtrack.
struct BacktrackMarker {
    previous_lsn: Lsn,
    is_backtracking: bool,
}

impl ReceivedLogEnd {
    fn add_object(&mut self, name: ArchiveObjectName, marks: &[BacktrackMarker]) {
        // Objects may overlap.
        for mark in marks.iter().filter(|mark| mark.previous_lsn >= self.last_object.upto_lsn) {
            self.lsn_before_backtrack =
                mark.is_backtracking.then(|| self.lsn_before_backtrack.unwrap_or(mark.previous_lsn));
        }
        self.last_object = name;
    }
}

fn find_backtrack_markers(content: &[u8], is_backtracking: fn(&Page) -> bool) -> Vec<BacktrackMarker> {
    let mark = |record: RecordRef<'_>| {
        let image = record.ops().next().filter(|op| matches!(op, Op::FullImage { .. }))?;
        let mut page = Page::never_written(record.page_id());
        apply_op(&mut page, &image).ok()?;
        Some(BacktrackMarker {
            previous_lsn: record.header().prev_volume_lsn,
            is_backtracking: is_backtracking(&page),
        })
    };
    records(content).flatten().filter(|record| record.page_id() == PageId::new(0)).filter_map(mark).collect()
}

impl LogMirror {
    /// Opens the standby's copy of the log, resuming from the log objects in the directory of `base_image`. `source` is
    /// the primary's archive folder, which is not accessed yet.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn open(
        base_image: Arc<BaseImage>,
        source: Location,
        is_backtracking: fn(&Page) -> bool,
    ) -> Result<Self> {
        let (lsn, here) = (base_image.lsn(), base_image.store.list_from_lsn(ObjectKind::Log, Lsn::ZERO)?);
        base_image.store.clear_staging_folder()?;
        // The origin may have been saved in the middle of a backtrack, so that the backtrack's start is before the
        // origin's LSN.
        let lsn_before_backtrack =
            is_backtracking(&base_image.read_page(PageId::new(0))?).then_some(Lsn::ZERO);
        let mut end = ReceivedLogEnd {
            last_object: ArchiveObjectName { upto_lsn: lsn, ..ArchiveObjectName::default() },
            lsn_before_backtrack,
        };
        let mut waiting = VecDeque::new();
        for name in here.contiguous_log_objects(lsn) {
            // A corrupt local copy is fetched again.
            let Ok(content) = base_image.store.get(name) else { break };
            end.add_object(*name, &find_backtrack_markers(&content, is_backtracking));
            waiting.push_back(*name);
        }
        Ok(Self {
            base_image,
            source,
            receive_lock: Mutex::default(),
            is_backtracking,
            received_end: Mutex::new(end),
            unapplied_objects: Mutex::new(waiting),
        })
    }

    /// Returns the newest log object that is durable locally.
    pub fn last_received_object(&self) -> ArchiveObjectName {
        self.received_end.lock().last_object
    }

    /// Returns the LSN up to which the standby may apply the log: normally the end of the last received object. If only
    /// part of a backtrack has been received, returns the LSN before the backtrack. The rest of the backtrack may never
    /// arrive, and applied log cannot be undone.
    pub fn replayable_end_lsn(&self) -> Lsn {
        let end = *self.received_end.lock();
        end.lsn_before_backtrack.unwrap_or(end.last_object.upto_lsn)
    }

    /// Whether the received log ends in the middle of a backtrack (an in-place rewind of the volume).
    pub fn ends_in_backtrack(&self) -> bool {
        self.received_end.lock().lsn_before_backtrack.is_some()
    }

    /// Copies new log objects from the archive, and calls `received` after each. A new writer that is taking over the
    /// archive folder may still invalidate the latest objects. During such a takeover, objects are copied only if
    /// `is_last_call` is set, as it is when the standby is promoted.
    ///
    /// # Errors
    /// When an object store fails, an object is damaged, the archived log continues only after a gap, or the primary
    /// has stopped using the archive.
    pub fn receive_log_objects(
        &self,
        is_last_call: bool,
        received: impl Fn(),
    ) -> Result<ArchivedPrimaryState> {
        let (_turn, source, last) =
            (self.receive_lock.lock(), Store::open(self.source.clone())?, self.last_received_object());
        let mut log = source.list_from_lsn(ObjectKind::Log, last.after_lsn)?;
        let mut end = log.end_lsn();
        if log.contiguous_log_objects(last.upto_lsn).last().is_none_or(|name| name.upto_lsn < end) {
            // A new writer's first object may start before its predecessor's last one, and a listing may miss a new
            // object.
            log = source.list_from_lsn(ObjectKind::Log, Lsn::ZERO)?;
        }
        let owner = OwnerObject::read(&source)?;
        owner.remove_fenced_writer_objects(&mut log);
        end = end.min(log.end_lsn());
        let departure = owner.abandonment_reason().map(|reason| ArchiveError::Unsatisfiable(reason.into()));
        if let Some(rival) = departure
            .clone()
            .filter(|_| owner.record.folder_switch_reason == Some(FolderSwitchReason::OwnerConflict))
        {
            return Err(rival);
        }
        if owner.record.takeover_writer_id.is_some() && !is_last_call {
            return Ok(self.primary_state(&owner));
        }
        let is_new = |name: &&ArchiveObjectName| {
            (name.upto_lsn, name.epoch, name.serial) > (last.upto_lsn, last.epoch, last.serial)
        };
        let new: Vec<_> = log.contiguous_log_objects(last.upto_lsn).filter(is_new).copied().collect();
        let copy = |name: &ArchiveObjectName| {
            let content = source.get(name)?;
            if (name.after_lsn..name.upto_lsn).contains(&last.upto_lsn)
                && records_above_lsn(name, &content, last.upto_lsn).is_err()
            {
                let lsn = PgLsn(last.upto_lsn);
                return Err(ArchiveError::Unsatisfiable(format!(
                    "the archive belongs to another branch, which lacks LSN {lsn}; recreate this standby"
                )));
            }
            self.base_image
                .store
                .put(name, &content)
                .map(|_| (*name, find_backtrack_markers(&content, self.is_backtracking)))
        };
        for copied in parallel_map(&new, copy) {
            let (name, marks) = copied?;
            self.unapplied_objects.lock().push_back(name);
            self.received_end.lock().add_object(name, &marks);
            received();
        }
        match self.last_received_object().upto_lsn {
            upto if upto < end => Err(ArchiveError::Unsatisfiable(format!(
                "the archive lacks the log after LSN {}; recreate this standby",
                PgLsn(upto)
            ))),
            upto if upto > log.end_lsn() => Err(self.source.store_error("its log is missing")),
            _ if owner.is_damaged => Err(self.source.store_error("its object \"owner\" is damaged")),
            _ => departure.map_or_else(|| Ok(self.primary_state(&owner)), Err),
        }
    }

    fn primary_state(&self, owner: &OwnerObject) -> ArchivedPrimaryState {
        let (last, heartbeat) = (self.last_received_object(), owner.heartbeat);
        let has_all = heartbeat.lsn <= last.upto_lsn.get();
        ArchivedPrimaryState {
            complete_up_to_time: if has_all { last.time.max(Time(heartbeat.time_us)) } else { last.time },
            is_stopped: has_all
                && last.is_last_before_shutdown()
                && owner.record.has_no_later_writer(last.epoch),
            expects_heartbeats: owner.record.owner.is_some() && !(has_all && heartbeat.is_last),
        }
    }

    /// Returns the next log object to apply, and those of its records that have not been applied yet. Both are cut off
    /// at [`LogMirror::replayable_end_lsn`].
    ///
    /// # Errors
    /// When the object cannot be read.
    ///
    /// # Panics
    /// When the log has already been applied up to that LSN.
    pub fn next_log_object(&self) -> Result<(ArchiveObjectName, Vec<u8>)> {
        let (lsn, mut waiting) = (self.base_image.lsn(), self.unapplied_objects.lock());
        while waiting.pop_front_if(|name| name.upto_lsn <= lsn).is_some() {}
        let name = *waiting.front().expect("the origin is behind");
        drop(waiting);
        let content = self.base_image.store.get(&name)?;
        let (upto, above) =
            (name.upto_lsn.min(self.replayable_end_lsn()), records_above_lsn(&name, &content, lsn)?);
        let records: Vec<_> =
            above.iter().filter(|record| record.lsn() <= upto).map(RecordRef::bytes).collect();
        Ok((ArchiveObjectName { upto_lsn: upto, ..name }, records.concat()))
    }
}
