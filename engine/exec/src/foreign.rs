//! What the executor asks of foreign data wrappers.

use redoubt_analyze::query::CommandType;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::Plan;
use redoubt_plan::foreign::RemoteStatement;
use redoubt_plan::node::Permission;

/// A scan of a foreign table.
pub struct ForeignRead<'a> {
    /// The table.
    pub relid: Oid,
    /// Whose privileges count; 0 is the current user.
    pub user: Oid,
    /// The statement that starts a scan of `postgres_fdw`. Without one, the open cursor is read further.
    pub statement: Option<RemoteStatement<'a>>,
    /// The command that changes the rows.
    pub target_of: Option<CommandType>,
}

/// How far a wrapper has come with a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ForeignProgress {
    /// There may be more rows.
    More,
    /// All rows have been delivered.
    Done,
    /// The remote server has run an UPDATE or DELETE that changed so many rows.
    Changed(usize),
}

/// The insertion, update or deletion of one row.
pub struct ForeignChange<'a> {
    /// The table.
    pub relid: Oid,
    /// As [`ForeignRead::user`].
    pub user: Oid,
    /// Which of the three.
    pub operation: CommandType,
    /// The row's remote `tableoid` and `ctid` as text. They are NULL for an insertion.
    pub place: [Datum; 2],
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
