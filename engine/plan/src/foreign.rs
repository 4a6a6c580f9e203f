//! Scans of foreign tables, and the statements that `postgres_fdw` sends for them.

use crate::join::JoinType;
use crate::node::Filter;
use crate::program::CompiledValue;
use crate::scan::ScanColumns;
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::{CommandType, Expr, PastTable};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// A node whose rows come from a foreign data wrapper.
#[derive(Debug)]
pub struct ForeignScan {
    /// The table, join or grouping that produces the rows.
    pub source: ForeignSource,
    /// The OIDs of the foreign tables that the scan reads.
    pub relids: Vec<Oid>,
    /// The destination slots, if the rows come from a single table. Otherwise each [`RemoteColumn`] has a slot.
    pub table_columns: Option<ScanColumns>,
    /// The command that modifies the scanned rows, if any. Each scanned row then ends with its `tableoid` and `ctid`,
    /// unless the remote query performs the command itself.
    pub modifying_command: Option<CommandType>,
    /// The query for the remote server. A table of `file_fdw` has none.
    pub remote_query: Option<RemoteQuery>,
}

impl ForeignScan {
    /// Returns the command, if this node is an UPDATE or DELETE that the remote server runs as one statement.
    pub fn direct_modify_command(&self) -> Option<CommandType> {
        self.modifying_command.filter(|_| self.table_columns.is_none())
    }
}

/// The relations that a foreign scan reads.
#[derive(Clone, Debug)]
pub enum ForeignSource {
    /// A foreign table, by its range-table entry.
    Table(usize),
    /// A join on the remote server.
    Join(JoinType, Box<[ForeignSource; 2]>),
    /// A grouping on the remote server, with the computed range-table entry that represents its results.
    Aggregate(usize, Box<ForeignSource>),
}

impl ForeignSource {
    /// Returns the range-table entries of all foreign tables in this source. There is at least one.
    pub fn table_rt_indexes(&self) -> Vec<usize> {
        match self {
            Self::Table(range) => vec![*range],
            Self::Join(_, sides) => sides.iter().flat_map(Self::table_rt_indexes).collect(),
            Self::Aggregate(_, input) => input.table_rt_indexes(),
        }
    }
}

/// A planned statement for the remote server.
#[derive(Debug)]
pub struct RemoteQuery {
    /// The pieces of SQL text before, between and after the `values`.
    pub sql_fragments: Vec<String>,
    /// The values to insert into the SQL text. They are computed locally when the scan starts.
    pub parameter_values: Vec<CompiledValue>,
    /// The expressions that the values were compiled from.
    pub value_exprs: Vec<Expr>,
    /// The columns of the remote query's result.
    pub columns: Vec<RemoteColumn>,
    /// The conditions that were sent to the remote server although they also read other tables. They are tested again
    /// locally after a concurrent update of one of those tables.
    pub recheck: Option<Filter>,
    /// The slots from which `values` are computed. The remote query is sent again when one of these slots changes.
    pub value_input_slots: SlotSet,
    /// Whether the remote query has LIMIT or OFFSET.
    pub has_limit: bool,
}

/// A column of a remote query's result.
#[derive(Clone, Copy, Debug)]
pub struct RemoteColumn {
    /// The range-table entry that defines the column's type and name.
    pub rt_index: usize,
    /// The column's position in its range-table entry, counted from 0.
    pub column_index: usize,
    /// The slot that receives the column's value. `None` if the slot is taken from [`ForeignScan::table_columns`]
    /// instead.
    pub slot: Option<Slot>,
}

/// A statement for a remote server, with its values computed, ready to be sent.
pub struct RemoteStatement<'a> {
    /// The pieces of SQL text before, between and after the `values`.
    pub sql_fragments: &'a [String],
    /// The values with their types. The wrapper writes them as quoted literals.
    pub values: Vec<(Datum, Oid)>,
    /// Whether the statement's rows are fetched in batches, through a cursor.
    pub uses_cursor: bool,
}

/// The planner's information about a `postgres_fdw` table, or a table of the past.
#[derive(Debug)]
pub struct RemoteTable {
    /// The foreign table's OID.
    pub relid: Oid,
    /// The foreign server's OID.
    pub server: Oid,
    /// The table of the past, in which case both OIDs are 0.
    pub past: Option<Arc<PastTable>>,
    /// The remote table's name, qualified and quoted.
    pub name: String,
    /// The remote name of each attribute, quoted.
    pub columns: Vec<String>,
    /// The option `use_remote_estimate`.
    pub uses_remote_estimate: bool,
    /// The option `fdw_startup_cost`.
    pub startup_cost: f64,
    /// The option `fdw_tuple_cost`.
    pub tuple_cost: f64,
}

/// Quotes a name unconditionally, because the remote server may have different keywords.
pub fn quote_remote_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
