//! The archiver's work, from a listing of the store until something fails.

use std::time::{Duration, Instant};

use redoubt_client::STRETCH_BYTES;
use redoubt_page::{Lsn, PageId};
use serde::Serialize;

use super::{Asked, LOOK, Request, Worker};
use crate::Files;
use crate::base::{Copying, Manifest};
use crate::catalog::Catalog;
use crate::claim::claim;
use crate::error::{ArchiveError, Result};
use crate::moment::{Moment, Position, Time};
use crate::name::{Kind, Name};
use crate::origin::head::{self, HeadKeeper};
use crate::retention::{Limits, orphans};
use crate::store::Store;

/// The whole catalog is looked at this often, and whenever it has grown by a part of its limit.
const REVIEW: Duration = Duration::from_secs(60);
const REVIEWS_PER_LIMIT: u32 = 32;

pub(super) struct Shift<'a> {
    worker: &'a Worker,
    store: Store,
    catalog: Catalog,
    /// The end of the archived log.
    end: Moment,
    /// Where the window begins that reaches to there.
    from: Option<Moment>,
    copying: Option<Copying>,
    files: Option<Files>,
    head: HeadKeeper,
    /// When the log was last looked at, and the catalog, which had this size then.
    flushed: Instant,
    reviewed: (Instant, u64),
}

impl<'a> Shift<'a> {
    pub(super) fn begin(worker: &'a Worker) -> Result<Self> {
        let (folder, store, catalog) =
            claim(&worker.location, &worker.follower, worker.volume.volume_epoch())?;
        worker.host.note_folder(&folder);
        store.clear_incoming()?;
        let window = catalog.windows().pop();
        let end = window.map_or(Moment { lsn: worker.volume.vdl(), time: Time(0) }, |window| window.to);
        let files = catalog.of(Kind::Files).next_back().and_then(|name| store.get_json(name).ok());
        let (from, now) = (window.map(|window| window.from), Instant::now());
        let mut shift = Self {
            worker,
            head: HeadKeeper::new(store.location.clone(), worker.host.commit_time()),
            store,
            catalog,
            end,
            from,
            copying: None,
            files,
            flushed: now,
            reviewed: (now, 0),
        };
        shift.delete(&orphans(&shift.catalog))?;
        // First, as the store may be full.
        if worker.status.lock().error.is_some() {
            head::remove(&shift.store.location);
        }
        shift.review(&worker.host.limits())?;
        shift.flush()?;
        tracing::info!(archive = %shift.store.location, up_to = %Position(shift.end.lsn), "archiving");
        Ok(shift)
    }

    /// Does what is due. Returns how long the next turn can wait.
    pub(super) fn turn(&mut self, asked: &mut Vec<Asked>) -> Result<Duration> {
        let (limits, begun) = (self.worker.host.limits(), Instant::now());
        if self.flushed.elapsed() >= limits.interval || self.worker.follower.kept_bytes() >= STRETCH_BYTES {
            self.flush_if_changed()?;
        }
        if self.reviewed.0.elapsed() >= REVIEW.min(limits.retention / REVIEWS_PER_LIMIT)
            || self.catalog.bytes() >= self.reviewed.1 + limits.size_bytes / u64::from(REVIEWS_PER_LIMIT)
        {
            self.review(&limits)?;
        }
        if self.from.is_none() || asked.iter().any(|(request, _)| matches!(request, Request::Base)) {
            self.begin_base()?;
        }
        self.copy_part(&limits)?;
        self.head.turn(limits.head_lag_bytes, self.from.and(self.catalog.of(Kind::Base).next_back()));
        self.publish();
        self.answer(asked)?;
        Ok(match (&self.copying, self.from) {
            (_, None) => Duration::ZERO,
            // While an older base backup serves, the nodes have half of their time for others.
            (Some(_), _) => begun.elapsed().min(LOOK),
            (None, _) => limits.interval.saturating_sub(self.flushed.elapsed()).min(LOOK),
        })
    }

