//! Scans of an HNSW or IVFFlat index, which return rows in order of distance from a value.

use super::IndexScanState;
use crate::context::OpenIndex;
use crate::exec::Exec;
use redoubt_access::NearestSearch;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::VectorIndexMethod;
use redoubt_plan::scan::{IndexScan, IndexTest};

impl IndexScanState {
    pub(super) fn next_nearest<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a IndexScan,
        method: VectorIndexMethod,
    ) -> PgResult<bool> {
        if !self.is_started {
            self.open_table(x, node)?;
            let (OpenIndex::Vector(index), IndexTest::Compare { value, .. }) =
                (x.ctx.storage.open_for_insert(&node.index)?, &node.conditions[0].test)
            else {
                return Err(PgError::internal("a scan by distance has no value to start from"));
            };
            x.ctx.storage.index_predicate_locker(node.scan.relid, &node.index)?.lock_all_keys();
            let (width, iterative, limit) = match method {
                VectorIndexMethod::Hnsw { .. } => {
                    ("hnsw.ef_search", "hnsw.iterative_scan", "hnsw.max_scan_tuples")
                }
                VectorIndexMethod::IvfFlat { .. } => {
                    ("ivfflat.probes", "ivfflat.iterative_scan", "ivfflat.max_probes")
                }
            };
            let env = x.ctx.env;
            let limit = if &*env.text_parameter(iterative)? == "off" { width } else { limit };
            let (width, limit) = (env.real_parameter(width)?, env.real_parameter(limit)?);
            self.nearest_search = Some(Box::new(NearestSearch::new(
                *index,
                x.eval_value(value)?,
                width as usize,
                limit as usize,
            )?));
            self.is_started = true;
        }
        let (search, table) =
            self.nearest_search.as_mut().zip(self.table.as_ref()).expect("both are made at the start");
        while let Some(root) = search.next_tid()? {
            self.counters.tuples_returned += 1;
            x.ctx.check_for_interrupts()?;
            if let Some(tid) = table.table.heap.fetch_from_index_without_detoasting(
                root,
                &x.ctx.storage.snapshot,
                &mut self.buf,
            )? {
                self.counters.tuples_fetched += 1;
                table.load_row(&node.scan, tid, self.buf.tuple(), x)?;
                return Ok(true);
            }
        }
        Ok(false)
    }
}
