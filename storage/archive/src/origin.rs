//! An origin is a point-in-time image of another volume, stored in a directory so that any page can be read without a
//! full restore. It consists of a base backup's image objects and the later log records, sorted into the same parts
//! (page ranges). A clone's origin is fixed. A standby's origin advances as log arrives.

mod cache;
pub(crate) mod head;
mod part;
mod persistence;
pub(crate) mod published;
mod recent;
mod source;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use redoubt_client::{BaseImageReader, VolumeError};
use redoubt_page::{Lsn, Page, PageId, apply};
use serde::{Deserialize, Serialize};

use crate::base_backup::{BaseBackupContents, Manifest, PAGES_PER_BACKUP_PART};
use crate::error::{ArchiveError, Result, damaged_object_error, missing_origin_error};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::pages::ScratchPages;
use crate::parallel::{parallel_map, run_beside};
use crate::point_in_time::Time;
use crate::replay::records_above_lsn;
use crate::restore::{Archive, CommitTimeFn, ProgressCallback, RestorePlan};
use crate::store::Store;
use crate::times::{timestamp_record_time, updated_last_commit_time};
pub use cache::CachedBaseImage;
use part::{PART_BYTES, PartContent};
use published::PublishedBaseImage;
use source::BaseImageSource;
pub use source::RetentionHoldRef;

/// How many bytes of log records an origin (a point-in-time image of a volume) buffers in memory before it saves them,
/// grouped by page range.
const MAX_UNSAVED_BYTES: usize = 64 << 20;
/// The maximum number of seconds by which a commit's time can plausibly precede the time of its log object. A record
/// with an older time is assumed not to be a commit, which avoids loading the record's page just to check whether it is
/// one.
const MAX_COMMIT_AGE_S: u64 = 365 * 86_400;

/// A point-in-time image of another volume, from which a clone or standby reads pages. Any thread may read pages; only
/// one at a time may advance or save it.
pub struct BaseImage {
    pub(crate) store: Store,
    /// The archive from which this point-in-time image reads the objects that are not in `store`.
    source: Option<BaseImageSource>,
    /// For an image of a branch, the branch's origin. It has the pages that this image lacks.
    inherited: Option<Box<BaseImage>>,
    state: Mutex<BaseImageState>,
}

/// The content of an [`ObjectKind::BaseImageIndex`] object: the list of objects that make up an origin (a point-in-time
/// image of a volume).
#[derive(Clone, Serialize, Deserialize)]
struct BaseImageIndex {
    manifest: Manifest,
    /// The base backup that this point-in-time image was built from.
    #[serde(default)]
    base: Option<ArchiveObjectName>,
    last_commit_us: Option<i64>,
    /// The time of the last commit, or of the last time mark (a record that dates changes made without a commit).
    #[serde(default)]
    last_change_us: Option<i64>,
    /// The archive objects that make up each page range. Those with its page images, if any, come first. Those with its
    /// log records follow, in log order.
    parts: BTreeMap<u64, Vec<ArchiveObjectName>>,
    /// The retention hold that keeps the archive's objects from expiring until this clone has fetched them all.
    #[serde(default)]
    held: Option<RetentionHoldRef>,
    /// Set instead of `held` if this point-in-time image is stored in the archive for several machines to read. The
    /// retention hold in `held` would be released once one machine had fetched all objects, while others might still
    /// need them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    published: Option<PublishedBaseImage>,
    /// The directory of [`BaseImage::inherited`]. The one in a head's checkpoint is not used, since a branch may move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inherited_from: Option<PathBuf>,
}

impl BaseImageIndex {
    /// Returns the index that describes a base backup with no log applied to it, and the backup's LSN.
    fn from_base_backup(archive: &Store, base: ArchiveObjectName) -> Result<(BaseImageIndex, Lsn)> {
        let (contents, mut parts) =
            (archive.get_json::<BaseBackupContents>(&base)?, BTreeMap::<_, Vec<_>>::new());
        contents
            .image_objects(&base)
            .into_iter()
            .for_each(|name| parts.entry(name.part).or_default().push(name));
        Ok((
            BaseImageIndex {
                manifest: contents.manifest,
                base: Some(base),
                last_commit_us: None,
                last_change_us: None,
                parts,
                held: None,
                published: None,
                inherited_from: None,
            },
            base.after_lsn,
        ))
    }

