//! An archive session: the archiver's work from one listing of the store until the next failure.

mod scrub;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use redoubt_client::{STRETCH_BYTES, Stretch};
use redoubt_crypto::KeyId;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::Stamp;

use super::{Asked, HEARTBEAT, LOOK, Request, Stop, Worker};
use crate::Files;
use crate::base::{Copying, Manifest, PART_PAGES};
use crate::claim::OwnedFolder;
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::merge;
use crate::moment::{Moment, Position, Time};
use crate::name::{Kind, Name};
use crate::origin::head::{self, HeadKeeper};
use crate::owner::Heartbeat;
use crate::parallel::ahead;
use crate::retention::{Limits, orphans};
pub(super) use scrub::Scrub;

/// Maintenance of the whole catalog runs at this interval, and whenever the archive has grown by a fixed fraction of
/// its size limit.
const REVIEW: Duration = Duration::from_secs(60);
const REVIEWS_PER_LIMIT: u32 = 32;
/// How many objects of a full base backup are read back before an incremental backup is based on it.
const CHECKED_PARTS: usize = 64;
/// How many log objects are archived between two checks for objects to merge.
const MERGE_EVERY: u64 = 16;
/// The maximum number of record batches in one log object. Each object costs several round trips, so objects grow while
/// there is a backlog.
const MAX_STRETCHES: usize = 4;
/// Log objects keep growing only while an upload finishes within this time.
const QUICK_PUT: Duration = Duration::from_secs(1);
/// The polling interval during a backlog, when throttled writes rarely wake the archiver.
const BACKLOG_LOOK: Duration = Duration::from_millis(100);

pub(super) struct Shift<'a> {
    worker: &'a Worker,
    folder: OwnedFolder,
    /// The end of the archived log.
    end: Moment,
    /// The start of the restore window that extends to `end`.
    from: Option<Moment>,
    copying: Option<Copying>,
    files: Option<Files>,
    /// The master key of all objects needed to restore the latest state, once the running base backup has finished.
    key: Option<KeyId>,
    head: HeadKeeper,
    /// The count of archived objects at which to check for objects to merge next.
    merge_at: u64,
    unmergeable: BTreeSet<Name>,
    /// How many record batches the next log object may contain.
    stretches: usize,
    /// Whether the catalog includes the image objects that no manifest refers to.
    knows_orphans: bool,
    /// When the log was last flushed. `last_maintenance` is the time of the last maintenance run and the archive's size
    /// then.
    flushed: Instant,
    reviewed: (Instant, u64),
    /// When the last heartbeat was sent.
    heard: Instant,
}

impl<'a> Shift<'a> {
    pub(super) fn begin(worker: &'a Worker) -> Result<Self> {
        let commit_time = worker.host.commit_time();
        let folder = OwnedFolder::take(&worker.location, &worker.follower, worker.identity, commit_time)?;
        worker.status.lock().busy_since = Some(Instant::now());
        worker.host.note_folder(&folder.name)?;
        let OwnedFolder { store, catalog, .. } = &folder;
        store.clear_incoming()?;
        let (window, unfinished) = (catalog.windows().pop(), catalog.unfinished_base());
        let end = unfinished.map(|(_, end)| end).or(window.map(|window| window.to));
        let end = end.unwrap_or(Moment { lsn: worker.volume.vdl(), time: Time(0) });
        let files = catalog.of(Kind::Files).next_back().and_then(|name| store.get_json(name).ok());
        let mut newest =
            [Kind::Files, Kind::Base].into_iter().filter_map(|kind| catalog.of(kind).next_back());
        let is_current = |name: &Name| {
            name.kind == Kind::Base && unfinished.is_some() || store.has_current_key(name).unwrap_or(true)
        };
        let key = store.current_key()?.filter(|_| newest.all(is_current));
        let (from, now) =
            (window.filter(|window| window.to.lsn == end.lsn).map(|window| window.from), Instant::now());
        let mut shift = Self {
            worker,
            head: HeadKeeper::new(store.location.clone(), commit_time),
            folder,
            end,
            from,
            copying: None,
            merge_at: 0,
            unmergeable: BTreeSet::new(),
            stretches: 1,
            knows_orphans: false,
            files,
            key,
            flushed: now,
            reviewed: (now, 0),
            heard: now,
        };
        if let Some((name, _)) = unfinished {
            tracing::info!(parts_done = name.part, "resuming a base backup");
            shift.copy_from(name)?;
        }
        let flushed = shift.flush();
        // The store may be full, so free space even if the flush failed.
        if matches!(flushed, Err(ArchiveError::Store { .. })) && worker.location.directory().is_some() {
            let _in_vain = head::remove_others(&shift.folder.store, &[]);
        }
        flushed.and(shift.review(&worker.host.limits()))?;
        worker.host.note_caught_up();
        tracing::info!(archive = %shift.folder.store.location, up_to = %Position(shift.end.lsn), "archiving");
        Ok(shift)
    }

