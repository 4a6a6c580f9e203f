//! ForeignScan. Rows are fetched on demand into a tuple store that spills beyond `work_mem`. A rescan rereads the
//! store, unless the remote query's parameters may have changed.

use crate::exec::Exec;
use crate::foreign::{ForeignScanProgress, ForeignScanRequest, PastScan, RemoteCursor, permission_for_range};
use crate::node::Node;
use crate::spill::tuple_store::TupleStore;
use crate::table::whole_row_value;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TupleDesc, io};
use redoubt_plan::foreign::{ForeignScan, RemoteColumn, RemoteQuery, RemoteStatement};
use redoubt_plan::range::RangeKind;
use redoubt_plan::scan::ScanColumns;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

const CTID_ATTNO: i16 = -1;
const TABLEOID_ATTNO: i16 = -6;
/// The number of extra columns at the end of a row that will be modified: its remote `tableoid` and `ctid`.
const ROW_ID_COLUMN_COUNT: usize = 2;

pub(crate) struct ForeignScanState {
    id: NodeId,
    /// The rows fetched so far, or `None` before the scan starts. Rows of `postgres_fdw` are stored as text.
    rows: Option<TupleStore>,
    cursor: Option<RemoteCursor>,
    progress: ForeignScanProgress,
    next_row: usize,
    /// Whether the stored rows have values instead of text, as those of the past do.
    has_parsed_rows: bool,
}

impl ForeignScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        ForeignScanState {
            id,
            rows: None,
            cursor: None,
            progress: ForeignScanProgress::MayHaveMoreRows,
            next_row: 0,
            has_parsed_rows: false,
        }
    }

    fn fetch<'a>(&mut self, x: &mut Exec<'a>, node: &'a ForeignScan) -> PgResult<()> {
        let (ctx, range) = (x.ctx, node.source.table_rt_indexes()[0]);
        let ((relid, desc), permission) =
            (table_oid_and_desc(x.plan, range), permission_for_range(x.plan, range));
        if node.remote_query.is_some()
            && permission.is_some_and(|permission| permission.selected_columns.contains(&CTID_ATTNO))
        {
            return Err(PgError::unsupported("the ctid of a foreign table"));
        }
        let statement = match &node.remote_query {
            Some(query) if self.rows.is_none() => {
                Some(bind_parameters(x, query, node.direct_modify_command().is_none())?)
            }
            _ => None,
        };
        let width = match &node.remote_query {
            Some(query) if node.table_columns.is_some() && node.modifying_command.is_some() => {
                query.columns.len() + ROW_ID_COLUMN_COUNT
            }
            Some(query) => query.columns.len().max(1),
            None => desc.len(),
        };
        let user = permission.map_or(0, |permission| permission.check_as_user);
        let read = ForeignScanRequest {
            plan: Some(x.plan),
            relid,
            user,
            statement,
            modifying_command: node.modifying_command,
            past: past_scan(x.plan, node),
        };
        self.has_parsed_rows = read.past.is_some();
        let rows = self.rows.get_or_insert_with(|| TupleStore::new(&ctx.storage.work_limits, width));
        self.progress =
            ctx.storage.session_interface.read_foreign_rows(&read, &mut self.cursor, &mut |row| {
                ctx.check_for_interrupts()?;
                if row.len() != width {
                    return Err(PgError::new(
                        code::PROTOCOL_VIOLATION,
                        "a foreign row has the wrong number of columns",
                    ));
                }
                rows.push_row(&ctx.storage.work_limits, row.iter().cloned())
            })?;
        Ok(())
    }
}