    fn objects(&self) -> impl Iterator<Item = ArchiveObjectName> {
        self.parts.values().flatten().copied()
    }

    fn volume_bytes(&self) -> u64 {
        self.parts.len() as u64 * PART_BYTES
    }

    /// Returns the newest index in a store, and its LSN.
    fn read_newest(store: &Store) -> Result<(BaseImageIndex, Lsn)> {
        let name = Self::newest_index_object(store)?;
        Ok((store.get_json(&name)?, name.upto_lsn))
    }

    /// Writes this index to `store` as the replacement for the newest index there. The new object is named with the
    /// same LSN and the next sequence number.
    fn write_as_newest(&self, store: &Store) -> Result<ArchiveObjectName> {
        let last = Self::newest_index_object(store)?;
        let name = ArchiveObjectName { part: last.part + 1, ..last };
        store.put_json(&name, self).map(|_| name)
    }

    fn newest_index_object(store: &Store) -> Result<ArchiveObjectName> {
        let newest = store.list_from_lsn(ObjectKind::BaseImageIndex, Lsn::ZERO)?.names().last().copied();
        newest.ok_or_else(|| store.location.store_error("its index is missing"))
    }
}

struct BaseImageState {
    index: BaseImageIndex,
    lsn: Lsn,
    /// For each part (page range), the log records that have not been saved in an object yet.
    unsaved_records: BTreeMap<u64, Vec<u8>>,
    /// The parts (page ranges) whose pages have been loaded into `pages`. Those pages are current as of `lsn`.
    loaded_page_ranges: BTreeSet<u64>,
    pages: ScratchPages,
    /// Page 0, if it has been read since the last log was applied.
    first_page: Option<Page>,
}

impl BaseImage {
    /// Creates an origin, a point-in-time image of the archived volume, in a new directory. The origin is independent
    /// of the archive, unless the plan was made with [`RestorePlan::with_on_demand_fetch`]. An on-demand origin uses an
    /// older base backup if the best one is missing an object. Call [`BaseImage::release_hold_of_abandoned_image`]
    /// before removing the directory, even after an error.
    ///
    /// # Errors
    /// When an object store fails, or the log is damaged. Images are checked when they are read.
    pub fn create(
        archive: &Archive,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        if plan.is_on_demand {
            let check = |base_image: &Self| base_image.read_page(PageId::new(0)).map(drop);
            return Self::create_verified_with_fallback(
                archive,
                plan.clone(),
                commit_time,
                directory,
                progress,
                check,
            );
        }
        Self::create_with_page_sorted_log_option(archive, plan, true, commit_time, directory, progress)
    }

    fn create_with_page_sorted_log_option(
        archive: &Archive,
        plan: &RestorePlan,
        uses_page_sorted_log: bool,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        let base = plan.best_base_backup();
        let must_encrypt = redoubt_crypto::is_encryption_enabled() && !archive.store.is_encrypted(&base)?;
        // Writers of format 3 do not respect retention holds.
        if plan.is_on_demand
            && !must_encrypt
            && archive.store.get_json::<BaseBackupContents>(&base)?.objects.is_some()
        {
            return Self::create_on_demand(
                archive,
                plan,
                uses_page_sorted_log,
                commit_time,
                directory,
                progress,
            );
        }
        if plan.is_on_demand {
            let reason = if must_encrypt { "is not encrypted" } else { "has an old format" };
            tracing::warn!("the base backup {reason}, so it is not read on demand");
        }
        let (store, source) =
            (Store::create(directory.to_owned().into())?, BaseImageSource::open(archive.location(), &base)?);
        let take = |(index, lsn): (BaseImageIndex, Lsn)| -> Result<_> {
            let objects: Vec<_> = index.objects().collect();
            match must_encrypt {
                true => parallel_map(&objects, |name| store.put(name, &source.get(name)?).map(drop))
                    .collect::<Result<()>>()?,
                false => source.link_or_copy(objects, &store)?,
            }
            Ok((index, lsn))
        };
        let start = match source.find_checkpoint(plan).filter(|_| uses_page_sorted_log).map(take) {
            Some(Ok(start)) => start,
            _ => take(BaseImageIndex::from_base_backup(&archive.store, base)?)?,
        };
        let base_image = Self::from_archived_index(archive, store, None, start, directory)?;
        base_image.advance_to_target(
            archive,
            plan,
            commit_time,
            |image| image.save_as_planned(plan).map(ControlFlow::Continue),
            progress,
        )?;
        base_image.save_as_planned(plan).map(|()| base_image)
    }

