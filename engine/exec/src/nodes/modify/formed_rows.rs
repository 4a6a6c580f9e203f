//! COPY FROM rows that arrive already formed as heap tuples. Only the columns that indexes and constraints need are
//! decoded.

use super::TargetTable;
use super::bulk_insert::{as_tuple_ref, compute_insert_row, new_row_slots};
use crate::exec::Exec;
use crate::node::PlanState;
use crate::table::deform_into;
use redoubt_access::{begin_tuple, value};
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::modify::ModifyTable;

pub(super) struct CopyTupleCompleter<'a> {
    node: &'a ModifyTable,
    /// The columns that the input provides.
    provided_columns: Vec<(i16, Slot)>,
    indexed_columns: Vec<(i16, Slot)>,
    /// The columns that the input does not provide, which get their defaults.
    omitted_columns: Vec<(i16, Slot)>,
}

impl<'a> CopyTupleCompleter<'a> {
    /// Prepares to complete the heap tuples that COPY FROM supplies. `columns` are the table positions of the columns
    /// that the input provides.
    pub(super) fn new(node: &'a ModifyTable, columns: &[usize]) -> Self {
        CopyTupleCompleter {
            node,
            provided_columns: new_row_slots(node, |at| columns.contains(&at)),
            indexed_columns: new_row_slots(node, |at| node.is_column_indexed[at] && columns.contains(&at)),
            omitted_columns: new_row_slots(node, |at| {
                !node.write_info.desc.attrs[at].dropped && !columns.contains(&at)
            }),
        }
    }

    /// Adds the defaults to a tuple, checks it and writes it to `out`. Leaves its indexed columns in their slots.
    pub(super) fn complete_tuple(
        &self,
        x: &mut Exec<'a>,
        child: &mut PlanState,
        target: &TargetTable,
        tuple: &[u8],
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        let (node, desc, row) = (self.node, &target.table.desc, as_tuple_ref(tuple)?);
        if self.omitted_columns.is_empty() {
            tuple.clone_into(out);
        } else {
            // The parameters still belong to an earlier row, but no default depends on them.
            compute_insert_row(x, node, child, &mut Vec::new())?;
            begin_tuple(desc.len(), out)?;
            let (mut values, mut omitted) = (row.values(), self.omitted_columns.iter().peekable());
            for attno in 1..=desc.len() as i16 {
                let stored = values.next_stored_bytes()?;
                match omitted.next_if(|(of, _)| *of == attno) {
                    Some((_, slot)) => value::encode(x.get(*slot), out)?,
                    None => out.extend_from_slice(stored),
                }
            }
        }
        let is_missing =
            |(attno, slot): &(i16, Slot)| desc.attrs[*attno as usize - 1].not_null && x.get(*slot).is_null();
        if node.check_constraints.is_empty()
            && node.partition_check.is_none()
            && !self.omitted_columns.iter().any(is_missing)
        {
            return deform_into(row, desc, &self.indexed_columns, &mut x.frame);
        }
        deform_into(row, desc, &self.provided_columns, &mut x.frame)?;
        x.check_row(node, &target.table.table)
    }
}
