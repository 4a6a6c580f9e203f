//! A reference model of a volume's expected content, and the options of the small test cluster.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use redoubt_client::{PendingRecord, Reservation, Volume};
use redoubt_embedded::{EmbeddedOptions, FailureAction};
use redoubt_node::ShardOptions;
use redoubt_page::{
    Lsn, MAX_IMAGE_FRAME_BYTES, Op, OpsBuf, Page, PageId, PageKind, apply_op, compress_image,
    set_lsn_after_record,
};

/// Options with small segments and chunks, so that a short test uses many of both.
pub fn small_options() -> EmbeddedOptions {
    EmbeddedOptions {
        segment_pages: 16,
        lsn_allocation_limit: 10_000,
        shard_options: ShardOptions {
            log_bytes: 8 << 20,
            chunk_bytes: 1 << 20,
            coalesce_threshold_chunks: 1,
            cached_pages: 8,
            cached_blocks: 2,
            tail_cache_bytes: 1024,
            prefetch_bytes: 1 << 20,
            cached_index_nodes: 4,
            scrub_period_ticks: 0,
            cipher: None,
        },
        on_failure: FailureAction::FailVolume,
        ..EmbeddedOptions::default()
    }
}

/// The expected pages: the newest version of each, as in the engine's memory, and every version by LSN.
#[derive(Clone, Default)]
pub struct Model {
    pub newest_pages: BTreeMap<PageId, Page>,
    pub versions: BTreeMap<PageId, BTreeMap<Lsn, Page>>,
    /// The pages changed by each mini-transaction, keyed by the LSN of its last record.
    pub pages_by_mtr: BTreeMap<Lsn, Vec<PageId>>,
}

impl Model {
    /// Appends one mini-transaction that puts this text into each of these pages, as a new first item.
    pub fn append_text(&mut self, volume: &Volume, pages: &[PageId], text: &[u8]) -> Lsn {
        self.append_texts(volume, pages, || text.to_vec())
    }

    /// Like `append_text`, but calls `text` for each page.
    pub fn append_texts(
        &mut self,
        volume: &Volume,
        pages: &[PageId],
        mut text: impl FnMut() -> Vec<u8>,
    ) -> Lsn {
        let highest = pages.iter().max().expect("a mini-transaction has a page");
        volume.ensure_groups_for_pages(*highest).expect("the volume grows");
        let records: Vec<PendingRecord> = pages.iter().map(|page| self.change_page(*page, &text())).collect();
        let bytes: usize = records.iter().map(|record| record.ops.len_bytes()).sum();
        let reservation = volume.reserve(records.len() as u32, bytes as u32).expect("there is room");
        self.append_records(volume, reservation, pages, records)
    }

    /// Like `append_text`, but uses the caller's reservation, and so never waits.
    pub fn append_reserved(
        &mut self,
        volume: &Volume,
        reservation: Reservation,
        pages: &[PageId],
        text: &[u8],
    ) -> Lsn {
        let records = pages.iter().map(|page| self.change_page(*page, text)).collect();
        self.append_records(volume, reservation, pages, records)
    }

    fn append_records(
        &mut self,
        volume: &Volume,
        reservation: Reservation,
        pages: &[PageId],
        mut records: Vec<PendingRecord>,
    ) -> Lsn {
        let mut changed = Vec::new();
        let appended = volume.append(reservation, &mut records, |at, lsn| changed.push((pages[at], lsn)));
        for (page, lsn) in changed {
            let image = self.newest_pages.get_mut(&page).expect("a changed page is known");
            set_lsn_after_record(image, lsn);
            self.versions.entry(page).or_default().insert(lsn, image.clone());
        }
        self.pages_by_mtr.insert(appended.cpl, pages.to_vec());
        appended.cpl
    }

