//! Recomputes the range summaries of a BRIN index without blocking writers.

use super::index_build::{Fill, with_sorted_keys};
use super::index_pair::Pair;
use redoubt_access::{Brin, RowVersions};
use redoubt_buffer::RelNode;
use redoubt_catalog::Index;
use redoubt_error::PgResult;
use redoubt_exec::Relations;
use redoubt_plan::facts::IndexForm;
use redoubt_plan::{CatalogFacts, PlanCatalog};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};

/// Summarizes from the table all provisional ranges, or only the one containing `block`. Returns the number of ranges
/// summarized.
///
/// # Errors
/// Fails if locking, reading or evaluating the index's expressions fails.
pub fn summarize_ranges(tx: Transaction<'_>, index: &Index, block: Option<u32>) -> PgResult<usize> {
    let Some(brin) = locked(tx, index)? else { return Ok(0) };
    let mut ranges = brin.provisional()?;
    ranges.retain(|blocks| block.is_none_or(|block| blocks.contains(&block)));
    tx.as_owner_of(index.table, || {
        let scope = StatementScope::current(tx)?;
        let (table, heap) = (scope.relation(index.table)?, scope.open(index.table)?.heap);
        ranges.iter().try_for_each(|blocks| {
            tx.facts.backend.check_for_interrupts()?;
            brin.forget(blocks)?;
            let rows = RowVersions::new(heap.clone(), tx.txn()).within(blocks);
            with_sorted_keys(&scope, &table, index.oid, rows, Some(Fill::Missing), |_, keys| {
                let mut all = brin.layout.empty();
                while let Some(pair) = keys.pairs.next(&mut Pair::order)? {
                    all = brin.layout.unite(&all, pair.payload(), false)?;
                }
                brin.settle(blocks, &all)
            })
        })
    })?;
    Ok(ranges.len())
}

/// Drops the summary of the range containing `block`.
///
/// # Errors
/// Fails if locking the table or updating the index fails.
pub fn desummarize_range(tx: Transaction<'_>, index: &Index, block: u32) -> PgResult<()> {
    locked(tx, index)?.map_or(Ok(()), |brin| brin.forget(&brin.range_of(block)))
}

/// Locks the index's table and opens the index. Returns `None` if it was dropped in the meantime or is not valid.
fn locked(tx: Transaction<'_>, index: &Index) -> PgResult<Option<Brin>> {
    let tag = LockTag::Relation { database: index.database, relation: index.table };
    tx.txn().lock(tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
    let scope = StatementScope::current(tx)?;
    if !scope.catalog().index_by_oid(index.oid)?.is_some_and(|index| index.row.indisvalid) {
        return Ok(None);
    }
    let env = scope.env();
    for facts in (CatalogFacts { view: scope.catalog(), env: &env, path: &scope.path, host: &scope })
        .indexes(index.table)?
    {
        if let IndexForm::Summarized(layout) = &facts.form
            && facts.oid == index.oid
        {
            return Ok(Some(Brin {
                tree: scope.engine().btree(RelNode(facts.storage))?,
                layout: layout.clone(),
            }));
        }
    }
    Ok(None)
}