    /// Creates a temporary point-in-time image that reads from the archive and is not saved. If much log must be
    /// applied to reach the target, the image spills to `directory`.
    pub(crate) fn create_temporary(
        archive: &Archive,
        plan: &RestorePlan,
        uses_page_sorted_log: bool,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        let (store, source) = (
            Store::create(directory.to_owned().into())?,
            BaseImageSource::new(archive.store.clone(), &plan.best_base_backup()),
        );
        let find_sorted = || {
            recent::link_recent_image(archive, &source, plan, &store).or_else(|| source.find_checkpoint(plan))
        };
        let start = uses_page_sorted_log
            .then(find_sorted)
            .flatten()
            .map_or_else(|| BaseImageIndex::from_base_backup(&archive.store, plan.best_base_backup()), Ok)?;
        let linked = store.list_objects_of_kinds(&[ObjectKind::PageImages, ObjectKind::Changes])?;
        // A backtrack needs no check, because it reads all required pages before relying on them.
        let objects = plan
            .is_on_demand
            .then(|| Vec::from_iter(start.0.objects().filter(|name| !linked.contains(name))));
        let base_image = Self::from_archived_index(archive, store, Some(source), start, directory)?;
        let check = || {
            let mut checked = base_image.source.iter().zip(&objects);
            checked.try_for_each(|(source, objects)| source.check_objects(objects, &plan.best_base_backup()))
        };
        run_beside(check, || {
            base_image.advance_to_target(
                archive,
                plan,
                commit_time,
                |image| image.save_as_planned(plan).map(ControlFlow::Continue),
                progress,
            )
        })?;
        Ok(base_image)
    }

    /// Applies the archived log up to a restore plan's target. Calls `save` whenever the buffer of unsaved records is
    /// full, and ends early if that returns `Break`.
    fn advance_to_target(
        &self,
        archive: &Archive,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        save: impl Fn(&Self) -> Result<ControlFlow<()>>,
        progress: ProgressCallback<'_>,
    ) -> Result<()> {
        let (base, lsn) = (plan.best_base_backup(), self.lsn());
        let mut log = archive.required_log_objects(plan, &base);
        log.retain(|name| name.upto_lsn > lsn);
        for (done, content) in parallel_map(&log, |name| archive.store.get(name)).enumerate() {
            if self.apply_log(&log[done], &content?, commit_time, Some(plan))?.is_break() {
                break;
            }
            if self.is_save_due() && save(self)?.is_break() {
                break;
            }
            progress(done as u64, log.len() as u64);
        }
        Ok(())
    }

    /// Opens an origin (a point-in-time image of a volume) in its last saved state.
    ///
    /// # Errors
    /// When the directory has no origin, or its index is damaged.
    pub fn open(directory: &Path) -> Result<Self> {
        let store = Store::open(directory.to_owned().into())?;
        let (index, lsn) = BaseImageIndex::read_newest(&store)?;
        let source = index
            .published
            .as_ref()
            .map(PublishedBaseImage::open_source)
            .or(index.held.as_ref().map(RetentionHoldRef::open_source));
        Self::from_index(store, source.transpose()?, (index, lsn), directory)
    }

    /// Returns the LSN, always a consistency point, as of which this point-in-time image has the volume's pages.
    pub fn lsn(&self) -> Lsn {
        self.state.lock().lsn
    }

    /// Returns the format and geometry of the source volume.
    pub fn manifest(&self) -> Manifest {
        self.state.lock().index.manifest.clone()
    }

    /// Returns the time of the last commit, if there was one after the base backup.
    pub fn last_commit_time(&self) -> Option<Time> {
        self.state.lock().index.last_commit_us.map(Time)
    }

    /// Reads a page of this point-in-time image.
    ///
    /// # Errors
    /// When an object that covers the page is damaged, or the temporary file fails.
    pub fn read_page(&self, id: PageId) -> Result<Page> {
        let mut state = self.state.lock();
        // A new clone reads only this page, several times.
        if id == PageId::new(0) && !state.loaded_page_ranges.contains(&0) {
            let page =
                state.first_page.take().map_or_else(|| self.current_content(&state, 0)?.read_page(id), Ok)?;
            return Ok(state.first_page.insert(page).clone());
        }
        self.unpack_part(&mut state, id.get() / PAGES_PER_BACKUP_PART)?;
        state.pages.page_copy(id)
    }

