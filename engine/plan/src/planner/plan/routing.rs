//! Plans tuple routing: finding a row's partition, and inserting the row there (PostgreSQL's
//! src/backend/executor/execPartition.c).

use super::modify::ModifyTarget;
use crate::builder::Builder;
use crate::metadata::PartitionInfo;
use crate::metadata::TriggerEvent;
use crate::modify::{
    ModifyTable, PartitionKeyColumn, PartitionRouter, RouterTarget, Routing, RoutingTargetPartition,
};
use crate::program::{CallSite, Program};
use crate::range::{PlanRange, RangeKind};
use crate::slot::{RowSlots, Slot};
use redoubt_analyze::properties;
use redoubt_analyze::query::TargetEntry;
use redoubt_analyze::query::{CommandType, Expr, OnConflict, Var};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, TupleDesc, types};

impl Builder<'_> {
    /// Builds the routing of a partitioned table's new rows to its partitions. `row` holds the values of an INSERT.
    pub(crate) fn build_routing(
        &mut self,
        root: &ModifyTable,
        target: &ModifyTarget,
        row: &[TargetEntry],
    ) -> PgResult<Routing> {
        let mut leaves = Vec::new();
        let router = self.build_router(root, target, target.relid, row, &mut leaves)?;
        Ok(Routing { router, leaves })
    }

    fn build_router(
        &mut self,
        root: &ModifyTable,
        target: &ModifyTarget,
        relid: Oid,
        row: &[TargetEntry],
        leaves: &mut Vec<RoutingTargetPartition>,
    ) -> PgResult<PartitionRouter> {
        let facts = self.ctx.catalog.partition_info(relid)?;
        let PartitionInfo { name, desc, key, .. } = &*facts;
        let (partitions, lookup) = match self.constant_target_partition(&facts, target, row) {
            Some(at) => (&facts.partitions[at..=at], facts.lookup.with_single_partition()),
            None => (&facts.partitions[..], facts.lookup.clone()),
        };
        self.ctx.catalog.prefetch_relations(&Vec::from_iter(partitions.iter().map(|table| table.relid)))?;
        let mut program = Program::default();
        let mut keys = Vec::with_capacity(key.columns.len());
        for column in &key.columns {
            let mut expr = column.expr.clone();
            // The key refers to this table's own columns, but rows arrive in the layout of the statement's target.
            crate::planner::map_columns_by_name(&mut expr, desc, &target.desc);
            let expr = self.rebind_to_row(&expr, target.new_row_rt_index)?;
            let value = self.compile(&expr)?;
            program.append(value.program);
            let hash_function = match key.strategy {
                crate::partition::PartitionStrategy::Hash => Some(self.partition_hash_function(column)?),
                _ => None,
            };
            let attno = if let Expr::Var(var) = &column.expr { var.attno } else { 0 };
            keys.push(PartitionKeyColumn {
                attno,
                slot: value.slot,
                type_oid: column.type_oid,
                display_text: column.display_name.clone(),
                hash_function,
            });
        }
        let mut targets = Vec::with_capacity(partitions.len());
        for partition in partitions {
            targets.push(match partition.relkind {
                RelKind::PartitionedTable => RouterTarget::Subpartitioned(Box::new(self.build_router(
                    root,
                    target,
                    partition.relid,
                    row,
                    leaves,
                )?)),
                _ => {
                    let leaf = self.build_routed_table(root, target, partition.clone())?;
                    leaves.push(leaf);
                    RouterTarget::Leaf(leaves.len() - 1)
                }
            });
        }
        Ok(PartitionRouter {
            relid,
            name: name.clone(),
            schema: facts.schema.clone(),
            partition_key_program: program,
            keys,
            lookup,
            targets,
        })
    }

    /// Returns the partition that all rows go to, if their key is constant. The other partitions then need not be
    /// opened or locked.
    fn constant_target_partition(
        &self,
        facts: &PartitionInfo,
        target: &ModifyTarget,
        row: &[TargetEntry],
    ) -> Option<usize> {
        if facts.key.strategy == crate::partition::PartitionStrategy::Hash
            || facts.key.columns.iter().any(|column| column.user_defined_order.is_some())
        {
            return None;
        }
        let mut key = Vec::new();
        for column in &facts.key.columns {
            let attno = target.desc.position(&column.display_name).filter(|_| column.attno > 0)? as i16 + 1;
            let value = &row.iter().find(|entry| entry.target_attno == attno)?.expr;
            let varies =
                |node: &Expr| matches!(node, Expr::Var(_) | Expr::SubLink(_) | Expr::FieldSelect { .. });
            match value {
                Expr::Const { value, .. } => {
                    key.push(value.clone());
                    key.last_mut()?.convert_to_current_row_types(self.ctx.env).ok()?;
                }
                _ if crate::planner::conditions::pruning::has_parameter(value)
                    && properties::is_immutable(value)
                    && !redoubt_analyze::visit::any_node(value, &mut |node, _| varies(node)) => {}
                _ => return None,
            }
        }
        if key.len() < facts.key.columns.len() {
            self.prunable_partition_count.update(|count| count + facts.partitions.len());
            return None;
        }
        facts.lookup.find_partition(&key, 0)
    }

    /// Adds ON CONFLICT to each partition. A partition uses its own indexes that are attached to the arbiter indexes.
    pub(crate) fn add_on_conflict_to_partitions(
        &mut self,
        conflict: &OnConflict,
        target: &ModifyTarget,
        routing: &mut Routing,
    ) -> PgResult<()> {
        for leaf in &mut routing.leaves {
            let node = &mut leaf.node;
            let mut clause = conflict.clone();
            clause.arbiter_indexes.clear();
            for index in &node.indexes {
                let wholes = self.ctx.catalog.index_parents(index.index.oid)?;
                if conflict.arbiter_indexes.iter().any(|oid| wholes.contains(oid)) {
                    clause.arbiter_indexes.push(index.index.oid);
                }
            }
            if clause.arbiter_indexes.len() != conflict.arbiter_indexes.len() {
                return Err(PgError::internal("invalid arbiter index list"));
            }
            let write_info = node.write_info.clone();
            let own = ModifyTarget {
                range: node.rt_index,
                relid: node.relid,
                desc: write_info.desc.clone(),
                new_row_rt_index: self.add_rte_backed_by_slots(
                    node.rt_index,
                    node.new_row.0,
                    write_info.desc.len(),
                ),
                new_row_slot: node.new_row.0,
                write_info,
            };
            if conflict.do_update {
                map_on_conflict_to_partition(&mut clause, target, &own.desc)?;
                // The updated row may no longer belong to this partition.
                node.partition_check = self.compile_partition_check(&own)?;
            }
            node.on_conflict = Some(self.compile_on_conflict(clause, target.range, &own, node)?);
        }
        Ok(())
    }

    fn partition_hash_function(
        &mut self,
        column: &crate::partition::PartitionColumn,
    ) -> PgResult<(redoubt_functions::ScalarFn, crate::program::CallSiteId)> {
        let function = self.ctx.catalog.extended_hash_function(column.family, column.opclass_input_type)?;
        let (function, proc_oid) = function
            .ok_or_else(|| PgError::unsupported("partitioning by hash codes of a type without them"))?;
        let site = self.add_call_site(CallSite {
            arg_types: [column.type_oid, types::INT8].into(),
            result_type: types::INT8,
            result_desc: None,
            collation: column.collation,
            variadic: false,
            proc_oid,
            name: "".into(),
        });
        Ok((function, site))
    }

    /// Builds the INSERT into one partition.
    fn build_routed_table(
        &mut self,
        root: &ModifyTable,
        target: &ModifyTarget,
        partition: crate::metadata::MemberTable,
    ) -> PgResult<RoutingTargetPartition> {
        let range = self.ranges.len();
        let entry = PlanRange {
            alias: partition_alias(self, target.range),
            column_names: partition.desc.attrs.iter().map(|attr| attr.name.clone()).collect(),
            column_types: (1..=partition.desc.len() as i16)
                .map(|attno| crate::metadata::column_type(&partition.desc, attno))
                .collect(),
            kind: RangeKind::Relation {
                relid: partition.relid,
                relkind: partition.relkind,
                desc: partition.desc.clone(),
            },
            sample: None,
            parent: Some(target.range),
        };
        self.ranges.push(entry);
        self.local_range_indexes.push(usize::MAX);
        let own = self.modify_target_for_range(range)?;
        let mut node = ModifyTable::for_child_table(&own, root);
        node.operation = CommandType::Insert;
        self.compile_row_checks(&mut node, &own)?;
        node.error_message_columns = columns_in_target_order(&target.desc, &own);
        // Routing has already checked the partition constraint, unless a trigger changes the row afterwards.
        if !own.write_info.triggers.iter().any(|trigger| trigger.is_before_row(TriggerEvent::Insert)) {
            node.partition_check = None;
        }
        let input_slots = common_column_slots(&target.desc, target.new_row_slot, &own.desc, own.new_row_slot);
        let returning_copies = match root.reads_modified_rows() {
            true => input_slots.iter().map(|(from, to)| (*to, *from)).collect(),
            false => Vec::new(),
        };
        Ok(RoutingTargetPartition { node, input_slots, returning_slot_copies: returning_copies })
    }
}

