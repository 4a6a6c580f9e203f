//! The format of row versions on heap pages.
//!
//! ```text
//!  0  xmin      u64   the inserting transaction; 0 after an aborted speculative insertion
//!  8  xmax      u64   the deleting or updating transaction; 0 if there is none
//! 16  command   u32   cmax if there is an xmax, else cmin, or a combo command ID for both
//! 20  ctid      u32 block, u16 slot of the version that replaced it; slot 0 if there is none
//! 26  infomask  u16
//! 28  natts     u16   number of stored columns; later columns have their missing value
//! 30  values, one after the other, see `value.rs`
//! ```

use redoubt_buffer::fields::{u16_at, u32_at, u64_at};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, TupleDesc};
use redoubt_txn::{CommandId, MvccHeader, RowCommandId, Xid};

use crate::value::{self, ValueReader};

/// The size of the tuple header, which precedes the values.
pub const HEADER_BYTES: usize = 30;
/// The most columns a row can have, PostgreSQL's `MaxTupleAttributeNumber`.
pub const MAX_COLUMNS: usize = 1664;

pub(crate) const XMAX_OFFSET: u16 = 8;
const COMMAND_OFFSET: usize = 16;
const CTID_OFFSET: usize = 20;
const INFOMASK_OFFSET: usize = 26;
const NATTS_OFFSET: usize = 28;

/// The location of a row version: its block and one-based slot, as in PostgreSQL's `ctid`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tid {
    /// The block number within the table.
    pub block: u32,
    /// The one-based slot within the block. Zero marks an invalid TID.
    pub slot: u16,
}

impl Tid {
    /// The TID that refers to no row.
    pub const INVALID: Self = Self { block: 0, slot: 0 };
    /// The `ctid` of a row version whose successor is in another partition.
    pub const MOVED_PARTITIONS: Self = Self { block: u32::MAX, slot: 0xfffd };

    /// Creates a TID from a block number and a slot.
    pub const fn new(block: u32, slot: u16) -> Self {
        Self { block, slot }
    }

    /// Whether this TID can refer to a row.
    pub const fn is_valid(self) -> bool {
        self.slot != 0 && self.block != u32::MAX
    }
}

impl std::fmt::Display for Tid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "({},{})", self.block, self.slot)
    }
}

/// Bits of a version's `infomask`.
pub(crate) mod mask {
    /// No index entry points to this version. It is reached through its HOT chain.
    pub(crate) const HEAP_ONLY: u16 = 1;
    /// The next version is heap-only and on the same page.
    pub(crate) const HOT_UPDATED: u16 = 2;
    /// The `xmax` transaction deleted the row or changed its key, which conflicts with FOR KEY SHARE.
    pub(crate) const KEYS_UPDATED: u16 = 4;
    /// This version was created by an update.
    pub(crate) const UPDATED: u16 = 8;
    /// Some values are TOAST pointers or are compressed.
    pub(crate) const HAS_EXTERNAL: u16 = 16;
    /// The command field is a combo command ID, because one transaction both inserted and deleted or updated this
    /// version.
    pub(crate) const COMBO_CID: u16 = 32;
    /// The transaction that created this version had locked the row's previous version. This only affects the system
    /// column `xmax`.
    pub(crate) const PRIOR_VERSION_LOCKED_BY_UPDATER: u16 = 64;
    /// Every snapshot sees the insertion of this version. The stored `xmin` serves only the system column.
    pub(crate) const FROZEN: u16 = 128;
}

/// A row version in memory.
#[derive(Clone, Copy, Debug)]
pub struct TupleRef<'a>(&'a [u8]);