    /// The last turn. Commits that were answered without waiting belong to it.
    pub(super) fn finish(&mut self, is_final: bool) -> Result<()> {
        self.worker.follower.wait_for_appended()?;
        self.flush()?;
        if is_final { self.put(Name { part: 1, ..self.name(Kind::Log) }, &[]) } else { Ok(()) }
    }

    /// Nobody is answered before there is something to restore from.
    fn answer(&mut self, asked: &mut Vec<Asked>) -> Result<()> {
        let is_copying = self.copying.is_some();
        let is_due = |(request, _): &Asked| !(is_copying && matches!(request, Request::Base));
        if self.from.is_some() && asked.iter().any(is_due) {
            self.worker.follower.wait_for_appended()?;
            self.flush()?;
            self.publish();
        }
        while let (Some(at), Some(_)) = (asked.iter().position(is_due), self.from) {
            if let Request::Point(point) = &asked[at].0 {
                self.put(self.name(Kind::Point), point.as_bytes())?;
                tracing::info!("restore point \"{point}\" created at {}", Position(self.end.lsn));
            }
            let _cancelled = asked.remove(at).1.send(Ok(self.end.lsn));
        }
        Ok(())
    }

    fn publish(&self) {
        let mut status = self.worker.status.lock();
        (status.restorable_from, status.archived) = (self.from, self.end);
        (status.bytes, status.error) = (self.catalog.bytes(), None);
    }

    fn flush_if_changed(&mut self) -> Result<()> {
        let time = Time::now();
        if self.worker.volume.vdl() > self.end.lsn {
            return self.flush();
        }
        (self.flushed, self.end.time) = (Instant::now(), time);
        self.keep_files()
    }

    /// Archives all that is durable. If that is nothing new, an object without records says so.
    fn flush(&mut self) -> Result<()> {
        self.flushed = Instant::now();
        // The clock comes first: whatever was acknowledged before that time is at or below this VDL.
        let (time, vdl) = (Time::now(), self.worker.volume.vdl());
        loop {
            let Some(stretch) = self.worker.follower.records(self.end.lsn, vdl)? else {
                self.skip_to(vdl)?;
                continue;
            };
            let time = if stretch.upto == vdl { time } else { self.end.time };
            let name = Name { upto: stretch.upto, time, ..self.name(Kind::Log) };
            self.put(name, &stretch.records)?;
            self.end = name.end();
            self.head.on_log(stretch.records.len());
            self.worker.follower.forget(name.upto);
            let mut status = self.worker.status.lock();
            status.archived_count += 1;
            status.last_archived = Some((name, Time::now()));
            if name.upto == vdl {
                break;
            }
        }
        self.keep_files()
    }

    /// The records that would come next are nowhere any more.
    fn skip_to(&mut self, vdl: Lsn) -> Result<()> {
        self.put(Name { upto: vdl, ..self.name(Kind::Gap) }, &[])?;
        tracing::warn!(
            after = %self.end,
            "records were gone before they were archived; later moments can be restored from the end of a new base backup on"
        );
        self.worker.status.lock().gap_count += 1;
        (self.end.lsn, self.from, self.copying) = (vdl, None, None);
        self.delete(&orphans(&self.catalog))
    }

    fn keep_files(&mut self) -> Result<()> {
        let files = self.worker.host.files();
        if self.files.as_ref() != Some(&files) {
            self.put_json(self.name(Kind::Files), &files)?;
            self.files = Some(files);
        }
        Ok(())
    }

    fn begin_base(&mut self) -> Result<()> {
        if self.copying.is_none() {
            let first = self.worker.follower.read_pages(&[PageId::new(0)])?;
            let pages = 0..self.worker.host.pages_in_use(&first[0]);
            self.copying = Some(Copying { name: self.name(Kind::Base), pages });
        }
        Ok(())
    }