fn partition_alias(builder: &Builder<'_>, item: usize) -> std::sync::Arc<str> {
    builder.ranges[item].alias.clone()
}

/// Returns the slots and types of a child table's row, in the column order of the statement's target table.
pub(crate) fn columns_in_target_order(target: &TupleDesc, own: &ModifyTarget) -> Vec<(Slot, Oid)> {
    let columns = target.attrs.iter().filter(|column| !column.dropped);
    let place = |column: &redoubt_functions::Attribute| {
        Some((own.new_row_slot.plus(own.desc.position(&column.name)?), column.type_oid))
    };
    columns.filter_map(place).collect()
}

/// Rewrites DO UPDATE, which refers to the columns of the statement's target, to refer to a partition's columns.
fn map_on_conflict_to_partition(
    clause: &mut OnConflict,
    target: &ModifyTarget,
    own: &TupleDesc,
) -> PgResult<()> {
    let place = |attno: i16| {
        let name = &target.desc.attrs.get(attno.checked_sub(1)? as usize)?.name;
        own.position(name).map(|at| at as i16 + 1)
    };
    let numbers = 1..=target.desc.len() as i16;
    if own.len() == target.desc.len()
        && numbers.clone().all(|attno| place(attno).is_none_or(|own| own == attno))
    {
        return Ok(());
    }
    let excluded = clause.excluded_rt;

    let exprs = clause.set.iter_mut().map(|entry| &mut entry.expr).chain(&mut clause.where_clause);
    for expr in exprs {
        crate::planner::inspect::replace_vars(expr, &mut |var| {
            if var.rt != target.range && Some(var.rt) != excluded {
                return None;
            }
            if var.attno == 0 {
                let fields = target.desc.attrs.iter().zip(1..).map(|(column, attno)| {
                    let ty = redoubt_analyze::query::ColumnType {
                        type_oid: column.type_oid,
                        typmod: column.typmod,
                        collation: column.collation,
                    };
                    place(attno).map_or(Expr::Const { value: redoubt_functions::Datum::Null, ty }, |own| {
                        crate::builder::column_var(var.rt, own, ty)
                    })
                });
                return Some(Expr::Row {
                    fields: fields.collect(),
                    ty: Expr::Var(*var).ty(),
                    names: Vec::new(),
                });
            }
            let attno = place(var.attno)?;
            Some(Expr::Var(Var { attno, ..*var }))
        });
    }

    for entry in &mut clause.set {
        let own = place(entry.target_attno);
        entry.target_attno = own.ok_or_else(|| PgError::internal("a partition lacks a column"))?;
    }
    Ok(())
}

