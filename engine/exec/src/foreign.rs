//! What the executor asks of foreign data wrappers.

use redoubt_analyze::query::{CommandType, Expr, LockStrength, LockWait};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::Plan;
use redoubt_plan::node::Permission;

/// A scan of a foreign table.
pub struct ForeignRead<'a> {
    /// The table.
    pub relid: Oid,
    /// Whose privileges count; 0 is the current user.
    pub user: Oid,
    /// For each column, whether its values are needed.
    pub columns: Vec<bool>,
    /// Rows that fail one of these may be left out. The executor checks them all again.
    pub conditions: &'a [Expr],
    /// What the conditions call the table.
    pub range: usize,
    /// `$1` and so on.
    pub params: Vec<Option<Datum>>,
    /// How rows are to be locked.
    pub lock: Option<(LockStrength, LockWait)>,
    /// Rows are updated or deleted. Each has one more value then, the text for [`ForeignChange::place`].
    pub target_of: Option<CommandType>,
    /// The statement itself names the column `ctid`.
    pub shows_ctid: bool,
}

/// The insertion, update or deletion of one row.
pub struct ForeignChange<'a> {
    /// The table.
    pub relid: Oid,
    /// As [`ForeignRead::user`].
    pub user: Oid,
    /// Which of the three.
    pub operation: CommandType,
    /// How the wrapper finds the row.
    pub place: &'a str,
    /// The new row.
    pub row: &'a [Datum],
    /// For each column, whether it is written.
    pub written: Vec<bool>,
    /// ON CONFLICT DO NOTHING.
    pub ignores_conflicts: bool,
    /// The row comes from another partition.
    pub is_moving: bool,
    /// The row is needed as it has been stored.
    pub returns: bool,
}

/// The privileges by which a statement reaches a table: its own, or those of the table above that the statement names.
pub(crate) fn permission_for(plan: &Plan, range: usize) -> Option<&Permission> {
    let mut upwards = std::iter::successors(Some(range), |range| plan.ranges[*range].parent);
    upwards.find_map(|range| plan.permissions.iter().find(|permission| permission.range == range))
}
