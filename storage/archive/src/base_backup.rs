//! Base backups. Each page is copied as of the time it is read, and the log written during the backup makes the copies
//! consistent. An incremental backup has a full backup as its parent, and stores only the pages that have changed since
//! that backup started.

use std::collections::BTreeMap;

use redoubt_client::LogFollower;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use serde::{Deserialize, Serialize};

use crate::catalog::ArchiveCatalog;
use crate::error::{Result, damaged_object_error};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::replay::records_above_lsn;
use crate::store::Store;

/// The number of pages in each part (page range) of a backup. Image object `n` holds the initialised pages of the range
/// that starts at `n * PAGES_PER_BACKUP_PART`.
pub(crate) const PAGES_PER_BACKUP_PART: u64 = 512;
/// The number of pages that are requested from the nodes at a time.
pub(crate) const PAGES_PER_READ: usize = 128;
/// The number of log objects scanned per iteration of the archiver.
const LOG_OBJECTS_PER_SCAN: usize = 16;

/// The format and geometry with which a restored volume is created.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The format version of the data directory.
    pub format_version: u32,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// Whether the volume is a branch's, whose backups omit the pages that it still reads from its origin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_inherited_pages: bool,
}

/// The content of an [`ObjectKind::BaseBackup`] object. Archive format 3 wrote only `manifest`.
#[derive(Serialize, Deserialize)]
pub(crate) struct BaseBackupContents {
    #[serde(flatten)]
    pub(crate) manifest: Manifest,
    /// The names and sizes of the backup's page image objects, including those of its parent backup.
    pub(crate) objects: Option<Vec<(ArchiveObjectName, u64)>>,
    /// For an incremental backup, the pages that it contains.
    pub(crate) changed: Option<PageSet>,
}

impl BaseBackupContents {
    /// Returns the names of the objects that hold the backup's page images, ordered by page range. Pages in a later
    /// object replace those in an earlier one.
    pub(crate) fn image_objects(&self, base: &ArchiveObjectName) -> Vec<ArchiveObjectName> {
        match &self.objects {
            Some(objects) => objects.iter().map(|(name, _)| *name).collect(),
            None => base.possible_image_objects().collect(),
        }
    }
}

/// A set of page numbers, stored as one bitmap for each range of `PAGES_PER_BACKUP_PART` pages that contains a page of
/// the set.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PageSet(BTreeMap<u64, [u64; PAGES_PER_BACKUP_PART as usize / 64]>);

impl PageSet {
    fn insert(&mut self, page: u64) {
        self.0.entry(page / PAGES_PER_BACKUP_PART).or_default()
            [(page % PAGES_PER_BACKUP_PART / 64) as usize] |= 1 << (page % 64);
    }

    fn contains(&self, page: u64) -> bool {
        let bitmap = self.0.get(&(page / PAGES_PER_BACKUP_PART));
        bitmap.is_some_and(|bitmap| {
            bitmap[(page % PAGES_PER_BACKUP_PART / 64) as usize] & 1 << (page % 64) != 0
        })
    }

    fn count(&self) -> u64 {
        self.0.values().flatten().map(|word| u64::from(word.count_ones())).sum()
    }
}

/// A base backup in progress.
pub(crate) struct RunningBackup {
    /// The backup's name, without its final end LSN and time. `name.part` is the number of page ranges read so far.
    pub(crate) name: ArchiveObjectName,
    /// The number of pages to copy. Pages added during the backup are fully covered by the log.
    page_count: u64,
    /// For an incremental backup, the pages changed between the start of its parent backup and `scanned_lsn`.
    changed_pages: Option<PageSet>,
    scanned_lsn: Lsn,
    /// The image objects that have been read, and whose upload has not begun.
    pub(crate) unsent_parts: Vec<(ArchiveObjectName, Vec<u8>)>,
    /// The highest LSN of the pages that have been read.
    pub(crate) highest_page_lsn: Lsn,
    /// For a branch, the LSN of its origin. Pages that have no later record are left out.
    origin_lsn: Option<Lsn>,
}

impl RunningBackup {
    pub(crate) fn full(name: ArchiveObjectName, page_count: u64) -> Self {
        Self {
            name,
            page_count,
            changed_pages: None,
            scanned_lsn: name.after_lsn,
            unsent_parts: Vec::new(),
            highest_page_lsn: Lsn::ZERO,
            origin_lsn: None,
        }
    }

    pub(crate) fn with_origin_lsn(self, origin_lsn: Option<Lsn>) -> Self {
        Self { origin_lsn, ..self }
    }

    /// Starts an incremental backup. Its set of changed pages starts as that of the previous incremental backup, or
    /// empty after a full backup. Returns `None` if that set is not available.
    pub(crate) fn incremental(
        name: ArchiveObjectName,
        page_count: u64,
        store: &Store,
        catalog: &ArchiveCatalog,
    ) -> Result<Option<Self>> {
        let newest = catalog
            .names_of_kind(ObjectKind::BaseBackup)
            .next_back()
            .filter(|base| Some(base.full_backup_id()) == name.parent_backup);
        let Some(newest) = newest else { return Ok(None) };
        let changed_pages = match newest.parent_backup {
            Some(_) => store.get_json::<BaseBackupContents>(newest)?.changed,
            None => Some(PageSet::default()),
        };
        Ok(changed_pages.is_some().then_some(Self {
            changed_pages,
            scanned_lsn: newest.after_lsn,
            ..Self::full(name, page_count)
        }))
    }

