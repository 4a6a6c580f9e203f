//! Table rewrites. Every row is read from the old storage, converted, and written to new storage, which replaces the
//! old when the transaction commits. The indexes are then rebuilt (PostgreSQL's `ATRewriteTable`).

use super::alter_table::load_relation;
use super::row_check::schema_name;
use super::row_type::check_row_type_not_stored;
use super::truncate::check_not_used_by_active_query;
use crate::ddl::index_builds::index_build::{as_tuple, build_index};
use crate::ddl::online;
use redoubt_access::{
    Direction, HeapRewrite, HeapScan, InsertBuffer, RowVersionScan, TupleRef, deform, form_tuple,
};
use redoubt_analyze::query::Expr;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, RowEvaluator, SessionInterface};
use redoubt_functions::{Datum, Oid, TupleDesc};
use redoubt_plan::metadata::{PlannerContext, PlannerSettings};
use redoubt_plan::{CatalogReader, compile_row_program};
use redoubt_statement::modes::{OnlineTableWork, RowConversion};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::ProgressParam;

/// Which row versions a table rewrite copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionsToCopy {
    /// The rewrite copies only the latest row versions, as new rows. As in PostgreSQL, the table then looks empty to
    /// older snapshots. Deleted rows are skipped because converting them could fail or have side effects.
    LatestOnly,
    /// The rewrite copies all row versions that any snapshot may see, with their visibility information. Used for
    /// commands that PostgreSQL executes without a rewrite, so that older snapshots still see their rows.
    All,
}

/// Evaluates an expression that references no table.
pub(crate) fn evaluate_constant(scope: &StatementScope<'_>, expr: &Expr) -> PgResult<Datum> {
    let columns = TupleDesc::new(Vec::new());
    let mut evaluator = self::build_row_evaluator(scope, std::slice::from_ref(expr), &columns)?;
    scope.with_executor(|context| evaluator.evaluate(context, &[]))?;
    Ok(evaluator.output_value(0).clone())
}

pub(crate) fn build_row_evaluator(
    scope: &StatementScope<'_>,
    exprs: &[Expr],
    desc: &TupleDesc,
) -> PgResult<RowEvaluator> {
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    let settings = PlannerSettings::default();
    let planner =
        PlannerContext { catalog: &facts, env: &env, settings: &settings, params: None, tuple_fraction: 0.0 };
    scope.check_may_evaluate(exprs)?;
    Ok(RowEvaluator::new(compile_row_program(exprs, desc, &planner)?))
}

/// Rewrites a table that the transaction has locked. Each of the `stages` gives, by attribute number, expressions for
/// columns that change. They read the row as the earlier stages have left it. `descs` are the old and new row
/// descriptors.
///
/// # Errors
/// `23502` if a NOT NULL column gets a NULL, or an error from the expressions or the indexes.
pub(crate) fn rewrite_table(
    tx: Transaction<'_>,
    table: Oid,
    stages: &[Vec<(i16, Expr)>],
    descs: [&TupleDesc; 2],
    versions: VersionsToCopy,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    check_row_type_not_stored(&scope, &*scope.relation(table)?)?;
    let note = |work: &mut OnlineTableWork| {
        work.needs_copy = true;
        work.conversions.push(RowConversion { desc: descs[0].clone(), stages: stages.to_vec() });
    };
    if scope.relation(table)?.has_storage() && online::note_work(tx, table, note) {
        return Ok(());
    }
    let mut converter = RowConverter::new(&scope, table, stages, descs[0])?;
    scope.with_executor(|context| {
        rewrite_rows(tx, table, descs, versions, |row| converter.convert(context, row))
    })
}

/// Computes the columns that a rewrite changes, in the stages that [`rewrite_table`] describes.
pub(crate) struct RowConverter {
    /// Each stage's attribute numbers and expressions.
    stages: Vec<(Vec<i16>, RowEvaluator)>,
}

impl RowConverter {
    pub(crate) fn new(
        scope: &StatementScope<'_>,
        table: Oid,
        stages: &[Vec<(i16, Expr)>],
        desc: &TupleDesc,
    ) -> PgResult<Self> {
        let compile = |values: &Vec<(i16, Expr)>| {
            let (attnums, exprs): (Vec<_>, Vec<_>) = values
                .iter()
                .map(|(attnum, expr)| (*attnum, with_constant_tableoid(expr.clone(), table)))
                .unzip();
            Ok((attnums, build_row_evaluator(scope, &exprs, desc)?))
        };
        Ok(Self {
            stages: stages
                .iter()
                .filter(|values| !values.is_empty())
                .map(compile)
                .collect::<PgResult<_>>()?,
        })
    }

    pub(crate) fn convert(&mut self, context: &ExecContext<'_>, row: &mut [Datum]) -> PgResult<()> {
        for (attnums, evaluator) in &mut self.stages {
            evaluator.evaluate(context, row)?;
            for (at, attnum) in attnums.iter().enumerate() {
                row[*attnum as usize - 1] = evaluator.output_value(at).clone();
            }
        }
        Ok(())
    }
}

/// Replaces `tableoid` with a constant, since it is the same for all rewritten rows.
pub(crate) fn with_constant_tableoid(mut expr: Expr, table: Oid) -> Expr {
    const TABLEOID: i16 = -6;
    redoubt_analyze::visit::rewrite(&mut expr, 0, &mut |node, _| {
        if matches!(node, Expr::Var(var) if var.attno == TABLEOID) {
            *node = Expr::Const { value: Datum::Oid(table), ty: node.ty() };
        }
        true
    });
    expr
}

