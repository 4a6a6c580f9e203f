//! Builds and vacuums HNSW and IVFFlat indexes.

use super::build_entry::BuildEntry;
use super::index_build::{BuildPass, IndexFillMode, SortedIndexEntries, report_entry_added};
use crate::maintenance::maintenance_workers;
use redoubt_access::{GraphBuilder, VectorIndex};
use redoubt_analyze::query::ColumnType;
use redoubt_buffer::RelNode;
use redoubt_catalog::rows::PgOpclass;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{self, ExtensionSymbol, VectorIndexMethod};
use redoubt_functions::{Oid, types};
use redoubt_plan::metadata::IndexForm;
use redoubt_plan::{CatalogReader, PlanCatalog};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Checks that an indexed vector column declares a number of dimensions within its operator class's limit.
pub(crate) fn check_dimensions(
    scope: &StatementScope<'_>,
    method: &str,
    class: &PgOpclass,
    column: ColumnType,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let support = catalog.family_proc(class.opcfamily, class.opcintype, class.opcintype, 1)?;
    let most = match catalog.proc_by_oid(support)?.and_then(|row| extension::lookup_symbol(&row.prosrc)) {
        Some(ExtensionSymbol::Vector(class)) if column.type_oid != types::VARBIT => {
            class.format.max_dimensions
        }
        _ => {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                format!("type not supported for {method} index"),
            ));
        }
    };
    match column.typmod {
        ..1 => Err(PgError::new(code::INVALID_PARAMETER_VALUE, "column does not have dimensions")),
        count if count <= most => Ok(()),
        _ => Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            format!("column cannot have more than {most} dimensions for {method} index"),
        )),
    }
}

/// Fills a vector index and returns the number of rows indexed.
pub(crate) fn fill_vector_index(
    tx: Transaction<'_>,
    mut index: VectorIndex,
    method: VectorIndexMethod,
    (fill, pass): (IndexFillMode, BuildPass),
    keys: &mut SortedIndexEntries,
) -> PgResult<u64> {
    let mut entries = 0_u64;
    match method {
        VectorIndexMethod::Hnsw { m, ef_construction } if ef_construction < 2 * m => {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                "ef_construction must be greater than or equal to 2 * m",
            ));
        }
        VectorIndexMethod::Hnsw { m, ef_construction } if fill == IndexFillMode::AllEntries => {
            let mut graph = GraphBuilder::new(&index, m, ef_construction);
            while !graph.is_full()
                && let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)?
            {
                graph.add(pair.key(), pair.tid);
                report_entry_added(tx, &mut entries)?;
            }
            graph.finish(maintenance_workers(tx))?;
        }
        VectorIndexMethod::Hnsw { .. } => {}
        VectorIndexMethod::IvfFlat { .. } if matches!(pass, BuildPass::Second { .. }) => {}
        VectorIndexMethod::IvfFlat { lists } => {
            let next = || {
                Some(
                    keys.entries
                        .next(&mut BuildEntry::try_compare)
                        .transpose()?
                        .map(|pair| pair.key().to_vec()),
                )
            };
            index.train(lists, std::iter::from_fn(next))?;
            keys.entries.rewind(&mut BuildEntry::try_compare)?;
        }
    }
    while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
        index.insert(pair.key(), pair.tid)?;
        report_entry_added(tx, &mut entries)?;
    }
    Ok(entries)
}

/// Removes the graph nodes whose rows no longer exist from the HNSW indexes of a table that has just been vacuumed.
pub(crate) fn vacuum_hnsw_graphs(tx: Transaction<'_>, table: Oid, memory_bytes: usize) -> PgResult<()> {
    let indexes = tx.run_as_table_owner(table, || {
        let scope = StatementScope::current(tx)?;
        let env = scope.env();
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: &scope }
            .indexes(table)
    })?;
    for facts in indexes {
        if let IndexForm::Vector { method, class, .. } = facts.form
            && facts.ready
        {
            let tree = tx.session_info.shared.engine.btree(RelNode(facts.file_number))?;
            redoubt_buffer::run_blocking(|| {
                VectorIndex::new(tree, method, class, memory_bytes).remove_unused_nodes()
            })?;
        }
    }
    Ok(())
}
