//! Computes the generated columns of a new row.

use crate::exec::Exec;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::slot::RowSlots;
use redoubt_version::Behavior;

/// Computes all generated columns of the new row.
#[inline]
pub(super) fn compute_generated<'a>(x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<()> {
    node.generated_columns.iter().try_for_each(|column| x.run(&column.program).map(drop))
}

/// Computes the generated columns of an updated row whose inputs are assigned, or may have been changed by a trigger.
/// The others keep their stored values, which can differ from what their functions return today.
#[inline]
pub(super) fn recompute_generated<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    old: RowSlots,
    assigned: &[(i16, Slot)],
) -> PgResult<()> {
    for column in &node.generated_columns {
        if node.operation != CommandType::Update && !Behavior::UpsertsKeepGeneratedColumns.is_enabled()
            || assigned.iter().any(|(attno, _)| column.inputs.contains(attno))
            || node.write_info.triggers.iter().any(|trigger| trigger.is_before_row(TriggerEvent::Update))
        {
            x.run(&column.program)?;
        } else {
            let at = column.attno as usize - 1;
            let value = x.get(old.column_slot(at)).clone();
            x.set(node.new_row.column_slot(at), value);
        }
    }
    Ok(())
}