impl Node for ForeignScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::ForeignScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let has_more = self.progress == ForeignScanProgress::MayHaveMoreRows;
        if self.rows.as_ref().is_none_or(|rows| has_more && self.next_row == rows.len()) {
            self.fetch(x, node)?;
        }
        let (rows, position) = (self.rows.as_mut().expect("the scan has started"), self.next_row);
        let columns = node.remote_query.as_ref().map(|query| &query.columns[..]);
        if let (ForeignScanProgress::RowsChanged(count), Some([])) = (self.progress, columns) {
            // Without RETURNING, the changed rows are only counted.
            self.next_row += 1;
            return Ok(position < count);
        }
        if position == rows.len() {
            return Ok(false);
        }
        self.next_row += 1;
        let (stored, is_parsed) = (rows.row(position)?, self.has_parsed_rows);
        match (&node.table_columns, columns) {
            (Some(table), None) => write_row_slots(x, table, stored)?,
            (Some(table), Some(columns)) => {
                let mut row = vec![Datum::Null; x.plan.ranges[table.rt_index].column_types.len()];
                for (column, text) in columns.iter().zip(stored) {
                    row[column.column_index] =
                        if is_parsed { text.clone() } else { parse_remote_value(x, column, text)? };
                }
                if node.modifying_command.is_some() {
                    row.extend_from_slice(&stored[columns.len()..]);
                }
                write_row_slots(x, table, &row)?;
            }
            (None, _) => {
                for (column, text) in columns.into_iter().flatten().zip(stored) {
                    // The NULL of an outer join is not subject to a domain's constraints.
                    let value = if is_parsed || text.is_null() {
                        text.clone()
                    } else {
                        parse_remote_value(x, column, text)?
                    };
                    x.set(column.slot.expect("a column without a table has a slot"), value);
                }
            }
        }
        Ok(true)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        let node = &x.plan.nodes[self.id.index()];
        let NodeKind::ForeignScan(scan) = &node.kind else { unreachable!() };
        if scan.remote_query.as_ref().is_some_and(|query| query.value_input_slots.intersects(changed)) {
            self.rows = None;
        }
        self.next_row = 0;
        Ok(())
    }
}

fn table_oid_and_desc(plan: &Plan, range: usize) -> (Oid, &TupleDesc) {
    match &plan.ranges[range].kind {
        RangeKind::Relation { relid, desc, .. } => (*relid, desc),
        RangeKind::Past(table) => (0, &table.desc),
        _ => unreachable!("a foreign scan reads tables"),
    }
}

fn past_scan<'a>(plan: &'a Plan, node: &ForeignScan) -> Option<PastScan<'a>> {
    let RangeKind::Past(table) = &plan.ranges[node.source.table_rt_indexes()[0]].kind else { return None };
    let columns = node.remote_query.as_ref()?.columns.iter();
    let column_types = columns.map(|column| plan.ranges[column.rt_index].column_types[column.column_index]);
    Some(PastScan { table, column_types: column_types.collect() })
}

/// Evaluates the parameters of a remote query.
fn bind_parameters<'a>(
    x: &mut Exec<'a>,
    query: &'a RemoteQuery,
    uses_cursor: bool,
) -> PgResult<RemoteStatement<'a>> {
    let mut values = Vec::with_capacity(query.parameter_values.len());
    for (value, expr) in query.parameter_values.iter().zip(&query.value_exprs) {
        x.run(&value.program)?;
        values.push((x.get(value.slot).clone(), expr.ty().type_oid));
    }
    Ok(RemoteStatement { sql_fragments: &query.sql_fragments, values, uses_cursor })
}

/// Converts the remote server's text to a value of the column's type.
fn parse_remote_value(x: &Exec<'_>, column: &RemoteColumn, text: &Datum) -> PgResult<Datum> {
    let range = &x.plan.ranges[column.rt_index];
    let ty = range.column_types[column.column_index];
    let value = match text {
        Datum::Null => io::domain_checked_null(ty.type_oid, x.ctx.env),
        text => io::input(ty.type_oid, ty.typmod, text.as_str()?, x.ctx.env),
    };
    value.map_err(|error| {
        error.context(match range.column_names.get(column.column_index) {
            Some(name) => format!("column \"{name}\" of foreign table \"{}\"", range.alias),
            None => format!("column {} of the remote query", column.column_index + 1),
        })
    })
}

/// Writes a foreign table's row to the scan's slots.
fn write_row_slots(x: &mut Exec<'_>, scan: &ScanColumns, row: &[Datum]) -> PgResult<()> {
    let (_, desc) = table_oid_and_desc(x.plan, scan.rt_index);
    for &(attno, slot) in &scan.columns {
        x.set(slot, row[attno as usize - 1].clone());
    }
    for &(attno, slot) in &scan.system_columns {
        let value = match attno {
            TABLEOID_ATTNO => Datum::Oid(scan.relid),
            // ModifyTable cannot refetch the row, so the whole row is encoded into the ctid column.
            CTID_ATTNO if row.len() > desc.len() => {
                let mut bytes = Vec::new();
                row.iter().try_for_each(|value| redoubt_access::value::encode(value, &mut bytes))?;
                Datum::Bytea(bytes.into())
            }
            _ => Datum::Null,
        };
        x.set(slot, value);
    }
    if let Some(slot) = scan.whole_row_slot {
        x.set(slot, whole_row_value(row[..desc.len()].to_vec(), desc, scan));
    }
    Ok(())
}