    /// Returns the number of page ranges (parts) that this point-in-time image of a volume is divided into.
    pub(crate) fn part_count(&self) -> u64 {
        let state = self.state.lock();
        state.index.parts.keys().chain(state.unsaved_records.keys()).max().map_or(0, |last| last + 1)
    }

    /// Returns the pages of one part (page range) in their stored form, omitting those that were never written. The
    /// pages are not cached.
    pub(crate) fn read_part(&self, part: u64) -> Result<Vec<Page>> {
        self.assemble_current_part(&self.state.lock(), part)
    }

    /// Advances this point-in-time image by applying the next log records, which come from the archive object `name`.
    ///
    /// # Errors
    /// When the records do not apply to their pages. The origin must then be reopened.
    pub fn apply_log_records(
        &self,
        name: &ArchiveObjectName,
        content: &[u8],
        commit_time: CommitTimeFn,
    ) -> Result<()> {
        self.apply_log(name, content, commit_time, None).map(drop)
    }

    /// Whether this point-in-time image should be saved, because the log records that it holds only in memory have
    /// reached their size limit.
    pub fn is_save_due(&self) -> bool {
        self.state.lock().unsaved_records.values().map(Vec::len).sum::<usize>() >= MAX_UNSAVED_BYTES
    }

    /// Whether a read may have to fetch objects from an archive.
    fn reads_on_demand(&self) -> bool {
        self.source.is_some() || self.inherited.as_ref().is_some_and(|inherited| inherited.reads_on_demand())
    }

    fn log_failure(&self, error: &ArchiveError) {
        tracing::error!(origin = %self.store.location, %error, "an inherited page cannot be read");
    }

    /// Starts an image from one of an archive's base backups or checkpoints.
    fn from_archived_index(
        archive: &Archive,
        store: Store,
        source: Option<BaseImageSource>,
        (mut index, lsn): (BaseImageIndex, Lsn),
        scratch: &Path,
    ) -> Result<Self> {
        index.inherited_from =
            archive.origin_directory.clone().filter(|_| index.manifest.omits_inherited_pages);
        Self::from_index(store, source, (index, lsn), scratch)
    }

    fn from_index(
        store: Store,
        source: Option<BaseImageSource>,
        (index, lsn): (BaseImageIndex, Lsn),
        scratch: &Path,
    ) -> Result<Self> {
        let (unsaved_records, unpacked_parts, pages) =
            (BTreeMap::new(), BTreeSet::new(), ScratchPages::new(scratch)?);
        let open_inherited = || Self::open(index.inherited_from.as_ref().ok_or_else(missing_origin_error)?);
        Ok(Self {
            store,
            source,
            inherited: index.manifest.omits_inherited_pages.then(open_inherited).transpose()?.map(Box::new),
            state: Mutex::new(BaseImageState {
                index,
                lsn,
                unsaved_records,
                loaded_page_ranges: unpacked_parts,
                pages,
                first_page: None,
            }),
        })
    }

