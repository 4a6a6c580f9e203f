//! The executor's requests to foreign data wrappers.

use redoubt_analyze::query::{ColumnType, CommandType, PastTable};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::Plan;
use redoubt_plan::foreign::RemoteStatement;
use redoubt_plan::node::RequiredPrivileges;

/// A scan of a foreign table.
pub struct ForeignScanRequest<'a> {
    /// The plan that the scan belongs to, or `None` for a query of the planner.
    pub plan: Option<&'a Plan>,
    /// The foreign table's OID.
    pub relid: Oid,
    /// The user whose privileges apply. 0 means the current user.
    pub user: Oid,
    /// The remote statement that starts a `postgres_fdw` scan. If `None`, the scan continues with its open cursor.
    pub statement: Option<RemoteStatement<'a>>,
    /// The command that changes the scanned rows, if the table is the statement's target.
    pub modifying_command: Option<CommandType>,
    /// Set if the scan reads the past. `relid` is then 0.
    pub past: Option<PastScan<'a>>,
}

/// A scan of one or more tables at a moment of the past. Its rows arrive as values, not as text.
pub struct PastScan<'a> {
    /// The first table.
    pub table: &'a PastTable,
    /// The types of the remote query's columns.
    pub column_types: Vec<ColumnType>,
}

/// A scan's hold on its remote cursor, with the cursor's number. The wrapper keeps a weak reference, and closes the
/// cursor once the scan has dropped this one.
pub type RemoteCursor = std::sync::Arc<u64>;

/// The state of a foreign scan after a fetch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ForeignScanProgress {
    /// There may be more rows.
    MayHaveMoreRows,
    /// All rows have been returned.
    Done,
    /// The remote server ran an UPDATE or DELETE that changed this many rows.
    RowsChanged(usize),
}

/// An insert, update or delete of one row in a foreign table.
pub struct ForeignChange<'a> {
    /// The foreign table's OID.
    pub relid: Oid,
    /// The user whose privileges apply. 0 means the current user.
    pub user: Oid,
    /// Whether this is an INSERT, UPDATE or DELETE.
    pub operation: CommandType,
    /// The row's remote `tableoid` and `ctid` as text. Both are NULL for an INSERT.
    pub remote_row_id: [Datum; 2],
    /// The new row.
    pub row: &'a [Datum],
    /// For each column, whether it is written.
    pub written_columns: Vec<bool>,
    /// Whether the statement has ON CONFLICT DO NOTHING.
    pub on_conflict_do_nothing: bool,
    /// Whether the row is being moved from another partition.
    pub is_moved_row: bool,
    /// Whether the row must be returned as it was stored.
    pub needs_returning: bool,
}

/// Returns the permission entry through which a statement accesses a table: its own, or that of the ancestor named in
/// the statement.
pub(crate) fn permission_for_range(plan: &Plan, range: usize) -> Option<&RequiredPrivileges> {
    let mut upwards = std::iter::successors(Some(range), |range| plan.ranges[*range].parent);
    upwards.find_map(|range| plan.permissions.iter().find(|permission| permission.rt_index == range))
}