    /// Performs all work that is due. Returns how long to wait before the next call.
    pub(super) fn turn(&mut self, asked: &mut Vec<Asked>) -> Result<Duration> {
        let (limits, begun) = (self.worker.host.limits(), Instant::now());
        self.worker.renew_throttle();
        self.now()?;
        if self.key != self.folder.store.current_key()? {
            (self.key, self.copying) = (self.folder.store.current_key()?, None);
            self.renew()?;
        }
        if self.flushed.elapsed() >= limits.interval || self.has_backlog() {
            self.flush_if_changed()?;
        }
        if self.heard.elapsed() >= HEARTBEAT {
            self.send_heartbeat(false)?;
        }
        if self.reviewed.0.elapsed() >= review_interval(&limits)
            || self.folder.catalog.bytes()
                >= self.reviewed.1 + limits.size_bytes / u64::from(REVIEWS_PER_LIMIT)
        {
            self.review(&limits)?;
        }
        if self.from.is_none() || asked.iter().any(|(request, _)| matches!(request, Request::FullBase)) {
            self.begin_full_base()?;
        } else if asked.iter().any(|(request, _)| request.is_for_base()) {
            self.begin_base(&limits)?;
        }
        self.worker.is_copying.set(self.copying.is_some());
        self.copy_part(&limits)?;
        if self.from.is_some() {
            let are_writers_waiting = self.worker.volume.throttle_status().cause.is_some();
            self.head.turn(&limits, &self.folder.catalog, are_writers_waiting);
        }
        self.publish();
        self.answer(asked)?;
        let look = if self.has_backlog() {
            BACKLOG_LOOK.saturating_sub(begun.elapsed())
        } else {
            self.merge_log()?;
            self.scrub(&limits)?.min(LOOK)
        };
        Ok(match (&self.copying, self.from) {
            (_, None) => Duration::ZERO,
            // While an older base backup is usable, leave the storage nodes half of their time for other work.
            (Some(_), _) => begun.elapsed().min(look),
            (None, _) => limits.interval.saturating_sub(self.flushed.elapsed()).min(look),
        })
    }

    fn has_backlog(&self) -> bool {
        self.worker.follower.kept_bytes() >= STRETCH_BYTES
    }

    /// Archives the remaining log before the writer stops, including asynchronous commits.
    pub(super) fn finish(&mut self, stop: Stop) -> Result<()> {
        self.worker.follower.wait_for_appended()?;
        self.flush()?;
        if stop == Stop::Final {
            self.folder.put(Name { part: 1, ..self.name(Kind::Log) }, &[])?;
        }
        self.publish();
        self.send_heartbeat(stop != Stop::Resign)
    }

    fn send_heartbeat(&mut self, is_last: bool) -> Result<()> {
        let now = self.now()?;
        if now.lsn == self.end.lsn {
            self.end.time = Time(now.time_us);
        }
        self.heard = Instant::now();
        let heartbeat = Heartbeat { lsn: self.end.lsn.get(), time_us: self.end.time.0, is_last };
        self.folder.update(|owner| owner.heartbeat = heartbeat)
    }

    /// Responds to the pending requests that can be completed. No response is sent before a base backup exists to
    /// restore from.
    fn answer(&mut self, asked: &mut Vec<Asked>) -> Result<()> {
        let is_copying = self.copying.is_some();
        let is_due = |(request, _): &Asked| !(is_copying && request.is_for_base());
        if self.from.is_some() && asked.iter().any(is_due) {
            self.worker.follower.wait_for_appended()?;
            self.flush()?;
            self.publish();
        }
        while let (Some(at), Some(_)) = (asked.iter().position(is_due), self.from) {
            if let Request::Point(point) = &asked[at].0 {
                self.folder.put(self.name(Kind::Point), point.as_bytes())?;
                tracing::info!("restore point \"{point}\" created at {}", Position(self.end.lsn));
            }
            if matches!(asked[at].0, Request::Claim) {
                self.folder.update(|owner| owner.record.departure = None)?;
            }
            if matches!(asked[at].0, Request::Renew) {
                self.renew()?;
            }
            let _cancelled = asked.remove(at).1.send(Ok(self.end.lsn));
        }
        Ok(())
    }

