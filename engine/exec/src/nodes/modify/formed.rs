//! Rows of COPY FROM that come as the table stores them. Only what indexes and constraints need is decoded.

use super::Target;
use super::feed::{compute_row, slots_of, version};
use crate::exec::Exec;
use crate::node::PlanState;
use crate::table::deform_into;
use redoubt_access::{begin_tuple, value};
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::modify::ModifyTable;

pub(super) struct FormedRows<'a> {
    node: &'a ModifyTable,
    /// The columns that the rows have, and the indexed ones among them.
    given: Vec<(i16, Slot)>,
    indexed: Vec<(i16, Slot)>,
    /// The others, which get their defaults.
    omitted: Vec<(i16, Slot)>,
}

impl<'a> FormedRows<'a> {
    /// `columns` are the positions in the table of those that the rows have.
    pub(super) fn new(node: &'a ModifyTable, columns: &[usize]) -> Self {
        FormedRows {
            node,
            given: slots_of(node, |at| columns.contains(&at)),
            indexed: slots_of(node, |at| node.indexed[at] && columns.contains(&at)),
            omitted: slots_of(node, |at| !node.rules.desc.attrs[at].dropped && !columns.contains(&at)),
        }
    }

    /// Makes `out` the checked row with its defaults, and leaves its indexed columns in their slots.
    pub(super) fn complete(
        &self,
        x: &mut Exec<'a>,
        child: &mut PlanState,
        target: &Target,
        tuple: &[u8],
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        let (node, desc, row) = (self.node, &target.table.desc, version(tuple)?);
        if self.omitted.is_empty() {
            tuple.clone_into(out);
        } else {
            // The parameters are still an earlier row's, but no default depends on them.
            compute_row(x, node, child, &mut Vec::new())?;
            begin_tuple(desc.len(), out)?;
            let (mut values, mut omitted) = (row.values(), self.omitted.iter().peekable());
            for attno in 1..=desc.len() as i16 {
                let stored = values.raw()?;
                match omitted.next_if(|(of, _)| *of == attno) {
                    Some((_, slot)) => value::encode(x.get(*slot), out)?,
                    None => out.extend_from_slice(stored),
                }
            }
        }
        let is_missing =
            |(attno, slot): &(i16, Slot)| desc.attrs[*attno as usize - 1].not_null && x.get(*slot).is_null();
        if node.checks.is_empty() && node.partition.is_none() && !self.omitted.iter().any(is_missing) {
            return deform_into(row, desc, &self.indexed, &mut x.frame);
        }
        deform_into(row, desc, &self.given, &mut x.frame)?;
        x.check_row(node, &target.table.table)
    }
}