/// Returns a pair of slots, one from each row, for each column that two rows have in common.
pub(crate) fn common_column_slots(
    from: &TupleDesc,
    first: Slot,
    to: &TupleDesc,
    other: Slot,
) -> Vec<(Slot, Slot)> {
    let columns = from.attrs.iter().enumerate().filter(|(_, column)| !column.dropped);
    let pair = |(at, column): (usize, &redoubt_functions::Attribute)| {
        Some((first.plus(at), other.plus(to.position(&column.name)?)))
    };
    columns.filter_map(pair).collect()
}

impl ModifyTable {
    /// Returns the node for one partition or inheritance child, with the statement-level settings of the tree's `root`
    /// node.
    pub(crate) fn for_child_table(own: &ModifyTarget, root: &ModifyTable) -> ModifyTable {
        ModifyTable {
            ctid: root.ctid,
            old_row: Some(RowSlots(own.new_row_slot)),
            root_write_info: Some(root.write_info.clone()),
            has_returning: root.has_returning,
            sets_command_tag: root.sets_command_tag,
            ..ModifyTable::new(own, root.child, root.operation)
        }
    }

    /// Creates a ModifyTable node without any compiled expressions.
    pub(crate) fn new(own: &ModifyTarget, child: crate::node::NodeId, operation: CommandType) -> ModifyTable {
        ModifyTable {
            child,
            operation,
            relid: own.relid,
            rt_index: own.range,
            ctid: None,
            new_row: RowSlots(own.new_row_slot),
            old_row: None,
            assigned_columns: Vec::new(),
            write_info: own.write_info.clone(),
            root_write_info: None,
            generated_columns: Vec::new(),
            not_null_virtual_columns: Vec::new(),
            copy_where_condition: None,
            may_read_copied_rows: false,
            reads_whole_input_first: false,
            partition_check: None,
            check_constraints: Vec::new(),
            view_check_options: Vec::new(),
            policy_checks: Vec::new(),
            indexes: Vec::new(),
            is_column_indexed: vec![false; own.desc.len()],
            is_column_unread: Vec::new(),
            may_be_fk_target_by_column: vec![false; own.desc.len()],
            on_conflict: None,
            merge_clauses: Vec::new(),
            source_row_test: None,
            returning_slots: Default::default(),
            has_returning: false,
            returning_system_columns: Vec::new(),
            sets_command_tag: false,
            recheck: Default::default(),
            target_tree: None,
            error_message_columns: Vec::new(),
            routing: None,
        }
    }
}