    fn publish(&self) {
        let mut status = self.worker.status.lock();
        (status.restorable_from, status.archived) = (self.from, self.end);
        (status.bytes, status.error) = (self.folder.catalog.bytes(), None);
    }

    fn flush_if_changed(&mut self) -> Result<()> {
        let now = self.now()?;
        if now.lsn > self.end.lsn {
            return self.flush();
        }
        (self.flushed, self.end.time) = (Instant::now(), Time(now.time_us));
        self.keep_files()
    }

    /// Archives all durable log. If there are no new records, writes an empty log object to record that.
    fn flush(&mut self) -> Result<()> {
        self.flushed = Instant::now();
        let now = self.now()?;
        self.flush_to(now)?;
        self.keep_files()
    }

    /// Reads the clock, and records any clock jumps in the archived log.
    fn now(&mut self) -> Result<Stamp> {
        let (now, clock) = (self.worker.read_clock(), &self.worker.clock);
        let owed = || clock.borrow().owed();
        while let Some(stamp) = owed() {
            if stamp.lsn >= self.end.lsn {
                self.flush_to(stamp)?;
            }
            clock.borrow_mut().on_archived();
        }
        Ok(now)
    }

    /// Returns the latest clock reading that no unarchived clock jump precedes. Does not access the store.
    fn marked_now(&self) -> Stamp {
        let now = self.worker.read_clock();
        self.worker.clock.borrow().owed().unwrap_or(now)
    }

    fn flush_to(&mut self, stamp: Stamp) -> Result<()> {
        let (time, vdl) = (Time(stamp.time_us), stamp.lsn);
        loop {
            let begun = Instant::now();
            let Some(stretch) = self.next_records(vdl)? else {
                self.skip_to(vdl)?;
                continue;
            };
            let time = if stretch.upto == vdl { time } else { self.end.time };
            let name = Name { upto: stretch.upto, time, ..self.name(Kind::Log) };
            self.folder.put(name, &stretch.records)?;
            self.end = name.end();
            self.worker.pin.on_archived(name.upto);
            self.head.on_log(&stretch.records);
            self.worker.follower.forget(name.upto);
            self.worker.renew_throttle();
            let quick_bytes = if begun.elapsed() < QUICK_PUT { stretch.records.len() } else { 0 };
            self.stretches = (quick_bytes / STRETCH_BYTES * 2).clamp(1, MAX_STRETCHES);
            let mut status = self.worker.status.lock();
            status.archived_count += 1;
            status.busy_since = Some(Instant::now());
            status.last_archived = Some((name, Time::now()));
            if name.upto == vdl {
                return Ok(());
            }
        }
    }

    /// Returns the records for the next log object, or `None` if its first records are no longer available.
    fn next_records(&self, vdl: Lsn) -> Result<Option<Stretch>> {
        let Some(mut all) = self.worker.follower.records(self.end.lsn, vdl)? else { return Ok(None) };
        while all.upto < vdl
            && all.records.len() < self.stretches * STRETCH_BYTES
            && let Some(more) = self.worker.follower.records(all.upto, vdl)?
        {
            all.records.reserve_exact(more.records.len());
            all.records.extend(more.records);
            all.upto = more.upto;
        }
        Ok(Some(all))
    }

    /// Records a gap up to `vdl`, because the next records are no longer available anywhere.
    fn skip_to(&mut self, vdl: Lsn) -> Result<()> {
        self.folder.put(Name { upto: vdl, ..self.name(Kind::Gap) }, &[])?;
        tracing::warn!(
            after = %self.end,
            "records were gone before they were archived; later moments can be restored from the end of a new base backup on"
        );
        self.worker.status.lock().gap_count += 1;
        (self.end.lsn, self.from, self.copying) = (vdl, None, None);
        Ok(())
    }

