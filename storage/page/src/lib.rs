//! Pages, redo records, and the one function that applies records to pages.
//!
//! A page is 8 KiB, slotted, and byte-identical on every node that has applied the same records. A [`RecordRef`] is one
//! change to one page. It has a header that links it to its predecessors in the protection group, the page and the
//! volume, and one or more [`Op`]s from a fixed set. The writer, the storage nodes and the readers all change pages
//! only through [`apply_op`] ("the log is the database", Verbitski and others, SIGMOD 2017, section 3).
//!
//! This crate does not depend on heaps, B-trees, clocks, files, sockets or random numbers.
#![no_std]

extern crate alloc;

mod apply;
mod checksum;
pub mod compression;
mod delta;
mod describe;
pub mod filter;
mod ids;
mod image;
mod op;
mod page;
mod record;
mod varint;

pub use apply::{ApplyError, ApplyOutcome, apply, apply_op, set_lsn_after_record};
pub use checksum::page_checksum;
pub use delta::encode_delta;
pub use describe::{describe, describe_op, describe_page};
pub use ids::{Lsn, MembershipEpoch, PageId, PageKind, PgId, VolumeEpoch};
pub use image::{MAX_IMAGE_FRAME_BYTES, are_mostly_compressed_images, compress_image};
pub use op::{Op, Ops, OpsBuf, PatchTarget};
pub use page::{
    MAX_ITEM_BYTES, MAX_SPECIAL_BYTES, PAGE_BYTES, PAGE_HEADER_BYTES, PAGE_VERSION, Page, PageError,
    SLOT_BYTES,
};
pub use record::{
    MAX_MTR_BYTES, MAX_MTR_PAGES, MAX_OPS_BYTES, MAX_RECORD_BYTES, MAX_RECORD_HEADER_BYTES, RecordFlags,
    RecordHeader, RecordRef, RecordSummary, Records, decode_record, decode_record_prefix, encode_record,
    encoded_len, record_summaries, records,
};
pub use varint::{DecodeError, put_varint};
