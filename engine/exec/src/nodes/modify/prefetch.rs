//! Predicts the index leaves that upcoming rows will need. Triggers and generated columns are ignored, since a wrong
//! guess costs only one page read.

use super::bulk_insert::new_row_slots;
use super::index_entries::build_index_key;
use super::routing::find_leaf_partition;
use super::tree::{copy_slots, table_index_for_row};
use super::{modify_table_plan, target_tid};
use crate::context::OpenIndex;
use crate::exec::Exec;
use redoubt_access::{FetchBuf, Heap, IndexPrefetcher, split_gin_keys};
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_plan::NodeId;
use redoubt_plan::metadata::IndexForm;
use redoubt_plan::modify::ModifyTable;
use std::sync::Arc;

/// Adds the index lookups for the child's current row.
pub(super) fn add_lookups_for_row(
    x: &mut Exec<'_>,
    id: NodeId,
    lookups: &mut IndexPrefetcher,
) -> PgResult<()> {
    let root = modify_table_plan(x, id);
    let node = match (root.operation, &root.target_tree, &root.routing) {
        (CommandType::Update, Some(tree), _) => &tree.tables[table_index_for_row(x, tree)?].modify_node,
        (CommandType::Insert, _, Some(routing)) => {
            let leaf = &routing.leaves[find_leaf_partition(x, &routing.router)?];
            copy_slots(x, &leaf.input_slots);
            &leaf.node
        }
        (CommandType::Insert | CommandType::Update, ..) => root,
        _ => return Ok(()),
    };
    if node.indexes.is_empty() {
        return Ok(());
    }
    let (heap, mut key) = (x.ctx.storage.session_interface.open(node.relid)?.heap, Vec::new());
    if root.operation == CommandType::Update {
        assign_indexed_columns(x, node, &heap)?;
    }
    for index in &node.indexes {
        let is_tree = matches!(index.index.form, IndexForm::Btree | IndexForm::Hash(_) | IndexForm::Gin(_));
        if is_tree && build_index_key(x, index, &mut key)?.is_some() {
            let conflict_heap = (index.index.unique && node.on_conflict.is_some()).then_some(&heap);
            add_lookup_for_key(&x.ctx.storage.open_for_insert(&index.index)?, &key, conflict_heap, lookups);
        }
    }
    Ok(())
}

/// Adds the lookup of one key in one index to the prefetcher. `conflict_heap` is the table's heap, and is given only if
/// existing rows with that key will be read.
pub(super) fn add_lookup_for_key(
    index: &OpenIndex,
    key: &[u8],
    conflict_heap: Option<&Arc<Heap>>,
    lookups: &mut IndexPrefetcher,
) {
    match index {
        OpenIndex::BTree(tree) => lookups.add_key(tree, key, conflict_heap),
        OpenIndex::Gin(tree) => split_gin_keys(key).for_each(|key| lookups.add_key(tree, key, None)),
        OpenIndex::Gist(..) | OpenIndex::Brin(_) | OpenIndex::Vector(_) => {}
    }
}

fn assign_indexed_columns(x: &mut Exec<'_>, node: &ModifyTable, heap: &Arc<Heap>) -> PgResult<()> {
    let (mut old, is_indexed) =
        (FetchBuf::without_detoasting(), |at| node.is_column_indexed.get(at) == Some(&true));
    if heap.fetch_partially_detoasted(target_tid(x, node)?, is_indexed, &mut old)? {
        x.deform_partial(
            (heap, &node.write_info.desc),
            old.tuple(),
            &new_row_slots(node, is_indexed),
            &|_| false,
        )?;
    }
    for &(attno, slot) in &node.assigned_columns {
        x.set(node.new_row.column_slot(attno as usize - 1), x.get(slot).clone());
    }
    Ok(())
}
