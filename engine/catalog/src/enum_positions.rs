//! The sort positions of enum labels, as stored in enum values.
//!
//! An enum value contains its label's position (a float) and OID, and values sort by that pair. Values are stored in
//! rows, index keys, stored query trees and other sessions' plans, so a label's pair can never change. The position
//! equals `enumsortorder` until that column is renumbered. After that, the positions are stored in a `pg_seclabel` row,
//! whose object is the type's OID and whose class is the OID of `pg_enum`.

use crate::index_oids as index;
use crate::rows::{CatalogRow, PgEnum, PgSeclabel};
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, EnumValue, Oid};

/// Controls the choice of OID for a new enum label that has the same sort position as a neighbor. OIDs then decide the
/// order of the two labels. The range of possible OIDs is divided by this number. Only that small share is left free on
/// the side of the new label where no further labels are expected.
const OID_GAP_DIVISOR: u64 = 32;

impl CatalogView<'_> {
    /// Whether an enum's labels were renumbered, so that the sort positions stored in values of the type differ from
    /// `enumsortorder`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_renumbered_enum(&self, type_oid: Oid) -> PgResult<bool> {
        Ok(!self.probe::<PgSeclabel>(index::SECLABEL_OBJECT, &positions_row_key(type_oid))?.is_empty())
    }
}

/// Returns the index key of the `pg_seclabel` row that stores the sort positions of an enum type's labels.
pub(crate) fn positions_row_key(type_oid: Oid) -> [Datum; 2] {
    [type_oid, PgEnum::CATALOG.oid].map(Datum::Oid)
}

/// Builds the `pg_seclabel` row that stores the sort positions of an enum type's labels. `members` lists the labels,
/// oldest first.
pub(crate) fn positions_to_row(type_oid: Oid, members: &[EnumValue]) -> PgSeclabel {
    let pairs = Vec::from_iter(members.iter().map(|member| format!("{}={}", member.oid, member.sort_order)));
    let (provider, label) = ("redoubt".into(), pairs.join(" ").into());
    PgSeclabel { objoid: type_oid, classoid: PgEnum::CATALOG.oid, objsubid: 0, provider, label }
}

/// Parses the sort positions of an enum's labels from the rows found under [`positions_row_key`]. The result is empty
/// if the type's labels were never renumbered.
pub(crate) fn positions_from_rows(rows: &[PgSeclabel]) -> PgResult<Vec<EnumValue>> {
    let read = |pair: &str| {
        let (oid, sort) = pair.split_once('=')?;
        Some(EnumValue { oid: oid.parse().ok()?, sort_order: sort.parse().ok()? })
    };
    let members: Option<_> = rows.iter().flat_map(|row| row.label.split(' ')).map(read).collect();
    members.ok_or_else(|| PgError::data_corrupted("the positions of an enum's labels are damaged"))
}

/// Returns a sort position between two neighbors, or `None` if a float cannot represent one.
pub(crate) fn sort_position_between(neighbours: [Option<f32>; 2]) -> Option<f32> {
    let number = match neighbours {
        [None, None] => 1.0,
        [None, Some(first)] => first - 1.0,
        [Some(last), None] => last + 1.0,
        [Some(low), Some(high)] => low.midpoint(high),
    };
    (!neighbours.contains(&Some(number))).then_some(number)
}

/// Returns candidate (sort position, OID) pairs, best first, for a new enum label that goes between `low` and `high`
/// when no sort position is free between them. Labels tend to be added in series, so room is left for the next one:
/// `ascends` means that it is expected to sort after the new label.
pub(crate) fn candidate_enum_values_between(
    low: EnumValue,
    high: EnumValue,
    ascends: bool,
) -> impl Iterator<Item = EnumValue> {
    // Treat the OIDs at the higher position as continuing after those at the lower position.
    let (from, to) = (
        u64::from(low.oid),
        u64::from(high.oid) + (u64::from(low.sort_order < high.sort_order) << Oid::BITS),
    );
    let room = to.saturating_sub(from);
    ((room / OID_GAP_DIVISOR).max(1)..room).map(move |step| {
        let at = if ascends { from + step } else { to - step };
        EnumValue {
            oid: at as Oid,
            sort_order: if at >> Oid::BITS == 0 { low.sort_order } else { high.sort_order },
        }
    })
}