impl<'a> TupleRef<'a> {
    /// Returns a view of `bytes`, or `None` if they are shorter than a header.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        (bytes.len() >= HEADER_BYTES).then_some(Self(bytes))
    }

    /// Returns the tuple's bytes, including the header.
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the transaction that inserted this version, or [`Xid::FROZEN`] if every snapshot sees that.
    #[inline]
    pub fn xmin(self) -> Xid {
        if self.has_flag(mask::FROZEN) { Xid::FROZEN } else { self.reported_xmin() }
    }

    /// Returns the value of the system column `xmin`, which names the inserting transaction even for a frozen row.
    #[inline]
    pub fn reported_xmin(self) -> Xid {
        Xid::new(u64_at(self.0, 0))
    }

    /// Returns the value of the system column `xmax`. This is [`TupleRef::xmax`] if that is set. Otherwise it is `xmin`
    /// if the transaction that created this version had locked the previous one. Clients rely on that second case to
    /// detect the rows that ON CONFLICT updated.
    pub fn reported_xmax(self) -> Xid {
        if !self.xmax().is_valid() && self.has_flag(mask::PRIOR_VERSION_LOCKED_BY_UPDATER) {
            self.xmin()
        } else {
            self.xmax()
        }
    }

    /// Returns the transaction that deleted or updated this version, or [`Xid::INVALID`].
    #[inline]
    pub fn xmax(self) -> Xid {
        Xid::new(u64_at(self.0, usize::from(XMAX_OFFSET)))
    }

    /// Returns the header fields that determine visibility.
    #[inline]
    pub fn mvcc_header(self) -> MvccHeader {
        let command =
            RowCommandId { number: u32_at(self.0, COMMAND_OFFSET), is_combo: self.has_flag(mask::COMBO_CID) };
        MvccHeader { xmin: self.xmin(), xmax: self.xmax(), command }
    }

    /// Returns the TID of the version that replaced this one, or [`Tid::INVALID`].
    #[inline]
    pub fn ctid(self) -> Tid {
        Tid { block: u32_at(self.0, CTID_OFFSET), slot: u16_at(self.0, CTID_OFFSET + 4) }
    }

    /// Returns the number of stored columns.
    #[inline]
    pub fn natts(self) -> usize {
        usize::from(u16_at(self.0, NATTS_OFFSET))
    }

    #[inline]
    pub(crate) fn infomask(self) -> u16 {
        u16_at(self.0, INFOMASK_OFFSET)
    }

    #[inline]
    pub(crate) fn has_flag(self, bit: u16) -> bool {
        self.infomask() & bit != 0
    }

    /// Returns a reader over the stored column values.
    #[inline]
    pub fn values(self) -> ValueReader<'a> {
        ValueReader::new(&self.0[HEADER_BYTES..])
    }
}

/// Encodes a row version into `out`, replacing its contents: a zeroed header, then the values. `values` must have one
/// value for each column of `desc`. Dropped columns are stored as NULL.
///
/// # Errors
/// `54011` for too many columns, `42804` if a value's type does not match its column; see also [`value::encode`].
pub fn form_tuple(desc: &TupleDesc, values: &[Datum], out: &mut Vec<u8>) -> PgResult<()> {
    assert_eq!(desc.len(), values.len(), "a row has a value for each column");
    begin_tuple(values.len(), out)?;
    desc.attrs.iter().zip(values).try_for_each(|(attr, value)| append_value(attr, value, out))
}