    /// Applies the whole mini-transactions of an archived log object, and returns `Break` at the restore plan's target.
    /// A page may already be newer than a record written during the base backup, because the backup copied pages while
    /// they were changing.
    fn apply_log(
        &self,
        name: &ArchiveObjectName,
        content: &[u8],
        commit_time: CommitTimeFn,
        plan: Option<&RestorePlan>,
    ) -> Result<ControlFlow<()>> {
        let (state, consistent) =
            (&mut *self.state.lock(), plan.map_or(Lsn::ZERO, |plan| plan.best_base_backup().upto_lsn));
        state.first_page = None;
        let is_beyond = |cpl, committed| plan.is_some_and(|plan| plan.is_beyond_target(cpl, committed));
        // Recognising a commit takes its page, which must then be kept current.
        let tracks_commits = plan.is_none_or(|plan| !plan.is_for_branch);
        for mtr in records_above_lsn(name, content, state.lsn)?
            .split_inclusive(|record| record.header().flags.is_cpl())
        {
            let (cpl, mut committed) = (mtr[mtr.len() - 1].lsn(), None);
            let marked = timestamp_record_time(mtr, commit_time).filter(|_| cpl > consistent);
            let may_matter = tracks_commits || is_beyond(cpl, Some(Time(i64::MAX)));
            for record in mtr.iter().filter(|_| may_matter && cpl > consistent && marked.is_none()) {
                if let Some((kind, time)) = commit_time(record)
                    && (is_beyond(cpl, Some(time))
                        || tracks_commits && name.time.duration_since(time).as_secs() < MAX_COMMIT_AGE_S)
                {
                    self.unpack_part(state, record.page_id().get() / PAGES_PER_BACKUP_PART)?;
                    committed = committed
                        .or((state.pages.page_mut(record.page_id())?.kind() == kind).then_some(time));
                }
            }
            if is_beyond(cpl, committed.or(marked)) {
                return Ok(ControlFlow::Break(()));
            }
            for record in mtr {
                let part = record.page_id().get() / PAGES_PER_BACKUP_PART;
                state.unsaved_records.entry(part).or_default().extend_from_slice(record.bytes());
                if state.loaded_page_ranges.contains(&part) {
                    apply(state.pages.page_mut(record.page_id())?, record)
                        .map_err(|error| damaged_object_error(name, error))?;
                }
            }
            state.lsn = cpl;
            let BaseImageIndex { last_commit_us, last_change_us, .. } = &mut state.index;
            for (last_us, time) in [(last_commit_us, committed), (last_change_us, committed.or(marked))] {
                *last_us = updated_last_commit_time(last_us.map(Time), time, name).map(|time| time.0);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn assemble_current_part(&self, state: &BaseImageState, part: u64) -> Result<Vec<Page>> {
        self.current_content(state, part)?.build_pages().collect()
    }

    fn current_content(&self, state: &BaseImageState, part: u64) -> Result<PartContent> {
        let objects = state.index.parts.get(&part).map_or(&[][..], Vec::as_slice);
        self.content_with_unsaved(
            part,
            objects,
            state.unsaved_records.get(&part).cloned().unwrap_or_default(),
        )
    }

    fn unpack_part(&self, state: &mut BaseImageState, part: u64) -> Result<()> {
        if !state.loaded_page_ranges.contains(&part) {
            self.assemble_current_part(state, part)?.iter().try_for_each(|page| state.pages.write(page))?;
            state.loaded_page_ranges.insert(part);
        }
        Ok(())
    }

    /// Reads a part's stored objects, and adds its `unsaved` log records.
    fn content_with_unsaved(
        &self,
        part: u64,
        objects: &[ArchiveObjectName],
        unsaved: Vec<u8>,
    ) -> Result<PartContent> {
        let mut content = self.read_part_content(part, objects)?;
        let name = ArchiveObjectName { kind: ObjectKind::Changes, part, ..ArchiveObjectName::default() };
        content.push(name, unsaved).map(|()| content)
    }

    /// Reads what the image inherits of a part, and then the part's own `objects`.
    fn read_part_content(&self, part: u64, objects: &[ArchiveObjectName]) -> Result<PartContent> {
        let mut content = match &self.inherited {
            Some(inherited) => {
                // The lock is not held during the read, so that several parts can load at once.
                let objects = inherited.state.lock().index.parts.get(&part).cloned().unwrap_or_default();
                inherited.read_part_content(part, &objects)?
            }
            None => PartContent::new(part),
        };
        for (name, bytes) in objects.iter().zip(self.read_objects(objects)?) {
            content.push(*name, bytes)?;
        }
        Ok(content)
    }
}

impl BaseImageReader for BaseImage {
    fn clone_lsn(&self) -> Lsn {
        self.lsn()
    }

    fn try_read_page(&self, page: PageId) -> Option<Page> {
        self.read_page(page).ok()
    }

    fn read_page(&self, page: PageId) -> std::result::Result<Page, VolumeError> {
        self.read_page(page)
            .inspect_err(|error| self.log_failure(error))
            .map_err(|error| volume_error(page, &error))
    }
}

fn volume_error(page: PageId, error: &ArchiveError) -> VolumeError {
    match error {
        ArchiveError::Damaged { .. } => {
            VolumeError::BaseImageDamaged(format!("could not read page {page} from the origin: {error}"))
        }
        _ => VolumeError::Unavailable(error.to_string()),
    }
}
