//! The saved listing: one object that names all older log objects, so that startup, cloning and backtracking need to
//! list only the newer ones. See README, rule 15.

use redoubt_page::Lsn;

use super::OwnedFolder;
use crate::catalog::ArchiveCatalog;
use crate::error::Result;
use crate::merge;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::store::Store;

const LISTED_OBJECT_KINDS: [ObjectKind; 2] = [ObjectKind::Log, ObjectKind::MergedObjectTimes];
/// The number of objects that one list request to a bucket returns.
const OBJECTS_PER_LIST_REQUEST: usize = 1000;
/// Controls how often the archive's saved list of older log objects is rewritten. That is due once the number of
/// unlisted objects reaches the listed count divided by this, or reaches `OBJECTS_PER_LIST_REQUEST`.
const LISTING_RESAVE_DIVISOR: usize = 8;
const MIN_OBJECTS_TO_UPDATE_LISTING: usize = 4;

/// Builds the archive's catalog of objects. The older log objects come from `saved`, a stored list of them, and the
/// newer objects from listing the store. Older page images that no base backup refers to are left out. Also returns
/// `saved` if it could be read.
pub(crate) fn load_catalog(
    store: &Store,
    saved: Option<ArchiveObjectName>,
) -> Result<(ArchiveCatalog, Option<ArchiveObjectName>)> {
    let mut catalog = store.catalog_from_manifests()?;
    let read =
        |name: ArchiveObjectName| Some((name, store.get_json::<Vec<(ArchiveObjectName, u64)>>(&name).ok()?));
    let (saved, objects) = saved.and_then(read).unzip();
    catalog.extend(objects.into_iter().flatten());
    for kind in LISTED_OBJECT_KINDS {
        catalog.merge_from(store.list_from_lsn(kind, saved.map_or(Lsn::ZERO, |saved| saved.after_lsn))?);
    }
    Ok((catalog, saved))
}

impl OwnedFolder {
    /// Saves a new listing (an archive object that names the older log objects) if one is due. The listing's own name
    /// takes its epoch and serial number from `name`.
    pub(crate) fn save_listing(&mut self, name: ArchiveObjectName) -> Result<()> {
        let Some(end) =
            merge::fully_merged_end_lsn(&self.catalog).filter(|_| self.garbage_objects.is_empty())
        else {
            return Ok(());
        };
        let objects = LISTED_OBJECT_KINDS
            .iter()
            .flat_map(|kind| self.catalog.names_of_kind(*kind))
            .filter(|name| name.after_lsn < end);
        let objects: Vec<_> = objects.map(|name| (*name, self.catalog.object_bytes(name))).collect();
        let saved = objects.iter().filter(|(name, _)| self.is_in_listing(name)).count();
        if objects.len() - saved
            < (saved / LISTING_RESAVE_DIVISOR).clamp(MIN_OBJECTS_TO_UPDATE_LISTING, OBJECTS_PER_LIST_REQUEST)
        {
            return Ok(());
        }
        self.confirm_ownership()?;
        self.store.delete(&Vec::from_iter(
            self.store.list_objects_of_kinds(&[ObjectKind::SavedListing])?.names().copied(),
        ))?;
        let name = ArchiveObjectName { after_lsn: end, upto_lsn: end, ..name };
        // A write that reports failure may still have taken effect.
        self.saved_listing = Some(name);
        self.store.put_json(&name, &objects)?;
        self.update_owner(|owner| owner.saved_listing = Some(name))
    }

    /// Compares a random range of the saved list of older log objects with the store's contents. If they differ,
    /// deletes the list and returns false.
    pub(crate) fn spot_check_saved_listing(&mut self) -> Result<bool> {
        let saved: Vec<ArchiveObjectName> = self
            .catalog
            .names_of_kind(ObjectKind::Log)
            .filter(|log| self.is_in_listing(log))
            .copied()
            .collect();
        // With chunks of half a list page, one request also reveals unexpected objects between the expected ones.
        let mut stretches = saved.chunks(OBJECTS_PER_LIST_REQUEST / 2);
        let lot = getrandom::u64().unwrap_or(0) as usize % stretches.len().max(1);
        let Some(expected) = stretches.nth(lot) else { return Ok(true) };
        let listed =
            self.store.list_limited(ObjectKind::Log, expected[0].after_lsn, OBJECTS_PER_LIST_REQUEST)?;
        let is_known =
            |log: &ArchiveObjectName| self.catalog.contains(log) || self.garbage_objects.contains(log);
        let mut is_right = listed.names().filter(|log| self.is_in_listing(log)).all(is_known);
        for log in expected.iter().filter(|log| !listed.contains(log)) {
            is_right = is_right && self.store.has_object(log)?;
        }
        if !is_right {
            self.invalidate_listing(expected)?;
        }
        Ok(is_right)
    }

    /// Deletes the archive folder's saved listing of older log objects if it covers any object in `changed`. Must be
    /// called before those objects are written or deleted.
    pub(super) fn invalidate_listing(&mut self, changed: &[ArchiveObjectName]) -> Result<()> {
        if changed.iter().any(|name| self.is_in_listing(name)) {
            self.store.delete(self.saved_listing.as_slice())?;
            self.saved_listing = None;
        }
        Ok(())
    }

    fn is_in_listing(&self, name: &ArchiveObjectName) -> bool {
        LISTED_OBJECT_KINDS.contains(&name.kind)
            && self.saved_listing.is_some_and(|listing| name.after_lsn < listing.after_lsn)
    }
}
