//! Scanning a foreign table. It is read once for each execution, into a store that spills beyond `work_mem`.

use crate::exec::Exec;
use crate::spill::tuple_store::TupleStore;
use crate::table::record_of;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_plan::scan::ScanColumns;

#[derive(Default)]
pub(super) struct ForeignScan {
    rows: Option<Box<TupleStore>>,
    pub at: usize,
}

impl ForeignScan {
    pub(super) fn next(&mut self, x: &mut Exec<'_>, scan: &ScanColumns, desc: &TupleDesc) -> PgResult<bool> {
        const TABLEOID: i16 = -6;
        let (ctx, is_new) = (x.ctx, self.rows.is_none());
        let rows = self.rows.get_or_insert_with(|| Box::new(TupleStore::new(&ctx.storage.work, desc.len())));
        if is_new {
            ctx.storage.relations.read_foreign(scan.relid, &mut |row| {
                ctx.check_for_interrupts()?;
                rows.push_row(&ctx.storage.work, row.iter().cloned())
            })?;
        }
        if self.at == rows.len() {
            return Ok(false);
        }
        let row = rows.row(self.at)?;
        self.at += 1;
        for &(attno, slot) in &scan.columns {
            x.set(slot, row[attno as usize - 1].clone());
        }
        for &(attno, slot) in &scan.system {
            x.set(slot, if attno == TABLEOID { Datum::Oid(scan.relid) } else { Datum::Null });
        }
        if let Some(slot) = scan.whole_row {
            x.set(slot, record_of(row.to_vec(), desc, scan));
        }
        Ok(true)
    }
}