    fn copy_part(&mut self, limits: &Limits) -> Result<()> {
        let Some(copying) = &mut self.copying else { return Ok(()) };
        let (name, content) = copying.next_part(&self.worker.follower)?;
        let is_last = copying.pages.is_empty();
        self.put(name, &content)?;
        if is_last { self.finish_base(limits) } else { Ok(()) }
    }

    fn finish_base(&mut self, limits: &Limits) -> Result<()> {
        // Here the clock comes last: no commit in the pages is later than that time.
        let (upto, time) = (self.worker.volume.vdl(), Time::now());
        self.flush()?;
        let Some(copying) = self.copying.take() else { return Ok(()) };
        let name = Name { upto, time, ..copying.name };
        let format_version = self.worker.host.format_version();
        self.put_json(
            name,
            &Manifest { format_version, segment_pages: self.worker.follower.segment_pages() },
        )?;
        self.from.get_or_insert(name.end());
        self.head.on_base();
        self.review(limits)?;
        let (bytes, from) = (self.catalog.base_bytes(&name), self.from.unwrap_or_default());
        tracing::info!(bytes, restorable_from = %from, "a base backup is done");
        if self.catalog.bytes() > limits.size_bytes {
            tracing::warn!(
                bytes = self.catalog.bytes(),
                "redoubt.archive_size is too small for this volume, and is exceeded"
            );
        }
        Ok(())
    }

    /// Deletes what has expired, reads a sample back, and begins a base backup if it is time for one.
    fn review(&mut self, limits: &Limits) -> Result<()> {
        while let expired @ [_, ..] = &*limits.expired(&self.catalog, Time::now()) {
            self.delete(expired)?;
            self.from = self.from.and(self.catalog.windows().pop()).map(|window| window.from);
        }
        self.reviewed = (Instant::now(), self.catalog.bytes());
        if self.is_sample_damaged()? || limits.is_base_due(&self.catalog, Time::now()) {
            self.begin_base()?;
        }
        Ok(())
    }

    /// Reads back one of the objects that a restore of the present would need.
    fn is_sample_damaged(&self) -> Result<bool> {
        let Some(base) = self.catalog.of(Kind::Base).next_back() else { return Ok(false) };
        let log = self.catalog.log_from(base.after).filter(|log| log.upto > base.after);
        let log: Vec<_> = log.chain([base]).collect();
        let lot = getrandom::u64().unwrap_or(0);
        let name = match (lot % 2, lot / 2) {
            (0, lot) => base.images(lot % base.part.max(1)),
            (_, lot) => *log[lot as usize % log.len()],
        };
        match self.store.get(&name) {
            Err(error @ ArchiveError::Damaged { .. }) => {
                tracing::error!(%error, "making a new base backup; redoubt ctl backup verify tells what else is damaged");
                self.worker.status.lock().damaged_count += 1;
                Ok(true)
            }
            read => read.map(|_| false),
        }
    }

    /// A new name, at the end of the archived log.
    fn name(&self, kind: Kind) -> Name {
        let serial = self.worker.serial.replace(self.worker.serial.get() + 1);
        let (Moment { lsn, time }, epoch) = (self.end, self.worker.volume.volume_epoch());
        Name { kind, after: lsn, upto: lsn, epoch, serial, part: 0, time }
    }

    fn put(&mut self, name: Name, content: &[u8]) -> Result<()> {
        self.catalog.extend([(name, self.store.put(&name, content)?)]);
        Ok(())
    }

    fn put_json(&mut self, name: Name, content: &impl Serialize) -> Result<()> {
        self.catalog.extend([(name, self.store.put_json(&name, content)?)]);
        Ok(())
    }

    fn delete(&mut self, names: &[Name]) -> Result<()> {
        self.store.delete(names).map(|()| names.iter().for_each(|name| self.catalog.remove(name)))
    }
}