#[inline]
pub(crate) fn append_value(attr: &Attribute, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
    if !value.may_have_type(attr.type_oid) && !attr.dropped {
        let message =
            format!("column \"{}\" cannot store a value of kind {}", attr.name, value.variant_name());
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    value::encode(if attr.dropped { &Datum::Null } else { value }, out)
}

/// Resets `out` to the header of a row with `columns` values, which the caller then appends.
///
/// # Errors
/// `54011` for more than [`MAX_COLUMNS`].
pub fn begin_tuple(columns: usize, out: &mut Vec<u8>) -> PgResult<()> {
    if columns > MAX_COLUMNS {
        let message = format!("number of columns ({columns}) exceeds limit ({MAX_COLUMNS})");
        return Err(PgError::new(code::TOO_MANY_COLUMNS, message));
    }
    out.clear();
    out.resize(HEADER_BYTES, 0);
    out[NATTS_OFFSET..NATTS_OFFSET + 2].copy_from_slice(&(columns as u16).to_le_bytes());
    Ok(())
}

/// Decodes the first `upto` columns of a row version and appends them to `out`. Columns added after the version was
/// stored get their missing value, and dropped columns are NULL.
///
/// # Errors
/// `XX001` if the data is corrupt.
pub fn deform(tuple: TupleRef<'_>, desc: &TupleDesc, upto: usize, out: &mut Vec<Datum>) -> PgResult<()> {
    let mut values = tuple.values();
    let stored = tuple.natts();
    for (number, attr) in desc.attrs[..upto].iter().enumerate() {
        out.push(Datum::Null);
        let value = out.last_mut().expect("just pushed");
        if number >= stored {
            *value = attr.missing_value.clone().unwrap_or(Datum::Null);
        } else if attr.dropped {
            values.skip()?;
        } else {
            values.read_into(value)?;
            attr.convert_stored(value)?;
        }
    }
    Ok(())
}

/// Like [`deform`], but decodes only the columns for which `needed` is true, and returns NULL for the others. Appends
/// at most `needed.len()` values to `out`.
///
/// # Errors
/// `XX001` if the data is corrupt.
pub fn deform_needed_columns(
    tuple: TupleRef<'_>,
    desc: &TupleDesc,
    needed: &[bool],
    out: &mut Vec<Datum>,
) -> PgResult<()> {
    let mut values = tuple.values();
    let stored = tuple.natts();
    for (number, (attr, &needed)) in desc.attrs.iter().zip(needed).enumerate() {
        let is_stored = number < stored;
        out.push(if needed && !attr.dropped {
            let mut value =
                if is_stored { values.read()? } else { attr.missing_value.clone().unwrap_or(Datum::Null) };
            attr.convert_stored(&mut value)?;
            value
        } else {
            if is_stored {
                values.skip()?;
            }
            Datum::Null
        });
    }
    Ok(())
}

/// Sets or clears the flag that marks a row as having TOAST pointers or compressed values.
pub(crate) fn set_external_flag(tuple: &mut [u8], external: bool) {
    let infomask =
        u16_at(tuple, INFOMASK_OFFSET) & !mask::HAS_EXTERNAL | if external { mask::HAS_EXTERNAL } else { 0 };
    tuple[INFOMASK_OFFSET..INFOMASK_OFFSET + 2].copy_from_slice(&infomask.to_le_bytes());
}

/// Fills in the header of a version that is about to be stored.
pub(crate) fn init_header(tuple: &mut [u8], xmin: Xid, cmin: CommandId, infomask: u16) {
    let infomask = infomask | u16_at(tuple, INFOMASK_OFFSET) & mask::HAS_EXTERNAL;
    tuple[..8].copy_from_slice(&xmin.get().to_le_bytes());
    tuple[8..COMMAND_OFFSET].fill(0);
    tuple[COMMAND_OFFSET..CTID_OFFSET].copy_from_slice(&cmin.get().to_le_bytes());
    tuple[CTID_OFFSET..INFOMASK_OFFSET].fill(0);
    tuple[INFOMASK_OFFSET..INFOMASK_OFFSET + 2].copy_from_slice(&infomask.to_le_bytes());
}

/// Copies another version's header to a formed row, except for the number of columns.
pub(crate) fn copy_header(from: TupleRef<'_>, tuple: &mut [u8]) {
    tuple[..INFOMASK_OFFSET + 2].copy_from_slice(&from.bytes()[..INFOMASK_OFFSET + 2]);
}

/// Makes a copy of a row version look as it did before it was deleted or updated.
pub(crate) fn clear_xmax(tuple: &mut [u8]) {
    tuple[XMAX_OFFSET.into()..COMMAND_OFFSET].fill(0);
}

/// Removes a row version from its update chain, so that it can be copied to other storage with its MVCC header. The
/// copy is the root of a new chain. If the version was updated, the copy looks deleted until it is linked to its
/// successor.
pub(crate) fn detach_from_update_chain(tuple: &mut [u8]) {
    tuple[CTID_OFFSET..INFOMASK_OFFSET].fill(0);
    let ended = if u64_at(tuple, XMAX_OFFSET.into()) == 0 { 0 } else { mask::KEYS_UPDATED };
    let infomask = u16_at(tuple, INFOMASK_OFFSET) & (mask::UPDATED | mask::COMBO_CID | mask::FROZEN) | ended;
    tuple[INFOMASK_OFFSET..INFOMASK_OFFSET + 2].copy_from_slice(&infomask.to_le_bytes());
}

/// Encodes the header fields from xmax to infomask, which a delete or update overwrites.
pub(crate) fn encode_xmax_fields(xmax: Xid, command: RowCommandId, ctid: Tid, infomask: u16) -> [u8; 20] {
    let infomask = infomask & !mask::COMBO_CID | if command.is_combo { mask::COMBO_CID } else { 0 };
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&xmax.get().to_le_bytes());
    bytes[8..12].copy_from_slice(&command.number.to_le_bytes());
    bytes[12..16].copy_from_slice(&ctid.block.to_le_bytes());
    bytes[16..18].copy_from_slice(&ctid.slot.to_le_bytes());
    bytes[18..].copy_from_slice(&infomask.to_le_bytes());
    bytes
}
