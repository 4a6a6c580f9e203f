//! The decompressed objects of one part of an origin, from which each of its pages can be built on its own.

use redoubt_page::{PAGE_BYTES, Page, PageId, apply, decode_record_prefix, record_summaries};

use crate::base_backup::{PAGES_PER_BACKUP_PART, page_images};
use crate::error::{Result, damaged_object_error};
use crate::name::{ArchiveObjectName, ObjectKind};

/// The size of the pages of a full part.
pub(super) const PART_BYTES: u64 = PAGES_PER_BACKUP_PART * PAGE_BYTES as u64;

/// The images and the log records of a part's pages.
pub(super) struct PartContent {
    number: u64,
    objects: Vec<(ArchiveObjectName, Vec<u8>)>,
    sources_by_page: Vec<PageSources>,
}

/// A page's newest image, and its records from the later objects.
#[derive(Clone, Default)]
struct PageSources {
    image: Option<Position>,
    records: Vec<Position>,
}

/// An index into [`PartContent::objects`], and an offset in that object.
#[derive(Clone, Copy)]
struct Position {
    object: u32,
    offset: u32,
}

impl PartContent {
    pub(super) fn new(number: u64) -> Self {
        let sources_by_page = vec![PageSources::default(); PAGES_PER_BACKUP_PART as usize];
        Self { number, objects: Vec::new(), sources_by_page }
    }

    /// Adds an object that is newer than all so far. Its records' operations are checked only when they are applied.
    pub(super) fn push(&mut self, name: ArchiveObjectName, content: Vec<u8>) -> Result<()> {
        u32::try_from(content.len()).map_err(|_| damaged_object_error(&name, "it is too large"))?;
        let (object, mut offset) = (self.objects.len() as u32, 0);
        if name.kind == ObjectKind::PageImages {
            for page in page_images(&name, &content) {
                let id = page?.page_id();
                let misplaced = || damaged_object_error(&name, format!("page {id} does not belong there"));
                let at = self.index_of(id).ok_or_else(misplaced)?;
                self.sources_by_page[at] =
                    PageSources { image: Some(Position { object, offset }), records: Vec::new() };
                offset += PAGE_BYTES as u32;
            }
        } else {
            for record in record_summaries(&content) {
                // A pack also has the records of other parts.
                if let Some(at) = self.index_of(record.header.page_id) {
                    self.sources_by_page[at].records.push(Position { object, offset });
                }
                offset += record.len_bytes as u32;
            }
            if offset as usize != content.len() {
                return Err(damaged_object_error(&name, format!("the record at byte {offset} is invalid")));
            }
        }
        self.objects.push((name, content));
        Ok(())
    }

    /// Returns the memory that the objects and their positions take.
    pub(super) fn bytes(&self) -> u64 {
        let positions =
            self.sources_by_page.iter().map(|page| page.records.capacity() * size_of::<Position>());
        self.objects.iter().map(|(_, content)| content.len()).chain(positions).sum::<usize>() as u64
    }

    /// Builds a page in its stored form. Returns `None` if the part has neither an image nor a record for it.
    pub(super) fn build_page(&self, id: PageId) -> Result<Option<Page>> {
        let sources = self.index_of(id).map(|at| &self.sources_by_page[at]);
        let Some(PageSources { image, records }) = sources else { return Ok(None) };
        let mut page = match image.map(|position| self.bytes_from(position)) {
            Some((name, bytes)) => {
                Page::from_slice(&bytes[..PAGE_BYTES]).map_err(|error| damaged_object_error(name, error))?
            }
            None if records.is_empty() => return Ok(None),
            None => Page::never_written(id),
        };
        for (name, bytes) in records.iter().map(|position| self.bytes_from(*position)) {
            let (record, _) =
                decode_record_prefix(bytes).map_err(|error| damaged_object_error(name, error))?;
            apply(&mut page, &record).map_err(|error| damaged_object_error(name, error))?;
        }
        if !records.is_empty() {
            page.set_checksum(id);
        }
        Ok(Some(page))
    }

    /// Builds a page in the form in which it is read, without a checksum.
    pub(super) fn read_page(&self, id: PageId) -> Result<Page> {
        let Some(mut page) = self.build_page(id)? else { return Ok(Page::never_written(id)) };
        let (newest, _) = self.objects.last().expect("the page comes from an object");
        page.verify_and_clear_checksum(id).map_err(|error| damaged_object_error(newest, error))?;
        Ok(page)
    }

    /// Builds the pages in order, and omits those that were never written.
    pub(super) fn build_pages(&self) -> impl Iterator<Item = Result<Page>> {
        let first = self.number.saturating_mul(PAGES_PER_BACKUP_PART);
        let ids = (0..PAGES_PER_BACKUP_PART).map_while(move |at| PageId::try_new(first.checked_add(at)?));
        ids.filter_map(|id| self.build_page(id).transpose())
    }

    fn index_of(&self, id: PageId) -> Option<usize> {
        (id.get() / PAGES_PER_BACKUP_PART == self.number).then(|| (id.get() % PAGES_PER_BACKUP_PART) as usize)
    }

    fn bytes_from(&self, position: Position) -> (&ArchiveObjectName, &[u8]) {
        let (name, content) = &self.objects[position.object as usize];
        (name, &content[position.offset as usize..])
    }
}
