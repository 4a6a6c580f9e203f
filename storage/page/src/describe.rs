//! Human-readable descriptions of records and pages, for inspecting a log or a page.

use alloc::format;
use alloc::string::String;
use core::fmt::Write;

use crate::op::{Op, PatchTarget};
use crate::page::Page;
use crate::record::RecordRef;

/// The number of leading bytes of an item that a description shows.
const PREVIEW_BYTES: usize = 16;

/// Describes a record, with one line for its header and one for each operation.
pub fn describe(record: &RecordRef<'_>) -> String {
    let header = record.header();
    let mut text = format!(
        "record {} page {} pg {} after pg {} page {} volume {}{} ({} bytes)",
        header.lsn,
        header.page_id,
        header.pg,
        header.prev_pg_lsn,
        header.prev_page_lsn,
        header.prev_volume_lsn,
        if header.flags.is_cpl() { " CPL" } else { "" },
        record.bytes().len(),
    );
    for op in record.ops() {
        text.push_str("\n  ");
        text.push_str(&describe_op(&op));
    }
    text
}

/// Describes one operation on one line.
pub fn describe_op(op: &Op<'_>) -> String {
    match *op {
        Op::Initialise { kind, special } => {
            format!("initialise kind {kind} special {}", format_hex_preview(special))
        }
        Op::InsertItem { slot, bytes, shifts_slots } => {
            format!("insert item slot {slot}{} {}", shift_suffix(shifts_slots), format_hex_preview(bytes))
        }
        Op::ReplaceItem { slot, bytes } => format!("replace item slot {slot} {}", format_hex_preview(bytes)),
        Op::DeleteItem { slot, shifts_slots: shift } => {
            format!("delete item slot {slot}{}", shift_suffix(shift))
        }
        Op::PatchBytes { target: PatchTarget::Slot(slot), offset, bytes } => {
            format!("patch slot {slot} at {offset} {}", format_hex_preview(bytes))
        }
        Op::PatchBytes { target: PatchTarget::Special, offset, bytes } => {
            format!("patch special at {offset} {}", format_hex_preview(bytes))
        }
        Op::TruncateItems { from_slot } => format!("truncate items from slot {from_slot}"),
        Op::Discard => String::from("discard"),
        Op::CopyItem { slot, source_slot, delta } => {
            format!("copy item slot {source_slot} to {slot} delta {}", format_hex_preview(delta))
        }
        Op::Compact => String::from("compact"),
        Op::FullImage { .. } => String::from("full image"),
        Op::CompressedImage { kind, checksum, frame } => {
            format!("compressed image kind {kind} checksum {checksum:08x} {} bytes", frame.len())
        }
    }
}

/// Describes a page, with one line for its header, one for the special area if there is one, and one for each slot.
pub fn describe_page(page: &Page) -> String {
    let mut text = format!("page {} lsn {}", page.page_id(), page.lsn());
    if !page.is_initialised() {
        text.push_str(" not initialised");
        return text;
    }
    // Writing to a string cannot fail.
    let _ = write!(
        text,
        " kind {} slots {} unused {} free {} reclaimable {}",
        page.kind(),
        page.slot_count(),
        page.unused_slot_count(),
        page.free_bytes(),
        page.reclaimable_free_bytes(),
    );
    if let Err(error) = page.validate() {
        let _ = write!(text, " DAMAGED: {error}");
    }
    if !page.special().is_empty() {
        let _ = write!(text, "\n  special {}", format_hex_preview(page.special()));
    }
    for slot in 0..page.slot_count() {
        let _ = match page.item(slot) {
            Some(item) => write!(text, "\n  slot {slot} {}", format_hex_preview(item)),
            None => write!(text, "\n  slot {slot} unused"),
        };
    }
    text
}

fn shift_suffix(shift: bool) -> &'static str {
    if shift { " shifting" } else { "" }
}

/// Formats the length of `bytes`, followed by the first few in hexadecimal.
fn format_hex_preview(bytes: &[u8]) -> String {
    let mut text = format!("{} bytes", bytes.len());
    for (at, byte) in bytes.iter().take(PREVIEW_BYTES).enumerate() {
        let _ = write!(text, "{}{byte:02x}", if at == 0 { " " } else { "" });
    }
    if bytes.len() > PREVIEW_BYTES {
        text.push_str("..");
    }
    text
}