    /// Performs at most one merge, so that new records are not delayed for long.
    fn merge_log(&mut self) -> Result<()> {
        let count = self.worker.status.lock().archived_count;
        if count < self.merge_at {
            return Ok(());
        }
        let Some((run, level)) = merge::next_run(&self.folder.catalog, &self.unmergeable) else {
            self.merge_at = count + MERGE_EVERY;
            return Ok(());
        };
        match merge::merge(&self.folder.store, &run, level).and_then(|merged| self.folder.put_merged(&merged))
        {
            Ok(()) => {}
            Err(conflict @ ArchiveError::Conflict(_)) => return Err(conflict),
            Err(error) => {
                tracing::warn!(%error, "some objects of the log are not merged");
                self.unmergeable.extend(run);
                self.merge_at = count + MERGE_EVERY;
            }
        }
        Ok(())
    }

    fn keep_files(&mut self) -> Result<()> {
        let files = self.worker.host.files();
        if self.files.as_ref() != Some(&files) {
            self.folder.put_json(self.name(Kind::Files), &files)?;
            self.files = Some(files);
        }
        Ok(())
    }

    /// See [`ArchiveRequest::Renew`].
    fn renew(&mut self) -> Result<()> {
        self.files = None;
        self.flush()?;
        self.begin_full_base()
    }

    fn begin_base(&mut self, limits: &Limits) -> Result<()> {
        if self.copying.is_some() {
            return Ok(());
        }
        // An incremental backup finds its changed pages in the archived log.
        self.flush_if_changed()?;
        let parts = self.pages_in_use()?.div_ceil(PART_PAGES);
        let name =
            Name { parent: limits.parent(&self.folder.catalog, parts, Time::now()), ..self.name(Kind::Base) };
        // After a key rotation, the old key must not be needed for longer than the retention time.
        let is_usable = name
            .parent_images(0)
            .is_some_and(|images| self.folder.store.has_current_key(&images).unwrap_or(false));
        if is_usable && self.unless_unreadable(self.is_parent_sound(&name))? {
            self.copy_from(name)
        } else {
            self.begin_full_base()
        }
    }

    fn is_parent_sound(&self, base: &Name) -> Result<bool> {
        let parent = base.full();
        let first = getrandom::u64().unwrap_or(0) % parent.part.max(1);
        let (store, parts) = (&self.folder.store, (first..parent.part).chain(0..first).take(CHECKED_PARTS));
        for read in ahead(&parts.collect::<Vec<_>>(), |part| store.get(&parent.images(*part))) {
            self.worker.status.lock().damaged_count +=
                u64::from(matches!(read, Err(ArchiveError::Damaged { .. })));
            read?;
        }
        // The catalog takes these names from the manifest, so list the store to check that the objects still exist.
        let listed = store.list_from(Kind::Images, parent.after)?;
        Ok(parent.possible_images().all(|images| listed.contains(&images)))
    }

    /// Turns a read error into the default value, so that the caller falls back from an incremental to a full base
    /// backup. Store errors from a bucket are passed on, because it may only be throttling.
    fn unless_unreadable<T: Default>(&self, read: Result<T>) -> Result<T> {
        read.or_else(|error| {
            if matches!(error, ArchiveError::Store { .. }) && self.folder.store.location.directory().is_none()
            {
                return Err(error);
            }
            tracing::error!(%error, "an incremental base backup is not possible; making a full one");
            Ok(T::default())
        })
    }

    /// Starts a full base backup unless one is running. Abandons a running incremental backup.
    fn begin_full_base(&mut self) -> Result<()> {
        match &self.copying {
            Some(copying) if copying.name.parent.is_none() => Ok(()),
            _ => self.copy_from(self.name(Kind::Base)),
        }
    }

    /// Starts or resumes a base backup at part `name.part`.
    fn copy_from(&mut self, name: Name) -> Result<()> {
        let (pages, OwnedFolder { store, catalog, .. }) = (self.pages_in_use()?, &self.folder);
        self.copying = match name.parent {
            None => Some(Copying::full(name, pages)),
            Some(_) => self.unless_unreadable(Copying::incremental(name, pages, store, catalog))?,
        };
        if self.copying.is_none() { self.begin_full_base() } else { Ok(()) }
    }

    fn pages_in_use(&self) -> Result<u64> {
        Ok(self.worker.host.pages_in_use(&self.worker.follower.read_pages(&[PageId::new(0)])?[0]))
    }

