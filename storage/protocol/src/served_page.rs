//! The encoding of a page in a read response: either a checksummed image, or a base image plus log records for the
//! client to apply.

use alloc::boxed::Box;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId, apply, records};

/// A function that decompresses a zstd frame and returns the decompressed length, or `None` if the frame is damaged or
/// expands to more than a page.
pub type DecompressFn = fn(&[u8], &mut [u8; PAGE_BYTES]) -> Option<usize>;

/// A page as a base image plus records, which the client assembles.
#[derive(Clone, Copy, Debug)]
pub struct PageParts<'a> {
    /// The page's LSN after all records are applied.
    pub lsn: Lsn,
    /// The checksummed base image, compressed.
    pub image: &'a [u8],
    /// The older of the log records to apply to the page's stored image, compressed. May be empty.
    pub compressed_records: &'a [u8],
    /// The page's log records that follow those in `compressed_records`. They are not compressed.
    pub records: &'a [u8],
}

impl<'a> PageParts<'a> {
    /// Encodes the page as its base image plus log records. Returns `None` unless the result is shorter than a page,
    /// because only the length distinguishes this form from a whole page image.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let length = |part: &[u8]| u16::try_from(part.len()).ok().map(u16::to_le_bytes);
        let (lsn, lengths) =
            (self.lsn.get().to_le_bytes(), [length(self.image)?, length(self.compressed_records)?]);
        let mut bytes =
            [&[0; 4][..], &lsn, lengths.as_flattened(), self.image, self.compressed_records, self.records]
                .concat();
        let (checksum, rest) = bytes.split_first_chunk_mut()?;
        *checksum = crc32fast::hash(rest).to_le_bytes();
        (bytes.len() < PAGE_BYTES).then_some(bytes)
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (_, rest) = bytes
            .split_first_chunk()
            .filter(|(checksum, rest)| **checksum == crc32fast::hash(rest).to_le_bytes())?;
        let (lsn, rest) = rest.split_first_chunk()?;
        let (image_bytes, rest) = rest.split_first_chunk()?;
        let (compressed_bytes, rest) = rest.split_first_chunk()?;
        let (image, rest) = rest.split_at_checked(u16::from_le_bytes(*image_bytes).into())?;
        let (compressed_records, records) =
            rest.split_at_checked(u16::from_le_bytes(*compressed_bytes).into())?;
        Some(Self { lsn: Lsn::new(u64::from_le_bytes(*lsn)), image, compressed_records, records })
    }

    fn assemble_page(&self, decompress: DecompressFn) -> Option<Page> {
        let mut image = Box::new([0; PAGE_BYTES]);
        decompress(self.image, &mut image).filter(|bytes| *bytes == PAGE_BYTES)?;
        let mut page = verify_page(Page::from_box(image))?;
        let mut apply_all = |bytes: &[u8]| {
            records(bytes).try_for_each(|record| apply(&mut page, &record.ok()?).ok().map(drop))
        };
        if !self.compressed_records.is_empty() {
            let mut plain = [0; PAGE_BYTES];
            let length = decompress(self.compressed_records, &mut plain)?;
            apply_all(plain.get(..length)?)?;
        }
        apply_all(self.records)?;
        (page.lsn() == self.lsn).then_some(page)
    }
}

/// Decodes and verifies the page in a read response. Returns `None` if it is damaged, or is not the `expected` page.
pub fn decode_served_page(expected: Option<PageId>, bytes: &[u8], decompress: DecompressFn) -> Option<Page> {
    let page = match bytes.len() {
        PAGE_BYTES => verify_page(Page::from_slice(bytes).ok()?),
        _ => PageParts::decode(bytes)?.assemble_page(decompress),
    };
    page.filter(|page| expected.is_none_or(|id| page.page_id() == id))
}

fn verify_page(mut page: Page) -> Option<Page> {
    page.verify_and_clear_checksum(page.page_id()).ok().map(|()| page)
}
