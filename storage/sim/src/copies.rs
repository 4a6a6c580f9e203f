//! Checks that no node ever deletes the last good copy of a page, or of an acknowledged record that a page needs.
//!
//! An *audit* reads copies of all disks, and finds the pages that can no longer be built from any image and the records
//! in any log. Only an injected fault may add to those, so there is an audit before and after every such fault.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use redoubt_crash_sim::{CrashSimPages, CrashSimStorage};
use redoubt_io::{Storage, block_on};
use redoubt_node::Inspector;
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{Lsn, PageId};

use crate::world::World;

/// What the disks still have.
#[derive(Default)]
struct Copies {
    /// The LSN of each page's newest intact image. It is zero if a store knows that the page has none yet.
    images: BTreeMap<PageId, Lsn>,
    /// The intact records that their own node has not given up yet.
    records: BTreeSet<Lsn>,
}

impl World {
    /// Opens a copy of each page store of a host that can be opened, including those that were replaced.
    pub(crate) fn open_stores(
        &self,
        host: usize,
        disk: &CrashSimStorage,
    ) -> Vec<(String, PageStore<CrashSimPages>)> {
        let options =
            StoreOptions { cipher: self.host_states[host].host.options().cipher, ..Default::default() };
        let open = |name: String| {
            let id = u64::from_str_radix(name.strip_prefix("pages/node-")?.rsplit('-').next()?, 16).ok()?;
            let device = block_on(disk.open_pages(&name)).ok()?;
            Some((name, block_on(PageStore::open(device, id, options)).ok()?))
        };
        block_on(disk.list_names()).expect("a copy has no faults").into_iter().filter_map(open).collect()
    }

    /// Injects a fault into a disk, and notes the pages that it destroys.
    pub(crate) fn audit_around(&mut self, fault: impl FnOnce(&mut World)) {
        self.assert_no_last_copy_deleted();
        fault(self);
        self.is_audited |= self.is_beyond_promise;
        self.note_lost_pages();
    }

    /// Notes the pages that the fault that was just injected has destroyed.
    pub(crate) fn note_lost_pages(&mut self) {
        if self.is_audited {
            let lost = self.pages_without_copy();
            self.lost_pages.extend(lost);
        }
    }

    /// Asserts that every page without a good copy lost its last one to an injected fault.
    pub(crate) fn assert_no_last_copy_deleted(&mut self) {
        if self.is_audited {
            self.coverage.count_event("disks audited");
            let deleted = &self.pages_without_copy() - &self.lost_pages;
            assert!(deleted.is_empty(), "the nodes have deleted the last good copy of pages {deleted:?}");
        }
    }

    fn pages_without_copy(&self) -> BTreeSet<PageId> {
        let mut copies = Copies::default();
        (0..self.host_states.len()).for_each(|host| self.add_copies_of_host(host, &mut copies));
        let can_be_built = |page: &PageId| {
            let Some(image) = copies.images.get(page) else { return false };
            self.ground_truth
                .acknowledged_lsns_of(*page)
                .all(|lsn| lsn <= *image || copies.records.contains(&lsn))
        };
        let all = 0..u64::from(self.config.group_count) * self.config.segment_pages;
        all.map(PageId::new).filter(|page| !can_be_built(page)).collect()
    }

    fn add_copies_of_host(&self, host: usize, copies: &mut Copies) {
        let disk = self.host_states[host].host.disk().durable_copy();
        let segments = self.segments_on_host(host);
        let mut lowest_applied = BTreeMap::new();
        for (_, store) in self.open_stores(host, &disk) {
            for pg in BTreeSet::from_iter(segments.iter().map(|address| address.pg)) {
                let own =
                    || segments.iter().filter(|address| address.pg == pg).map(|address| address.segment);
                let applied = own().map(|segment| store.applied_lsn(segment)).max().unwrap_or_default();
                let lowest = lowest_applied.entry(pg).or_insert(applied);
                *lowest = applied.min(*lowest);
                if own().any(|segment| store.is_log_only(segment)) {
                    continue;
                }
                for page in self.geometry.page_range_of_group(pg).map(PageId::new) {
                    let Ok(image) = block_on(store.read(page)) else { continue };
                    let newest = copies.images.entry(page).or_default();
                    *newest = image.map_or(Lsn::ZERO, |image| image.lsn()).max(*newest);
                }
            }
        }
        let cipher = self.host_states[host].host.options().cipher;
        let Ok(inspector) = block_on(Inspector::open(Rc::new(disk), cipher)) else { return };
        for (page, lsn) in block_on(inspector.intact_records()).expect("a copy has no faults") {
            if lowest_applied.get(&self.geometry.pg_of(page)).is_some_and(|applied| lsn > *applied) {
                copies.records.insert(lsn);
            }
        }
    }
}
