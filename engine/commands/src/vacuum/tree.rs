//! ANALYZE of an inheritance tree, which computes statistics over the rows of a table and all its descendants
//! (PostgreSQL's `acquire_inherited_sample_rows`).

use super::foreign::{sample_foreign_table, thin_sample};
use super::sample::store_statistics;
use super::{VacuumCommandOptions, report_info};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_exec::SessionInterface;
use redoubt_functions::Datum;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::statistics::sampling::{AnalyzedColumn, RowSample, SAMPLE_ROWS_PER_TARGET_UNIT};
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Returns the name of a relation's schema.
pub(super) fn schema_name(scope: &StatementScope<'_>, relation: &Relation) -> PgResult<Arc<str>> {
    let schema = scope.catalog().namespace_by_oid(relation.namespace)?;
    Ok(schema.map_or_else(|| "".into(), |schema| schema.nspname.clone()))
}

/// Gathers statistics over an inheritance tree and returns its estimated number of rows. Clears `relhassubclass` if the
/// table no longer has children.
pub(super) fn analyze_inheritance_tree(
    scope: &StatementScope<'_>,
    root: &Arc<Relation>,
    columns: &[AnalyzedColumn],
    options: VacuumCommandOptions,
) -> PgResult<f64> {
    let mut tables = Vec::new();
    let list = || Ok(scope.catalog().all_inheritors(root.oid)?.iter().map(|(oid, _)| *oid).collect());
    let tree = scope.lock_relations_until_list_stable(LockMode::AccessShare, list)?;
    for oid in &tree {
        let table = scope.relation(*oid)?;
        let others = table.persistence.is_temporary() && scope.session_temp_schema() != Some(table.namespace);
        // Autovacuum does not depend on other servers.
        if table.has_storage() && !others || table.kind == RelKind::ForeignTable && !options.is_autovacuum {
            tables.push(table);
        }
    }
    if tree.len() == 1 {
        if options.verbose {
            let schema = schema_name(scope, root)?;
            report_info(
                scope.tx,
                format!(
                    "skipping analyze of \"{schema}.{}\" inheritance tree --- this inheritance tree contains no \
                 child tables",
                    root.name
                ),
            );
        }
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.change_relation(root.oid, |row| row.relhassubclass = false)?;
        return Ok(0.0);
    }
    let rows = redoubt_buffer::run_blocking(|| sample_inheritance_tree(scope, root, &tables, columns))?;
    for column in columns.iter().filter(|_| !rows.rows.is_empty()) {
        store_statistics(scope, root, column, &rows, true)?;
    }
    super::extended::analyze_statistics_objects(scope, root, columns, &rows, true)?;
    Ok(rows.table_rows)
}

/// Samples rows from each table in proportion to its size, and converts them to the root's row layout.
fn sample_inheritance_tree(
    scope: &StatementScope<'_>,
    root: &Relation,
    tables: &[Arc<Relation>],
    columns: &[AnalyzedColumn],
) -> PgResult<RowSample> {
    let most =
        super::extended::highest_statistics_target(scope, root, columns)? * SAMPLE_ROWS_PER_TARGET_UNIT;
    let mut table_pages = 0_u32;
    for table in tables.iter().filter(|table| table.has_storage()) {
        table_pages += scope.open(table.oid)?.heap.nblocks();
    }
    let share =
        |size: u32, of: u32| ((most as f64 * f64::from(size) / f64::from(of)).round() as usize).max(1);
    // A foreign table's size is known only once it has been read. Its share can only shrink after that.
    let mut samples = Vec::with_capacity(tables.len());
    for table in tables.iter().filter(|table| !table.has_storage()) {
        let mut own = sample_foreign_table(scope.tx, table, most)?;
        table_pages = table_pages.saturating_add(own.table_pages);
        let wanted = share(own.table_pages, table_pages);
        thin_sample(&mut own, wanted);
        samples.push(own);
    }
    let mut foreign_samples = samples.into_iter();
    let mut all = RowSample { rows: Vec::new(), table_rows: 0.0, table_pages };
    for table in tables {
        let own = if table.has_storage() {
            let size = scope.open(table.oid)?.heap.nblocks().min(table_pages);
            scope.tx.sample_rows(scope, table, share(size, table_pages))?
        } else {
            let Some(mut own) = foreign_samples.next() else { continue };
            let wanted = share(own.table_pages, table_pages);
            thin_sample(&mut own, wanted);
            own
        };
        let places: Vec<Option<usize>> =
            root.desc.attrs.iter().map(|column| table.desc.position(&column.name)).collect();
        let as_root = |row: Vec<Datum>| {
            places.iter().map(|place| place.map_or(Datum::Null, |place| row[place].clone())).collect()
        };
        all.rows.extend(own.rows.into_iter().map(as_root));
        all.table_rows += own.table_rows;
    }
    Ok(all)
}
