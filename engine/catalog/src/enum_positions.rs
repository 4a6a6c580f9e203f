//! Where the labels of an enum stand, for its values.
//!
//! A value holds its label's position, a float, and its OID, and values are ordered by that pair. They lie in rows, index
//! keys, stored trees and other sessions' plans, so a label keeps its pair for ever. The position is `enumsortorder` until
//! that is renumbered. From then on the positions are a row of `pg_seclabel`, under the type's OID and the class of labels.

use crate::index_oids as index;
use crate::rows::{CatalogRow, PgEnum, PgSeclabel};
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, EnumValue, Oid};

/// A label that shares its position leaves one part in so many of the room on the side where no more are expected.
const PARTS_OF_ROOM: u64 = 32;

impl CatalogView<'_> {
    /// Whether an enum's values hold other positions than `enumsortorder`.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn is_renumbered_enum(&self, type_oid: Oid) -> PgResult<bool> {
        Ok(!self.probe::<PgSeclabel>(index::SECLABEL_OBJECT, &key(type_oid))?.is_empty())
    }
}

/// That of a type's row in `pg_seclabel`.
pub(crate) fn key(type_oid: Oid) -> [Datum; 2] {
    [type_oid, PgEnum::CATALOG.oid].map(Datum::Oid)
}

/// The row for these members, which are in the order in which they were added.
pub(crate) fn to_row(type_oid: Oid, members: &[EnumValue]) -> PgSeclabel {
    let pairs = Vec::from_iter(members.iter().map(|member| format!("{}={}", member.oid, member.sort)));
    let (provider, label) = ("redoubt".into(), pairs.join(" ").into());
    PgSeclabel { objoid: type_oid, classoid: PgEnum::CATALOG.oid, objsubid: 0, provider, label }
}

/// The members in what was found under [`key`]; none if the type was never renumbered.
pub(crate) fn from_rows(rows: &[PgSeclabel]) -> PgResult<Vec<EnumValue>> {
    let read = |pair: &str| {
        let (oid, sort) = pair.split_once('=')?;
        Some(EnumValue { oid: oid.parse().ok()?, sort: sort.parse().ok()? })
    };
    let members: Option<_> = rows.iter().flat_map(|row| row.label.split(' ')).map(read).collect();
    members.ok_or_else(|| PgError::internal("the positions of an enum's labels are damaged"))
}

/// A number between two neighbours, if a float can hold one.
pub(crate) fn number_between(neighbours: [Option<f32>; 2]) -> Option<f32> {
    let number = match neighbours {
        [None, None] => 1.0,
        [None, Some(first)] => first - 1.0,
        [Some(last), None] => last + 1.0,
        [Some(low), Some(high)] => low.midpoint(high),
    };
    (!neighbours.contains(&Some(number))).then_some(number)
}

/// The pairs between two with no position between them, the best first. Labels tend to come in runs: if `ascends`, the next
/// is expected above this one.
pub(crate) fn pairs_between(
    low: EnumValue,
    high: EnumValue,
    ascends: bool,
) -> impl Iterator<Item = EnumValue> {
    // The OIDs of the higher position count on from those of the lower one.
    let (from, to) =
        (u64::from(low.oid), u64::from(high.oid) + (u64::from(low.sort < high.sort) << Oid::BITS));
    let room = to.saturating_sub(from);
    ((room / PARTS_OF_ROOM).max(1)..room).map(move |step| {
        let at = if ascends { from + step } else { to - step };
        EnumValue { oid: at as Oid, sort: if at >> Oid::BITS == 0 { low.sort } else { high.sort } }
    })
}
