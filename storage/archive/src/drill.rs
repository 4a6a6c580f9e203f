//! A drill reads the archive as a new machine would, and compares every page of one LSN with the running volume.
//!
//! Holding the read floor at that LSN for hours would fill the nodes' log. So the volume is read as it is. A page that has not
//! changed since must equal the archive's. One that has must come out of the archive's when the later log is applied to it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use redoubt_client::Volume;
use redoubt_page::{Lsn, Page, PageId, apply};

use crate::archiver::{Archiver, Request};
use crate::base::{PART_PAGES, READ_PAGES, pages_of};
use crate::error::{ArchiveError, Result, damaged};
use crate::location::Location;
use crate::moment::{Moment, Position, Time};
use crate::name::Kind;
use crate::origin::Origin;
use crate::pages::Pages;
use crate::replay::records_above;
use crate::restore::{Archive, CatalogSource, NO_FILES, Plan, Progress, Target};
use crate::store::{Store, check_room};
use crate::verify::describe_hole;

/// What a drill works with.
pub struct Drill<'a> {
    /// The volume, at its writer.
    pub volume: &'a Volume,
    /// Its archiver. Nothing that this remembers is believed.
    pub archiver: &'a Archiver,
    /// The volume's folder.
    pub folder: &'a Location,
    /// An empty directory for the log since the last base backup, and for the pages that change meanwhile.
    pub scratch: &'a Path,
    /// How many pages a volume has used, by its first page.
    pub pages_in_use: fn(&Page) -> u64,
}

/// What a drill has shown.
#[derive(Clone, Debug)]
pub struct Proof {
    /// A restore to here gives the volume's pages.
    pub at: Moment,
    /// How many were compared.
    pub pages: u64,
    /// What it has noticed of older moments, which it does not read.
    pub warnings: Vec<String>,
}

/// Pages that the volume has changed since the drill's LSN.
struct Changed {
    archived: Pages,
    /// The LSN and the checksum that each had in the volume.
    expected: BTreeMap<PageId, (Lsn, u64)>,
}

impl Drill<'_> {
    /// Proves the present. The archiver must have flushed up to `lsn`.
    ///
    /// # Errors
    /// `Damaged` or `Unsound` when the archive is at fault. Any other when that could not be told.
    pub fn run(&self, lsn: Lsn, progress: Progress<'_>) -> Result<Proof> {
        let (time, store) = (Time::now(), Store::open_afresh(self.folder.clone())?);
        let archive = Archive::in_store(store, CatalogSource::Store)?;
        let plan = archive.plan(&Target::Lsn(lsn)).map_err(|error| archive.unreachable(&error))?;
        match self.compare(&archive, &plan, progress) {
            Err(ArchiveError::Damaged { .. } | ArchiveError::Unsound(_)) if archive.has_expired(&plan)? => {
                Err(ArchiveError::Refused(
                    "its base backup has expired meanwhile; raise the archive's limits".into(),
                ))
            }
            pages => {
                let warnings = archive.catalog.holes().into_iter().map(describe_hole).collect();
                Ok(Proof { at: Moment { lsn, time }, pages: pages?, warnings })
            }
        }
    }

    fn compare(&self, archive: &Archive, plan: &Plan, progress: Progress<'_>) -> Result<u64> {
        plan.files.ok_or_else(|| ArchiveError::Unsound(NO_FILES.into()))?;
        archive.files(plan)?;
        let past = Origin::borrow(archive, plan, false, |_| None, self.scratch, progress)?;
        let (follower, page_count) =
            (self.volume.follow(0, || ()), (self.pages_in_use)(&past.page(PageId::new(0))?));
        let mut changed = Changed { archived: Pages::new(self.scratch)?, expected: BTreeMap::new() };
        let parts = past.part_count().max(page_count.div_ceil(PART_PAGES));
        for part in 0..parts {
            check_room(self.scratch).map_err(|error| ArchiveError::Scratch(error.to_string()))?;
            let mut archived: BTreeMap<_, _> =
                past.read_part(part)?.into_iter().map(|page| (page.page_id(), page)).collect();
            for ids in pages_of(part, page_count.max(1)).chunks(READ_PAGES) {
                for (id, mut present) in ids.iter().zip(follower.read_pages(ids)?) {
                    let mut archived = archived.remove(id).unwrap_or_else(|| Page::absent(*id));
                    archived.seal(*id);
                    present.seal(*id);
                    if present.lsn() > plan.upto {
                        changed.archived.write(&archived)?;
                        changed.expected.insert(*id, (present.lsn(), checksum(&present)));
                    } else if present.bytes() != archived.bytes() {
                        return Err(differs(*id, plan.upto));
                    }
                }
            }
            progress(part + 1, parts);
        }
        if !changed.expected.is_empty() {
            self.archiver.wait_for(Request::Flush)?;
            changed.compare(&Archive::in_store(archive.store.clone(), CatalogSource::Store)?, plan.upto)?;
        }
        Ok(page_count)
    }
}

impl Changed {
    /// Takes each page from `last` on to the version that the volume had.
    fn compare(mut self, archive: &Archive, mut last: Lsn) -> Result<()> {
        for name in archive.catalog.log_from(last) {
            if name.upto == last || self.expected.is_empty() {
                continue;
            }
            for record in records_above(name, &archive.store.get(name)?, last)? {
                let id = record.page_id();
                let Some(&(lsn, expected)) = self.expected.get(&id) else { continue };
                let page = self.archived.page(id)?;
                apply(page, &record).map_err(|error| damaged(name, error))?;
                if page.lsn() == lsn {
                    page.seal(id);
                    if checksum(page) != expected {
                        return Err(differs(id, lsn));
                    }
                    self.expected.remove(&id);
                }
            }
            last = name.upto;
        }
        self.expected.first_key_value().map_or(Ok(()), |(id, (lsn, _))| Err(differs(*id, *lsn)))
    }
}

impl Archive {
    fn unreachable(&self, refusal: &ArchiveError) -> ArchiveError {
        ArchiveError::Unsound(self.catalog.holes().pop().map_or_else(|| refusal.to_string(), describe_hole))
    }

    fn has_expired(&self, plan: &Plan) -> Result<bool> {
        Ok(self.store.list_kinds(&[Kind::Base])?.names().next().is_some_and(|oldest| *oldest > plan.base()))
    }
}

/// Not a CRC: that of a page which holds its own would say little.
fn checksum(sealed: &Page) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(sealed.bytes());
    hasher.finish()
}

fn differs(id: PageId, lsn: Lsn) -> ArchiveError {
    ArchiveError::Unsound(format!(
        "page {id} of the archive differs from the volume's at LSN {}",
        Position(lsn)
    ))
}