/// Rewrites a table by passing every row through `change`. Rows are read with the first descriptor in `descs` and
/// written with the second.
pub(crate) fn rewrite_rows(
    tx: Transaction<'_>,
    table: Oid,
    descs: [&TupleDesc; 2],
    versions: VersionsToCopy,
    change: impl FnMut(&mut [Datum]) -> PgResult<()>,
) -> PgResult<()> {
    // Partitioned tables and composite types store no rows themselves.
    if !load_relation(tx, table)?.has_storage() {
        return Ok(());
    }
    let relation = load_relation(tx, table)?;
    online::check_not_online(tx, &format!("convert the row values stored in \"{}\"", relation.name))?;
    check_not_used_by_active_query(tx, &relation, "ALTER TABLE")?;
    tx.check_no_action_events(&relation, "ALTER TABLE")?;
    tx.with_table_in_use(table, || {
        redoubt_buffer::run_blocking(|| copy_rows_to_new_storage(tx, table, descs, versions, change))
    })
}

fn copy_rows_to_new_storage(
    tx: Transaction<'_>,
    table: Oid,
    [before, desc]: [&TupleDesc; 2],
    versions: VersionsToCopy,
    mut change: impl FnMut(&mut [Datum]) -> PgResult<()>,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let old = scope.open(table)?;
    let options = old.insert_options().with_append_only();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let heap = scope.create_new_heap(table)?;
    let (mut row, mut tuple) = (Vec::with_capacity(desc.len()), Vec::new());
    let mut convert = |found: TupleRef<'_>, is_live: bool, tuple: &mut Vec<u8>| {
        tx.session_info.backend.check_for_interrupts()?;
        row.clear();
        deform(found, before, before.len(), &mut row)?;
        change(&mut row)?;
        if is_live {
            check_not_null_values(tx, &relation, desc, &row)?;
        }
        form_tuple(desc, &row, tuple)
    };
    match versions {
        VersionsToCopy::LatestOnly => {
            let mut scan = HeapScan::new(old.heap.clone(), tx.txn().latest_snapshot()?);
            let mut buffer = InsertBuffer::new(&heap, tx.txn(), options);
            while let Some((_, found)) = scan.next(Direction::Forward)? {
                convert(found, true, &mut tuple)?;
                buffer.push_tuple(&mut tuple)?;
            }
            buffer.flush()?;
        }
        VersionsToCopy::All => {
            let mut rows = RowVersionScan::new(old.heap.clone(), tx.txn());
            let mut rewrite = HeapRewrite::new(&heap, tx.txn(), options);
            while let Some(chain) = rows.next_row()? {
                for (at, bytes) in chain.versions.iter().enumerate() {
                    let found = as_tuple(bytes)?;
                    convert(found, chain.is_live && at + 1 == chain.versions.len(), &mut tuple)?;
                    rewrite.insert(chain.version_tid(at), found, &mut tuple)?;
                }
            }
            rewrite.finish()?;
        }
    }
    ddl.switch_to_storage(table, heap.rel_node())?;
    forget_missing_values(&ddl, &relation)
}

/// Called after a rewrite in which every row has got all its columns.
pub(crate) fn forget_missing_values(ddl: &Ddl<'_>, relation: &Relation) -> PgResult<()> {
    for attribute in relation.attributes.iter().filter(|attribute| attribute.atthasmissing) {
        ddl.change_column(relation.oid, attribute.attnum, |row| {
            row.atthasmissing = false;
            row.attmissingval = Datum::Null;
        })?;
    }
    Ok(())
}

pub(crate) fn check_not_null_values(
    tx: Transaction<'_>,
    relation: &Relation,
    desc: &TupleDesc,
    row: &[Datum],
) -> PgResult<()> {
    let mut columns = desc.attrs.iter().zip(row).zip(1..).filter(|((column, _), _)| !column.is_virtual());
    let lacking = columns.find(|((_, value), attnum)| value.is_null() && relation.is_never_null(*attnum));
    let Some(((column, _), _)) = lacking else { return Ok(()) };
    let message =
        format!("column \"{}\" of relation \"{}\" contains null values", column.name, relation.name);
    Err(PgError::new(code::NOT_NULL_VIOLATION, message)
        .table(schema_name(tx, relation)?, &*relation.name)
        .column(&*column.name))
}

/// Rebuilds all indexes of a table.
///
/// # Errors
/// `23505` if a unique index would have duplicates.
pub(crate) fn rebuild_indexes(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    // An online rewrite builds the indexes of the tables that it copies.
    if relation.kind == RelKind::PartitionedTable || online::is_noting_work(tx) {
        return Ok(());
    }
    for index in &relation.indexes {
        let scope = StatementScope::current(tx)?;
        if scope
            .catalog()
            .index_by_oid(*index)?
            .is_some_and(|index| index.row.indisready || index.row.indisvalid)
        {
            drop(scope);
            rebuild_index(tx, table, *index)?;
        } else {
            // The index was left by a failed concurrent build. It is not maintained and the rows may violate it, so
            // just give it empty storage.
            tx.lock_relation(&scope, *index, LockMode::AccessExclusive)?;
            Ddl::new(scope.store(), &scope.search_path).replace_storage(*index)?;
        }
        tx.session_info.backend.progress.add(ProgressParam::CLUSTER_INDEX_REBUILD_COUNT, 1);
    }
    Ok(())
}

/// Rebuilds one index.
///
/// # Errors
/// The same as [`rebuild_indexes`].
pub(crate) fn rebuild_index(tx: Transaction<'_>, table: Oid, index: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    tx.lock_relation(&scope, index, LockMode::AccessExclusive)?;
    check_not_used_by_active_query(tx, &*scope.relation(index)?, "REINDEX INDEX")?;
    ddl.replace_storage(index)?;
    ddl.change_index(index, |row| row.indcheckxmin = false)?;
    drop(scope);
    build_index(tx, table, index)
}
