//! Recomputes the range summaries of a BRIN index without blocking writers.

use super::build_entry::BuildEntry;
use super::index_build::{IndexFillMode, with_sorted_keys};
use redoubt_access::{Brin, RowVersionScan};
use redoubt_buffer::RelNode;
use redoubt_catalog::Index;
use redoubt_error::PgResult;
use redoubt_exec::SessionInterface;
use redoubt_plan::metadata::IndexForm;
use redoubt_plan::{CatalogReader, PlanCatalog};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};

/// Recomputes BRIN summaries from the table's rows, for all block ranges whose summary is marked provisional, or only
/// for the range containing `block`. Returns the number of ranges summarized.
///
/// # Errors
/// Fails if locking, reading or evaluating the index's expressions fails.
pub fn summarize_ranges(tx: Transaction<'_>, index: &Index, block: Option<u32>) -> PgResult<usize> {
    let Some(brin) = lock_and_open_brin(tx, index)? else { return Ok(0) };
    let mut ranges = brin.ranges_needing_summarization()?;
    ranges.retain(|blocks| block.is_none_or(|block| blocks.contains(&block)));
    tx.run_as_table_owner(index.table, || {
        let scope = StatementScope::current(tx)?;
        let (table, heap) = (scope.relation(index.table)?, scope.open(index.table)?.heap);
        ranges.iter().try_for_each(|blocks| {
            tx.session_info.backend.check_for_interrupts()?;
            brin.desummarize(blocks)?;
            let rows = RowVersionScan::new(heap.clone(), tx.txn()).with_block_range(blocks);
            with_sorted_keys(
                &scope,
                &table,
                index.oid,
                rows,
                Some(IndexFillMode::MissingEntriesForNewSnapshot),
                |_, keys| {
                    let mut all = brin.layout.empty_summary();
                    while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
                        all = brin.layout.merge_summaries(&all, pair.payload(), false)?;
                    }
                    brin.set_summary(blocks, &all)
                },
            )
        })
    })?;
    Ok(ranges.len())
}

/// Drops the BRIN summary of the block range containing `block`.
///
/// # Errors
/// Fails if locking the table or updating the index fails.
pub fn desummarize_range(tx: Transaction<'_>, index: &Index, block: u32) -> PgResult<()> {
    lock_and_open_brin(tx, index)?.map_or(Ok(()), |brin| brin.desummarize(&brin.range_for_block(block)))
}

/// Locks the index's table and opens the index. Returns `None` if the index was dropped in the meantime or is not
/// valid.
fn lock_and_open_brin(tx: Transaction<'_>, index: &Index) -> PgResult<Option<Brin>> {
    let tag = LockTag::Relation { database: index.database, relation: index.table };
    tx.txn().lock(tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
    let scope = StatementScope::current(tx)?;
    if !scope.catalog().index_by_oid(index.oid)?.is_some_and(|index| index.row.indisvalid) {
        return Ok(None);
    }
    let env = scope.env();
    for facts in
        (CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: &scope })
            .indexes(index.table)?
    {
        if let IndexForm::Brin(layout) = &facts.form
            && facts.oid == index.oid
        {
            return Ok(Some(Brin {
                tree: scope.engine().btree(RelNode(facts.file_number))?,
                layout: layout.clone(),
            }));
        }
    }
    Ok(None)
}
