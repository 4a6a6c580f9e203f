//! In-memory statistics for system catalogs that have not been analyzed. Client tools query the catalogs right after
//! creating their tables, before any ANALYZE could run. So a catalog is sampled when a query on it is first planned,
//! and again when its size has changed by a fifth.

use super::counters::TableKey;
use super::sampling::AnalyzedColumn;
use crate::scope::{PG_CATALOG, StatementScope};
use parking_lot::Mutex;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_exec::SessionInterface;
use redoubt_functions::builtin_type;
use redoubt_functions::random::Prng;
use redoubt_plan::SampledTable;
use redoubt_plan::metadata::ColumnStats;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The statistics target for sampled catalogs: the maximum number of most common values and of histogram bins.
const STATISTICS_TARGET: usize = 50;
/// The number of rows sampled from a catalog. A query has to wait while the sample is taken, so the sample is smaller
/// than ANALYZE's and does not grow with the catalog.
const SAMPLE_ROWS: usize = 3000;
const SAMPLE_BLOCKS: usize = 512;
/// The maximum number of cached samples, across all databases.
const MAX_CACHED_SAMPLES: usize = 1024;

#[derive(Default)]
pub(super) struct CatalogSamples(Mutex<FxHashMap<TableKey, Arc<SampledTable>>>);

impl StatementScope<'_> {
    /// Returns sampled statistics for an unanalyzed catalog, or `None` for any other table.
    pub(crate) fn catalog_sample(&self, relation: &Relation) -> PgResult<Option<Arc<SampledTable>>> {
        if relation.namespace != PG_CATALOG
            || relation.kind != RelKind::Table
            || relation.class.reltuples >= 0.0
        {
            return Ok(None);
        }
        let samples = &self.tx.session_info.shared.table_counters.catalog_samples.0;
        let key = (relation.database, relation.oid);
        let pages = self.open(relation.oid)?.heap.nblocks();
        if let Some(known) = samples.lock().get(&key)
            && known.pages.abs_diff(pages) <= known.pages / 5
        {
            return Ok(Some(known.clone()));
        }
        let sample = Arc::new(self.take_sample(relation)?);
        let mut samples = samples.lock();
        if samples.len() >= MAX_CACHED_SAMPLES {
            samples.clear();
        }
        samples.insert(key, sample.clone());
        Ok(Some(sample))
    }

    fn take_sample(&self, relation: &Relation) -> PgResult<SampledTable> {
        // Use a fixed seed, so that identical catalogs get identical plans.
        let random = Prng::from_seed(relation.oid.into());
        let rows =
            self.tx.sample_rows_with_block_limit(self, relation, SAMPLE_ROWS, SAMPLE_BLOCKS, random)?;
        let mut columns = vec![None; relation.desc.len()];
        for (at, attribute) in relation.desc.attrs.iter().enumerate() {
            // Only fixed-length columns need statistics, since catalogs are searched by those.
            if rows.rows.is_empty() || builtin_type(attribute.type_oid).is_none_or(|info| info.len < 0) {
                continue;
            }
            let found = self.tx.column_statistics(
                self,
                &relation.desc,
                &AnalyzedColumn { attno: at as i16 + 1, statistics_target: STATISTICS_TARGET },
                &rows,
            )?;
            columns[at] = Some(Arc::new(ColumnStats {
                type_specific_stats: Vec::new(),
                null_fraction: found.null_fraction,
                width: found.average_width,
                n_distinct: found.n_distinct,
                most_common_values: found.most_common_values,
                most_common_elements: Vec::new(),
                histogram: found.histogram,
                correlation: found.correlation,
            }));
        }
        Ok(SampledTable { pages: rows.table_pages, rows: rows.table_rows, columns })
    }
}
