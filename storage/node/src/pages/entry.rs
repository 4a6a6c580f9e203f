//! A page store's index entries, and sorted lists of them. Index nodes, the journal and the table of applied LSNs all
//! use this list format.

use redoubt_page::Lsn;
use redoubt_page::put_varint;

use super::blob::{Blob, BlobRef, Encoding};

const MAGIC: &[u8] = b"RdLs";
/// The bit that follows the two encodings of an entry. It is set if the first blob is stored twice.
const TWIN_BIT: u8 = 1 << 4;

/// Entries of a page store's index or of its table of applied LSNs, in ascending key order. The key is a page number,
/// an index node number or a segment ID.
pub(super) type EntryList = Vec<(u64, PageEntry)>;

/// The index entry of one stored page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageEntry {
    pub(super) lsn: Lsn,
    /// The page's image, or `None` for a discarded page. In an inner index node, this is the child node.
    pub image: Option<BlobRef>,
    /// The log records to apply on top of the image, in order.
    pub delta: Option<BlobRef>,
}

impl PageEntry {
    /// Returns the page's LSN after its delta (the log records stored with its image) is applied. Returns `None` for a
    /// page stored in format version 1, which keeps the LSN only in the image.
    pub fn lsn(&self) -> Option<Lsn> {
        self.image.is_none_or(|image| image.encoding != Encoding::Version1Slot).then_some(self.lsn)
    }

    /// Returns a value that identifies the page's stored image and delta (later log records). Two page stores that hold
    /// the same image and delta return the same value.
    pub fn fingerprint(&self) -> (Lsn, [Option<u32>; 2]) {
        (self.lsn, [self.image, self.delta].map(|blob| blob.map(|blob| blob.checksum)))
    }

    /// Returns the size limit, in bytes, for the log records that may be stored as a delta on top of this page's image.
    pub fn max_delta_bytes(&self) -> usize {
        self.lsn().and(self.image).map_or(0, |image| usize::from(image.len) / 2)
    }

    /// Returns the references to the image and the delta, where present.
    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> + use<> {
        self.image.into_iter().chain(self.delta)
    }

    pub(super) fn from_blob_ref(blob: BlobRef) -> Self {
        Self { image: Some(blob), ..Self::default() }
    }

    pub(super) fn from_lsn(lsn: Lsn) -> Self {
        Self { lsn, ..Self::default() }
    }
}

pub(super) fn encode_list(list: &[(u64, PageEntry)]) -> Blob {
    let (mut out, mut last) = (MAGIC.to_vec(), 0);
    for (key, entry) in list {
        put_varint(&mut out, key - last);
        last = *key;
        put_varint(&mut out, entry.lsn.get());
        let bits = |blob: Option<BlobRef>| blob.map_or(0, |blob| blob.encoding as u8);
        let twin = if entry.image.is_some_and(|blob| blob.has_twin) { TWIN_BIT } else { 0 };
        out.push(bits(entry.image) | bits(entry.delta) << 2 | twin);
        for blob in entry.blobs() {
            put_varint(&mut out, blob.offset);
            out.extend_from_slice(&blob.len.to_le_bytes());
            out.extend_from_slice(&blob.checksum.to_le_bytes());
        }
    }
    Blob::plain(out)
}

pub(super) fn decode_list(bytes: &[u8]) -> Option<EntryList> {
    let (mut rest, mut list, mut key) = (bytes.strip_prefix(MAGIC)?, EntryList::new(), 0_u64);
    while !rest.is_empty() {
        key = key.checked_add(take_varint(&mut rest).filter(|step| *step > 0 || list.is_empty())?)?;
        let mut entry = PageEntry::from_lsn(Lsn::new(take_varint(&mut rest)?));
        let [bits] = take(&mut rest)?;
        let image = (&mut entry.image, bits & 3, bits & TWIN_BIT != 0);
        let delta = (&mut entry.delta, (bits & !TWIN_BIT) >> 2, false);
        for (blob, bits, has_twin) in [image, delta] {
            if bits != 0 {
                *blob = Some(BlobRef {
                    offset: take_varint(&mut rest)?,
                    len: u16::from_le_bytes(take(&mut rest)?),
                    checksum: u32::from_le_bytes(take(&mut rest)?),
                    encoding: Encoding::from_bits(bits)?,
                    has_twin,
                });
            }
        }
        list.push((key, entry));
    }
    Some(list)
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let [byte] = take(rest)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, others) = rest.split_first_chunk()?;
    *rest = others;
    Some(*first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_entry_list_round_trips_and_damaged_input_does_not_panic() {
        let blob =
            BlobRef { offset: u64::MAX, len: 9, checksum: 7, encoding: Encoding::Zstd, has_twin: false };
        let both = PageEntry { lsn: Lsn::MAX, image: Some(blob), delta: Some(blob) };
        let list = vec![
            (0, PageEntry::from_lsn(Lsn::new(3))),
            (1, PageEntry::from_blob_ref(BlobRef { has_twin: true, ..blob })),
            (u64::MAX, both),
        ];
        let bytes = encode_list(&list).bytes;
        assert_eq!(decode_list(&bytes).as_ref(), Some(&list));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0xff;
            assert_ne!(decode_list(&damaged).as_ref(), Some(&list));
            assert_ne!(decode_list(&bytes[..at]).as_ref(), Some(&list));
        }
    }
}
