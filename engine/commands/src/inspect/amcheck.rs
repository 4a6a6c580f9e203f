//! The functions of the `amcheck` extension.

use super::{InspectedRelation, block_range, check_not_null, invalid_parameter_error, with_locked_relation};
use crate::ddl::index_builds::index_build::with_sorted_keys;
use redoubt_access::{BTree, HeapCheckOptions, HeapCorruption, RowVersionScan, TreeCheckOptions};
use redoubt_catalog::{BTREE, GIN, Index, IndexMethod, RelKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// Implements `bt_index_check` and `bt_index_parent_check`. Neither blocks writers.
pub fn check_index(tx: Transaction<'_>, args: &[Datum], check_parents: bool) -> PgResult<Datum> {
    let is_set = |at: usize| matches!(args.get(at), Some(Datum::Bool(true)));
    with_locked_relation(tx, args[0].as_oid()?, |target| {
        let name = &target.relation.name;
        let index = require_valid_index(target, BTREE, "B-Tree")?;
        if check_parents && target.scope.engine().pool().is_replaying() {
            let message = "cannot execute bt_index_parent_check() during recovery";
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if target.relation.class.is_toast() {
            return target
                .heap()?
                .map_or(Ok(()), |heap| heap.verify_toast_chunks(tx.txn(), false))
                .map(|()| Datum::Void);
        }
        let tree = target.scope.engine().btree(index.node)?;
        tree.verify(
            TreeCheckOptions { check_parents, check_root_descent: check_parents && is_set(2) },
            &mut |_, _| (),
        )
        .map_err(|error| error.context(format!("while checking index \"{name}\"")))?;
        if is_set(1) {
            tx.run_as_table_owner(index.table, || check_all_rows_indexed(target, &tree))?;
        }
        if is_set(if check_parents { 3 } else { 2 }) && index.row.indisunique {
            tx.run_as_table_owner(index.table, || check_unique(target, index.row.indnullsnotdistinct))?;
        }
        Ok(Datum::Void)
    })
}

/// Implements `gin_index_check`. A GIN index is stored as a B-tree of its keys.
pub fn check_gin_index(tx: Transaction<'_>, oid: Oid) -> PgResult<Datum> {
    with_locked_relation(tx, oid, |target| {
        let (index, engine) = (require_valid_index(target, GIN, "GIN")?, target.scope.engine());
        let check =
            TreeCheckOptions { check_parents: !engine.pool().is_replaying(), check_root_descent: false };
        let checked = engine.btree(index.node)?.verify(check, &mut |_, _| ());
        checked
            .map(|()| Datum::Void)
            .map_err(|error| error.context(format!("while checking index \"{}\"", index.name)))
    })
}

fn require_valid_index(target: &InspectedRelation<'_>, method: Oid, kind: &str) -> PgResult<Arc<Index>> {
    let name = &target.relation.name;
    if !target.relation.kind.is_index() {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{name}\" is not an index")));
    }
    let Some(index) = target.index()?.filter(|index| IndexMethod::implementation_oid(index.method) == method)
    else {
        let message = format!("only {kind} indexes are supported as targets for verification");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
            .detail(format!("Relation \"{name}\" is not a {kind} index.")));
    };
    if !index.row.indisvalid {
        let message = format!("cannot check index \"{name}\"");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail("Index is not valid."));
    }
    Ok(index)
}

/// Checks that the rows visible to a new snapshot have no duplicate keys. The keys are recomputed from the rows.
fn check_unique(
    InspectedRelation { scope, relation, table }: &InspectedRelation<'_>,
    nulls_not_distinct: bool,
) -> PgResult<()> {
    let scope = StatementScope::with_latest_snapshot(scope.tx)?;
    let rows = RowVersionScan::visible_to_snapshot(
        scope.open(table.oid)?.heap,
        scope.tx.txn(),
        scope.snapshot.clone(),
    );
    let found = with_sorted_keys(&scope, table, relation.oid, rows, None, |_, keys| {
        keys.first_duplicate(nulls_not_distinct)
    })?;
    found.map_or(Ok(()), |tid| {
        let message = format!("index uniqueness is violated for index \"{}\"", relation.name);
        Err(PgError::index_corrupted(message).detail(format!("Row {tid} has the key of another row.")))
    })
}

/// Checks that every row visible to a new snapshot has an index entry under its recomputed key.
fn check_all_rows_indexed(
    InspectedRelation { scope, relation, table }: &InspectedRelation<'_>,
    tree: &BTree,
) -> PgResult<()> {
    let scope = StatementScope::with_latest_snapshot(scope.tx)?;
    let rows = RowVersionScan::visible_to_snapshot(
        scope.open(table.oid)?.heap,
        scope.tx.txn(),
        scope.snapshot.clone(),
    );
    let missing = with_sorted_keys(&scope, table, relation.oid, rows, None, |_, keys| {
        keys.first_missing_from_tree(tree)
    })?;
    missing.map_or(Ok(()), |tid| {
        let (table, index) = (&table.name, &relation.name);
        let message = format!(
            "heap tuple {tid} from table \"{table}\" lacks matching index tuple within index \"{index}\""
        );
        Err(PgError::data_corrupted(message))
    })
}

/// Implements `verify_heapam`.
pub fn verify_heap(tx: Transaction<'_>, args: &[Datum]) -> PgResult<Vec<HeapCorruption>> {
    check_not_null(args, &["relation", "on_error_stop", "check_toast", "skip"])?;
    let (stops, check_toast) = (args[1].as_bool()?, args[2].as_bool()?);
    let skips = match &*args[3].as_str()?.to_ascii_lowercase() {
        // Rows never need freezing, so an all-visible page counts as all-frozen.
        "all-visible" | "all-frozen" => true,
        "none" => false,
        _ => {
            return Err(invalid_parameter_error("invalid skip option")
                .hint("Valid skip options are \"all-visible\", \"all-frozen\", and \"none\"."));
        }
    };
    with_locked_relation(tx, args[0].as_oid()?, |target| {
        target.check_kind(
            &[RelKind::Table, RelKind::MatView, RelKind::ToastTable, RelKind::Sequence],
            code::WRONG_OBJECT_TYPE,
            |name| format!("cannot check relation \"{name}\""),
        )?;
        let mut found: Vec<HeapCorruption> = Vec::new();
        let Some(heap) = target.heap()?.filter(|heap| heap.nblocks() > 0) else { return Ok(found) };
        let check = HeapCheckOptions {
            snapshot: &target.scope.snapshot,
            column_count: target.table.desc.len(),
            check_toast,
        };
        let blocks = block_range(&args[4], &args[5], heap.nblocks())?;
        let together = if skips { 1 } else { heap.max_read_ahead_blocks() };
        for first in blocks.clone().step_by(together) {
            if !skips || !heap.is_all_visible(first)? {
                found.extend(
                    heap.verify(first..blocks.end.min(first.saturating_add(together as u32)), &check)?,
                );
            }
            if let Some(block) = found.first().map(|damage| damage.block).filter(|_| stops) {
                found.retain(|damage| damage.block == block);
                break;
            }
        }
        Ok(found)
    })
}