    /// Whether the scan of the archived log for changed pages has finished, so that the set of pages to copy is known.
    pub(crate) fn is_log_scan_complete(&self) -> bool {
        self.scanned_lsn >= self.name.after_lsn
    }

    /// Scans more of the log for changed pages. Returns whether the backup should stay incremental: false if the log
    /// has a gap, or if a third of the pages have changed. Freed pages count as changed, so that a large dropped table
    /// eventually leaves the archive. A branch's full backup would have no fewer pages, so a branch has no such limit.
    pub(crate) fn scan_for_changed_pages(&mut self, store: &Store, catalog: &ArchiveCatalog) -> Result<bool> {
        let (from, changed) = (self.scanned_lsn, self.changed_pages.get_or_insert_default());
        let is_needed =
            |log: &&ArchiveObjectName| log.after_lsn.max(from) < log.upto_lsn.min(self.name.after_lsn);
        let log: Vec<_> =
            catalog.contiguous_log_objects(from).filter(is_needed).take(LOG_OBJECTS_PER_SCAN).collect();
        for (name, content) in log.iter().zip(parallel_map(&log, |name| store.get(name))) {
            for record in records_above_lsn(name, &content?, self.scanned_lsn)? {
                changed.insert(record.page_id().get());
            }
            self.scanned_lsn = name.upto_lsn;
        }
        Ok(self.scanned_lsn > from && (self.origin_lsn.is_some() || changed.count() <= self.page_count / 3))
    }

    /// Adds the next image object to `unsent_parts`. Returns false if there is none.
    pub(crate) fn read_next_part(
        &mut self,
        follower: &LogFollower,
        catalog: &ArchiveCatalog,
    ) -> Result<bool> {
        let is_due =
            |part: &u64| self.has_part(*part) && !catalog.contains(&self.name.image_object_name(*part));
        let Some(part) = (self.name.part..self.part_count()).find(is_due) else { return Ok(false) };
        let is_wanted = |page: &u64| {
            self.changed_pages.as_ref().map_or(*page < self.page_count, |changed| changed.contains(*page))
        };
        let ids: Vec<_> = (part * PAGES_PER_BACKUP_PART..(part + 1) * PAGES_PER_BACKUP_PART)
            .filter(is_wanted)
            .map(PageId::new)
            .collect();
        let (content, highest) = read_page_images(follower, &ids, self.origin_lsn)?;
        self.name.part = part + 1;
        self.highest_page_lsn = self.highest_page_lsn.max(highest);
        self.unsent_parts.push((self.name.image_object_name(part), content));
        Ok(true)
    }

    /// Ends the base backup. Returns its name, which still lacks the end LSN and time, and the content of its manifest
    /// object.
    pub(crate) fn finish(
        self,
        manifest: Manifest,
        catalog: &ArchiveCatalog,
    ) -> (ArchiveObjectName, BaseBackupContents) {
        let name = ArchiveObjectName { part: self.part_count(), ..self.name };
        let objects = name
            .possible_image_objects()
            .filter(|images| images.parent_backup.is_none() || self.has_part(images.part));
        let objects = Some(objects.map(|images| (images, catalog.object_bytes(&images))).collect());
        (name, BaseBackupContents { manifest, objects, changed: self.changed_pages })
    }

    fn has_part(&self, part: u64) -> bool {
        self.changed_pages.as_ref().is_none_or(|changed| changed.0.contains_key(&part))
    }

    fn part_count(&self) -> u64 {
        let changed = self.changed_pages.iter().filter_map(|changed| changed.0.keys().next_back());
        changed
            .map(|part| part + 1)
            .fold(self.page_count.div_ceil(PAGES_PER_BACKUP_PART), u64::max)
            .max(self.name.full_base_backup().part)
    }
}

/// Reads the current versions of these pages, except those that have no record above `above`. Returns the content of an
/// image object and the highest page LSN in it.
pub(crate) fn read_page_images(
    follower: &LogFollower,
    ids: &[PageId],
    above: Option<Lsn>,
) -> Result<(Vec<u8>, Lsn)> {
    let is_wanted = |page: &Page| page.is_initialised() && Some(page.lsn()) > above;
    let (mut content, mut highest) = (Vec::with_capacity(ids.len() * PAGE_BYTES), Lsn::ZERO);
    for ids in ids.chunks(PAGES_PER_READ) {
        for mut page in follower.read_pages(ids)?.into_iter().filter(is_wanted) {
            highest = highest.max(page.lsn());
            page.set_checksum(page.page_id());
            content.extend_from_slice(page.bytes());
        }
    }
    Ok((content, highest))
}

/// Returns the page IDs in one part (page range) of a volume that uses `page_count` pages.
pub(crate) fn page_ids_of_part(part: u64, page_count: u64) -> Vec<PageId> {
    (part * PAGES_PER_BACKUP_PART..page_count.min((part + 1) * PAGES_PER_BACKUP_PART))
        .map(PageId::new)
        .collect()
}

/// Parses and verifies the pages in an image object. They are returned sealed, that is, in their stored form.
pub(crate) fn page_images(name: &ArchiveObjectName, content: &[u8]) -> impl Iterator<Item = Result<Page>> {
    let check = move |image| {
        let page = Page::from_slice(image).map_err(|error| damaged_object_error(name, error))?;
        page.verify(page.page_id()).map_err(|error| damaged_object_error(name, error))?;
        if page.page_id().get() / PAGES_PER_BACKUP_PART != name.part {
            return Err(damaged_object_error(name, format!("page {} does not belong there", page.page_id())));
        }
        Ok(page)
    };
    content.chunks(PAGE_BYTES).map(check)
}
