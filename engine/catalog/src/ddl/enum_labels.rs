//! Adds and renames the labels of enum types.

use super::{Ddl, EnumLabelPosition};
use crate::enum_positions::{self, candidate_enum_values_between, sort_position_between};
use crate::index_oids as index;
use crate::rows::{PgEnum, PgSeclabel};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, EnumValue, Oid};
use redoubt_version::is_built_in;

impl Ddl<'_> {
    pub(super) fn insert_label(&self, type_oid: Oid, oid: Oid, label: &str, position: f32) -> PgResult<()> {
        if label.len() > super::MAX_NAME_BYTES {
            return Err(PgError::new(code::INVALID_NAME, format!("invalid enum label \"{label}\""))
                .detail(format!("Labels must be {} bytes or less.", super::MAX_NAME_BYTES)));
        }
        self.insert(&PgEnum { oid, enumtypid: type_oid, enumsortorder: position, enumlabel: label.into() })?;
        Ok(())
    }

    /// Adds a label to an enum type.
    ///
    /// # Errors
    /// `42710` if the label exists, `22023` if the BEFORE or AFTER label does not, `54000` if no sort position is left
    /// at that point.
    pub fn add_enum_label(&self, type_oid: Oid, label: &str, place: EnumLabelPosition<'_>) -> PgResult<()> {
        let members = self.catalog_view().enum_members(type_oid)?;
        if members.iter().any(|member| &*member.enumlabel == label) {
            return Err(PgError::new(
                code::DUPLICATE_OBJECT,
                format!("enum label \"{label}\" already exists"),
            ));
        }
        let find = |neighbour: &str| {
            let at = members.iter().position(|member| &*member.enumlabel == neighbour);
            at.ok_or_else(|| {
                PgError::new(
                    code::INVALID_PARAMETER_VALUE,
                    format!("\"{neighbour}\" is not an existing enum label"),
                )
            })
        };
        // The new label goes before the member at this index.
        let at = match place {
            EnumLabelPosition::Last => members.len(),
            EnumLabelPosition::Before(neighbour) => find(neighbour)?,
            EnumLabelPosition::After(neighbour) => find(neighbour)? + 1,
        };
        let values = members.iter().map(|row| EnumValue { oid: row.oid, sort_order: row.enumsortorder });
        self.insert_label_at_index(type_oid, label, &Vec::from_iter(values), at)
    }

    fn insert_label_at_index(
        &self,
        type_oid: Oid,
        label: &str,
        values: &[EnumValue],
        at: usize,
    ) -> PgResult<()> {
        let (view, key) = (self.catalog_view(), enum_positions::positions_row_key(type_oid));
        let mut rows: Vec<PgEnum> = view.probe(index::ENUM_TYPE, &[Datum::Oid(type_oid)])?;
        rows.sort_by(|a, b| a.enumsortorder.total_cmp(&b.enumsortorder));
        let number = sort_position_between(neighbours(&rows, at).map(|row| Some(row?.enumsortorder)));
        let mut kept =
            enum_positions::positions_from_rows(&view.probe::<PgSeclabel>(index::SECLABEL_OBJECT, &key)?)?;
        if number.is_none() && kept.is_empty() {
            kept = values.to_vec();
            kept.sort_by_key(|member| member.oid);
        }
        let value = self.choose_enum_value(neighbours(values, at).map(|member| member.copied()), &kept)?;
        if !kept.is_empty() {
            // The `pg_enum` change below also invalidates the cached copy of this row.
            kept.push(value);
            self.remove_all::<PgSeclabel>(index::SECLABEL_OBJECT, &key)?;
            self.insert(&enum_positions::positions_to_row(type_oid, &kept))?;
        }
        if number.is_none() {
            self.renumber_labels(&rows)?;
        }
        self.insert_label(type_oid, value.oid, label, number.unwrap_or(at as f32 + 0.5))
    }

    /// Renames a label of an enum type.
    ///
    /// # Errors
    /// `22023` if the old label does not exist, `42710` if the new one does.
    pub fn rename_enum_label(&self, type_oid: Oid, from: &str, to: &str) -> PgResult<()> {
        let rows = self.find::<PgEnum>(index::ENUM_TYPE, &[Datum::Oid(type_oid)])?;
        let Some((id, row)) = rows.iter().find(|(_, row)| &*row.enumlabel == from) else {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("\"{from}\" is not an existing enum label"),
            ));
        };
        if rows.iter().any(|(_, row)| &*row.enumlabel == to) {
            return Err(PgError::new(code::DUPLICATE_OBJECT, format!("enum label \"{to}\" already exists")));
        }
        self.update(*id, row, &PgEnum { enumlabel: to.into(), ..row.clone() })
    }

    /// Allocates an OID for a label, skipping any OID that [`Ddl::choose_enum_value`] has already chosen out of
    /// sequence.
    pub(super) fn allocate_label_oid(&self) -> PgResult<Oid> {
        loop {
            let oid = self.allocate_oid()?;
            if self.is_free_label_oid(oid)? {
                return Ok(oid);
            }
        }
    }

    fn is_free_label_oid(&self, oid: Oid) -> PgResult<bool> {
        Ok(self.find::<PgEnum>(index::ENUM_OID, &[Datum::Oid(oid)])?.is_empty())
    }

    /// Chooses the sort position and OID of a new enum label that sorts between `neighbours`. `earlier` lists the
    /// positions and OIDs of the existing labels, oldest first.
    fn choose_enum_value(
        &self,
        neighbours: [Option<EnumValue>; 2],
        earlier: &[EnumValue],
    ) -> PgResult<EnumValue> {
        if let Some(sort_order) = sort_position_between(neighbours.map(|member| Some(member?.sort_order))) {
            return Ok(EnumValue { oid: self.allocate_label_oid()?, sort_order });
        }
        let turn = |oid: Oid| earlier.iter().position(|member| member.oid == oid);
        if let [Some(low), Some(high)] = neighbours {
            for pair in candidate_enum_values_between(low, high, turn(low.oid) > turn(high.oid)) {
                if !is_built_in(pair.oid) && turn(pair.oid).is_none() && self.is_free_label_oid(pair.oid)? {
                    return Ok(pair);
                }
            }
        }
        Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "too many enum labels were added at this position")
            .hint("Create a type with all the labels, and change the columns to it."))
    }

    /// Renumbers the labels' `enumsortorder` from 1. `rows` must be in sort order.
    fn renumber_labels(&self, rows: &[PgEnum]) -> PgResult<()> {
        let numbered = || rows.iter().enumerate().map(|(at, row)| (row, at as f32 + 1.0));
        // Updating in this order ensures that no two labels ever have the same number.
        let falling = numbered().filter(|(row, number)| *number < row.enumsortorder);
        let rising = numbered().rev().filter(|(row, number)| *number > row.enumsortorder);
        falling.chain(rising).try_for_each(|(row, number)| {
            self.update_by_oid::<PgEnum>(index::ENUM_OID, row.oid, |row| row.enumsortorder = number)
        })
    }
}

/// Returns the items before and after a new item inserted at index `at`.
fn neighbours<T>(items: &[T], at: usize) -> [Option<&T>; 2] {
    [at.checked_sub(1).and_then(|before| items.get(before)), items.get(at)]
}
