//! Scanning a foreign table. It is read once for each execution, as far as needed, into a store that spills beyond `work_mem`.

use crate::exec::Exec;
use crate::foreign::{ForeignRead, permission_for};
use crate::spill::tuple_store::TupleStore;
use crate::table::record_of;
use redoubt_analyze::query::{LockStrength, LockWait};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_plan::scan::ScanColumns;
use redoubt_plan::{NodeId, NodeKind};

const CTID: i16 = -1;
const TABLEOID: i16 = -6;

#[derive(Default)]
pub(super) struct ForeignScan {
    rows: Option<Box<TupleStore>>,
    /// The wrapper's own note of where it is.
    cursor: Option<u64>,
    has_all: bool,
    pub at: usize,
}

impl ForeignScan {
    pub(super) fn next(
        &mut self,
        x: &mut Exec<'_>,
        id: NodeId,
        scan: &ScanColumns,
        desc: &TupleDesc,
    ) -> PgResult<bool> {
        if !self.has_all && self.rows.as_ref().is_none_or(|rows| self.at == rows.len()) {
            let (ctx, read) = (x.ctx, request(x, id, scan, desc));
            let width = desc.len() + usize::from(read.target_of.is_some());
            let rows = self.rows.get_or_insert_with(|| Box::new(TupleStore::new(&ctx.storage.work, width)));
            self.has_all = !ctx.storage.relations.read_foreign(&read, &mut self.cursor, &mut |row| {
                ctx.check_for_interrupts()?;
                // A wrapper that changes no rows gives no place.
                rows.push_row(
                    &ctx.storage.work,
                    (0..width).map(|at| row.get(at).cloned().unwrap_or(Datum::Null)),
                )
            })?;
        }
        let Some(rows) = self.rows.as_mut().filter(|rows| self.at < rows.len()) else { return Ok(false) };
        let row = rows.row(self.at)?;
        self.at += 1;
        for &(attno, slot) in &scan.columns {
            x.set(slot, row[attno as usize - 1].clone());
        }
        for &(attno, slot) in &scan.system {
            let value = match attno {
                TABLEOID => Datum::Oid(scan.relid),
                // ModifyTable cannot fetch the row again, so all of it travels in the place of its ctid.
                CTID if row.len() > desc.len() => {
                    let mut bytes = Vec::new();
                    row.iter().try_for_each(|value| redoubt_access::value::encode(value, &mut bytes))?;
                    Datum::Bytea(bytes.into())
                }
                _ => Datum::Null,
            };
            x.set(slot, value);
        }
        if let Some(slot) = scan.whole_row {
            x.set(slot, record_of(row[..desc.len()].to_vec(), desc, scan));
        }
        Ok(true)
    }
}

fn request<'a>(x: &Exec<'a>, id: NodeId, scan: &ScanColumns, desc: &TupleDesc) -> ForeignRead<'a> {
    let (plan, permission) = (x.plan, permission_for(x.plan, scan.range));
    let is_item = |item| {
        std::iter::successors(Some(scan.range), |range| plan.ranges[*range].parent).any(|range| range == item)
    };
    let target_of = plan.nodes.iter().find_map(|node| match &node.kind {
        NodeKind::ModifyTable(node) if is_item(node.range) => Some(node.operation),
        _ => None,
    });
    let is_target = target_of.is_some();
    let lock = plan.nodes.iter().find_map(|node| match &node.kind {
        NodeKind::LockRows(node) => {
            node.locks.iter().find(|lock| is_item(lock.range)).map(|lock| (lock.strength, lock.wait))
        }
        _ => None,
    });
    let mut columns = vec![is_target || scan.whole_row.is_some(); desc.len()];
    scan.columns.iter().for_each(|(attno, _)| columns[*attno as usize - 1] = true);
    ForeignRead {
        relid: scan.relid,
        user: permission.map_or(0, |permission| permission.check_as_user),
        columns,
        conditions: plan.nodes[id.index()].filter.as_ref().map_or(&[], |filter| &filter.exprs),
        range: scan.range,
        params: plan.params.iter().map(|slot| slot.map(|slot| x.get(slot).clone())).collect(),
        lock: if is_target { Some((LockStrength::Update, LockWait::Block)) } else { lock },
        target_of,
        shows_ctid: permission.is_some_and(|permission| permission.selected.contains(&CTID)),
    }
}
