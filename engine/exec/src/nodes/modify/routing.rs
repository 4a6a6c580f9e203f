//! Routes the rows of a partitioned table to their partitions.

use super::tree::copy_slots;
use super::{ModifyTableState, TargetTable, finish_row, insert};
use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, io};
use redoubt_plan::RelKind;
use redoubt_plan::modify::{ModifyTable, PartitionRouter, RouterTarget, Routing};
use redoubt_plan::partition::{HASH_SEED, combine_hashes};

impl ModifyTableState {
    /// Inserts the child's rows up to the next one that RETURNING outputs. Returns false at the end.
    pub(super) fn next_routed_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        routing: &'a Routing,
    ) -> PgResult<bool> {
        if node.copy_where_condition.is_none() && super::multi_insert::should_batch(x, self.id, node)? {
            return self.insert_routed_in_batches(x, node, routing).map(|()| false);
        }
        loop {
            // The memory limit is checked for every row, since triggers may keep a copy of each.
            redoubt_functions::memory::check_memory_limit()?;
            if !self.child.next(x)? {
                self.is_done = true;
                return Ok(false);
            }
            if let Some(condition) = &node.copy_where_condition
                && !is_true(x.eval_value(condition)?)
            {
                continue;
            }
            if self.route_and_insert(x, node, routing)? && finish_row(x, node)? {
                check_returning_system_columns(x, node, routing, None)?;
                return Ok(true);
            }
        }
    }

    /// Inserts the new row into its partition. Returns false if a trigger or ON CONFLICT skipped it.
    pub(super) fn route_and_insert<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        routing: &'a Routing,
    ) -> PgResult<bool> {
        route_and_insert(x, node, routing, &mut self.leaf_partitions)
    }
}

/// Like [`ModifyTableState::route_and_insert`], but takes the already opened partitions as the argument `leaves`.
pub(super) fn route_and_insert<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    routing: &'a Routing,
    leaves: &mut Vec<Option<Box<TargetTable>>>,
) -> PgResult<bool> {
    // The table may itself be a partition.
    x.check_partition(node, &routing.router.name)?;
    leaves.resize_with(routing.leaves.len(), || None);
    let at = find_leaf_partition(x, &routing.router)?;
    let leaf = &routing.leaves[at];
    if leaf.node.write_info.relation.kind == RelKind::ForeignTable {
        copy_slots(x, &leaf.input_slots);
        return super::foreign::change_foreign_row(x, &leaf.node, CommandType::Insert)
            .inspect(|_| copy_slots(x, &leaf.returning_slot_copies));
    }
    let target = open_leaf(x, &leaf.node, &mut leaves[at])?;
    copy_slots(x, &leaf.input_slots);
    let inserted = insert::insert(x, &leaf.node, target)?;
    copy_slots(x, &leaf.returning_slot_copies);
    Ok(inserted)
}

/// Returns the open partition in `opened`, and opens it first if this is its first row.
pub(super) fn open_leaf<'a, 't>(
    x: &mut Exec<'a>,
    leaf: &'a ModifyTable,
    opened: &'t mut Option<Box<TargetTable>>,
) -> PgResult<&'t mut TargetTable> {
    let target = match opened.take() {
        Some(target) => target,
        None => {
            x.register_trigger_table(leaf);
            TargetTable::open(x, leaf)?
        }
    };
    Ok(opened.insert(target))
}

/// Rejects the tuple header's system columns (`xmin` and the like) in RETURNING for a row routed to a partition, in the
/// cases where PostgreSQL does.
///
/// PostgreSQL can return these columns only if it last built the tuple for a partition, not for the partitioned table.
/// That happens in two cases. Either the destination's column order differs from the partitioned table's, or the row is
/// moved out of a partition (`from`) that has the partitioned table's column order.
pub(super) fn check_returning_system_columns<'a>(
    x: &mut Exec<'a>,
    node: &ModifyTable,
    routing: &'a Routing,
    from: Option<&ModifyTable>,
) -> PgResult<()> {
    /// The attribute numbers of the system columns in the tuple header, `cmax` to `xmin`.
    const HEADER_COLUMN_ATTNOS: std::ops::RangeInclusive<i16> = -5..=-2;
    if !node.returning_system_columns.iter().any(|(attno, _)| HEADER_COLUMN_ATTNOS.contains(attno)) {
        return Ok(());
    }
    let is_alike = |partition: &ModifyTable| {
        let [own, whole] =
            [partition, node].map(|table| table.write_info.desc.attrs.iter().map(|column| &column.name));
        own.eq(whole)
    };
    if from.is_some_and(is_alike) || !is_alike(&routing.leaves[find_leaf_partition(x, &routing.router)?].node)
    {
        return Ok(());
    }
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "cannot retrieve a system column in this context"))
}

/// Finds the leaf partition for the new row, descending through all levels.
pub(super) fn find_leaf_partition<'a>(x: &mut Exec<'a>, mut router: &'a PartitionRouter) -> PgResult<usize> {
    loop {
        x.run(&router.partition_key_program)?;
        let mut key: Vec<Datum> = router.keys.iter().map(|key| x.get(key.slot).clone()).collect();
        key.iter_mut().try_for_each(|value| value.convert_to_current_row_types(x.ctx.env))?;
        let hash = partition_hash(x, router, &key)?;
        match router.lookup.route_key(x.ctx.env, &key, hash)?.map(|place| &router.targets[place]) {
            Some(RouterTarget::Leaf(at)) => return Ok(*at),
            Some(RouterTarget::Subpartitioned(further)) => router = further,
            None => return Err(no_partition_error(x, router, &key)),
        }
    }
}

/// Computes the partition hash of a key, ignoring NULLs (`compute_partition_hash_value`).
fn partition_hash(x: &Exec<'_>, router: &PartitionRouter, key: &[Datum]) -> PgResult<u64> {
    let mut all = 0;
    for (column, value) in router.keys.iter().zip(key).filter(|(_, value)| !value.is_null()) {
        let Some((function, site)) = &column.hash_function else { return Ok(0) };
        let code = function(&x.call_context(*site), &[value.clone(), Datum::Int8(HASH_SEED)])?;
        all = combine_hashes(all, code.as_int8()? as u64);
    }
    Ok(all)
}

/// Returns the `23514` error for a row that fits no partition.
fn no_partition_error(x: &Exec<'_>, router: &PartitionRouter, key: &[Datum]) -> PgError {
    let names: Vec<&str> = router.keys.iter().map(|key| &*key.display_text).collect();
    let text = |(column, value): (&redoubt_plan::modify::PartitionKeyColumn, &Datum)| match value {
        Datum::Null => "null".to_owned(),
        value => io::output_string(value, column.type_oid, x.ctx.env).unwrap_or_else(|_| "?".to_owned()),
    };
    let values: Vec<String> = router.keys.iter().zip(key).map(text).collect();
    let message = format!("no partition of relation \"{}\" found for row", router.name);
    let error = PgError::new(code::CHECK_VIOLATION, message).table(&*router.schema, &*router.name);
    let columns: Vec<i16> = router.keys.iter().map(|key| key.attno).collect();
    match x.ctx.storage.session_interface.may_read(router.relid, &columns) {
        Ok(true) => error.detail(format!(
            "Partition key of the failing row contains ({}) = ({}).",
            names.join(", "),
            values.join(", ")
        )),
        Ok(false) => error,
        Err(failure) => failure,
    }
}