    fn copy_part(&mut self, limits: &Limits) -> Result<()> {
        let Some(copying) = &mut self.copying else { return Ok(()) };
        if !copying.is_scanned() {
            let goes_on = copying.scan(&self.folder.store, &self.folder.catalog);
            return if self.unless_unreadable(goes_on)? { Ok(()) } else { self.begin_full_base() };
        }
        let Some((name, content, highest)) =
            copying.next_part(&self.worker.follower, &self.folder.catalog)?
        else {
            return self.finish_base(limits);
        };
        // Archive the log first, so that a writer that resumes this backup has that log, and therefore these page
        // versions, in its history.
        if highest > self.end.lsn {
            self.flush()?;
        }
        self.folder.put(name, &content)
    }

    fn finish_base(&mut self, limits: &Limits) -> Result<()> {
        // Here the clock is read last, so that no commit in the pages is later than that time.
        let (upto, time) = (self.worker.volume.vdl(), Time::now());
        self.flush()?;
        let Some(copying) = self.copying.take() else { return Ok(()) };
        let (format_version, segment_pages) =
            (self.worker.host.format_version(), self.worker.follower.segment_pages());
        let (name, contents) =
            copying.finish(Manifest { format_version, segment_pages }, &self.folder.catalog);
        let name = Name { upto, time, ..name };
        self.folder.put_json(name, &contents)?;
        self.from.get_or_insert(name.end());
        self.review(limits)?;
        let (bytes, from) = (self.folder.catalog.base_bytes(&name), self.from.unwrap_or_default());
        tracing::info!(target: "event::backup", bytes, incremental = name.parent.is_some(), restorable_from = %from, "a base backup is done");
        if self.folder.catalog.bytes() > limits.size_bytes {
            tracing::warn!(
                bytes = self.folder.catalog.bytes(),
                "redoubt.archive_size is too small for this volume, and is exceeded"
            );
        }
        Ok(())
    }

    /// Deletes expired objects, and starts a base backup if one is due.
    fn review(&mut self, limits: &Limits) -> Result<()> {
        let checked = self.folder.check_listing();
        if matches!(checked, Ok(false)) {
            return Err(self
                .folder
                .store
                .location
                .failed("its log has changed unexpectedly, and is listed again"));
        }
        let expired = self.expire(limits).and_then(|()| self.folder.save_listing(self.name(Kind::Listing)));
        self.reviewed = (Instant::now(), self.folder.catalog.bytes());
        if limits.is_base_due(&self.folder.catalog, self.marked_now()) {
            self.begin_base(limits)?;
        }
        let error = match expired.and(checked).and(self.worker.scrub.borrow().outcome()) {
            Err(conflict @ ArchiveError::Conflict(_)) => return Err(conflict),
            reviewed => reviewed.err().map(|error| error.to_string()),
        };
        let mut status = self.worker.status.lock();
        if let (Some(error), None) = (&error, &status.review_error) {
            tracing::error!(error, "old objects cannot be deleted or read back; archiving goes on");
        }
        status.review_error = error;
        Ok(())
    }

    fn expire(&mut self, limits: &Limits) -> Result<()> {
        loop {
            let mut others: Vec<_> = self.copying.iter().map(|copying| copying.name).collect();
            if !orphans(&self.folder.catalog, &others).is_empty() {
                others.extend(holds::expire(&self.folder.store)?);
            }
            let unused = orphans(&self.folder.catalog, &others);
            self.folder.delete(&[unused, self.folder.garbage.clone()].concat())?;
            self.folder.garbage.clear();
            let expired = limits.expired(&self.folder.catalog, self.marked_now());
            if expired.is_empty() {
                return Ok(());
            }
            if !self.knows_orphans {
                self.folder.catalog.absorb(self.folder.store.list_kinds(&[Kind::Images])?);
                self.knows_orphans = true;
            }
            self.folder.delete(&expired)?;
            self.from = self.from.and(self.folder.catalog.windows().pop()).map(|window| window.from);
        }
    }

    /// Returns a new, unique object name positioned at the end of the archived log.
    fn name(&self, kind: Kind) -> Name {
        let serial = self.worker.serial.replace(self.worker.serial.get() + 1);
        let (Moment { lsn, time }, epoch) = (self.end, self.worker.volume.volume_epoch());
        Name { kind, after: lsn, upto: lsn, epoch, serial, part: 0, time, parent: None }
    }
}

fn review_interval(limits: &Limits) -> Duration {
    REVIEW.min(limits.retention / REVIEWS_PER_LIMIT)
}