    /// Fills a page anew with text that compresses by half, and appends it as a compressed image.
    pub fn load_page(&mut self, volume: &Volume, page: PageId) -> Lsn {
        volume.ensure_groups_for_pages(page).expect("the volume grows");
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let text = Vec::from_iter((0..6000).map(|at| b'a' + hasher.hash_one((page, at)) as u8 % 16));
        let mut record = self.change_page(page, &text);
        let buffer = &mut [0; MAX_IMAGE_FRAME_BYTES];
        record.ops.clear();
        record.ops.push(&compress_image(&self.newest_pages[&page], buffer).expect("it shrinks"));
        let reservation = volume.reserve(1, record.ops.len_bytes() as u32).expect("there is room");
        self.append_records(volume, reservation, &[page], vec![record])
    }

    /// Appends a mini-transaction that discards a page.
    pub fn discard(&mut self, volume: &Volume, page: PageId) -> Lsn {
        let mut ops = OpsBuf::new();
        ops.push(&Op::Discard);
        let reservation = volume.reserve(1, ops.len_bytes() as u32).expect("there is room");
        let lsn = volume
            .append(reservation, &mut [PendingRecord { page, prev_page_lsn: Lsn::ZERO, ops }], |_, _| {})
            .cpl;
        self.newest_pages.insert(page, Page::blank(page, lsn));
        self.versions.entry(page).or_default().insert(lsn, Page::blank(page, lsn));
        self.pages_by_mtr.insert(lsn, vec![page]);
        lsn
    }

    /// Changes a page in the model and returns the change's record.
    fn change_page(&mut self, page: PageId, text: &[u8]) -> PendingRecord {
        let image = self.newest_pages.entry(page).or_insert_with(|| Page::never_written(page));
        let mut ops = OpsBuf::new();
        let mut record = |op: Op<'_>, image: &mut Page| {
            apply_op(image, &op).expect("the operation fits");
            ops.push(&op);
        };
        let prev_page_lsn = image.lsn();
        if !image.is_initialised() || !image.fits(text.len()) {
            record(Op::Initialise { kind: PageKind::new(7), special: b"special" }, image);
        }
        record(Op::InsertItem { slot: 0, bytes: text, shifts_slots: true }, image);
        PendingRecord { page, prev_page_lsn, ops }
    }

    /// The page as of a read point.
    pub fn page_at(&self, page: PageId, at: Lsn) -> Page {
        let versions = self.versions.get(&page);
        let version = versions.and_then(|versions| versions.range(..=at).next_back());
        version.map_or_else(|| Page::never_written(page), |(_, image)| image.clone())
    }

    /// Checks every page as of a read point, reading it both singly and in one batch with all others.
    pub fn check_all(&self, volume: &Volume, at: Lsn) {
        let pages: Vec<PageId> = self.versions.keys().copied().collect();
        for (page, together) in pages.iter().zip(volume.read_pages(&pages, at)) {
            for read in [volume.read_page(*page, at), together] {
                let read = read.expect("the page can be read");
                assert!(read == self.page_at(*page, at), "page {page} as of {at} is not what it was");
            }
        }
    }

    /// Removes the page versions that are no longer needed for reads at or above `read_floor`.
    pub fn prune_old_versions(&mut self, read_floor: Lsn) {
        for versions in self.versions.values_mut() {
            if let Some((newest, _)) = versions.range(..=read_floor).next_back() {
                let newest = *newest;
                versions.retain(|lsn, _| *lsn >= newest);
            }
        }
    }

    /// Rolls the model back to its state after a crash that kept everything up to `vdl`.
    pub fn roll_back_to(&mut self, vdl: Lsn) {
        self.pages_by_mtr.retain(|cpl, _| *cpl <= vdl);
        for (page, versions) in &mut self.versions {
            versions.retain(|lsn, _| *lsn <= vdl);
            let newest = versions.values().next_back().cloned();
            self.newest_pages.insert(*page, newest.unwrap_or_else(|| Page::never_written(*page)));
        }
    }
}
