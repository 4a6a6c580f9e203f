//! The encoding of the pages in a `TransferredPages` message.

use super::*;
use crate::stored_page::{MAX_STORED_PAGES_PER_MESSAGE, StoredBlob, StoredPage};

/// The flag that marks a stored page image or delta as compressed. It is a bit of the length field.
const COMPRESSED_FLAG: u16 = 1 << 15;
/// The minimum encoded size of a stored page: its ID, LSN and two lengths.
const MIN_STORED_PAGE_BYTES: usize = 20;

pub(super) fn write_stored_pages(w: &mut Encoder<'_>, pages: &[StoredPage]) {
    w.list_len(pages.len());
    for page in pages {
        w.u64(page.page.get());
        w.lsn(page.lsn);
        for blob in [&page.image, &page.delta] {
            let (bytes, is_compressed) =
                blob.as_ref().map_or((&[][..], false), |blob| (&blob.bytes[..], blob.is_compressed));
            assert!(bytes.len() <= PAGE_BYTES, "no blob is longer than a page");
            w.u16(bytes.len() as u16 | if is_compressed { COMPRESSED_FLAG } else { 0 });
            w.bytes(bytes);
        }
    }
}

pub(super) fn read_stored_pages(
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Vec<StoredPage>, DecodeError> {
    let count = r.list_len("stored pages", MIN_STORED_PAGE_BYTES)?;
    if count > MAX_STORED_PAGES_PER_MESSAGE {
        return Err(DecodeError::OutOfRange { field: "stored pages", value: count as u64 });
    }
    let page = |_| {
        Ok(StoredPage {
            page: read_page_id(r)?,
            lsn: r.lsn()?,
            image: read_blob(r, body)?,
            delta: read_blob(r, body)?,
        })
    };
    (0..count).map(page).collect()
}

fn read_blob(r: &mut Decoder<'_>, body: &SharedBytes) -> Result<Option<StoredBlob>, DecodeError> {
    let head = r.u16()?;
    let (start, len) = (r.position(), usize::from(head & !COMPRESSED_FLAG));
    if head == COMPRESSED_FLAG || len > PAGE_BYTES {
        return Err(DecodeError::OutOfRange { field: "blob length", value: head.into() });
    }
    r.take(len)?;
    Ok((len > 0).then(|| StoredBlob {
        bytes: body.slice(start..start + len),
        is_compressed: head & COMPRESSED_FLAG != 0,
    }))
}
