//! Plans tuple routing: finding a row's partition, and inserting the row there (PostgreSQL's
//! src/backend/executor/execPartition.c).

use super::modify::Target;
use crate::builder::Builder;
use crate::facts::PartitionFacts;
use crate::facts::TriggerEvent;
use crate::modify::{ModifyTable, RoutedTable, Router, RouterKey, RouterPlace, Routing};
use crate::program::{CallSite, Program};
use crate::range::{PlanRange, RangeKind};
use crate::slot::{RowSlots, Slot};
use redoubt_analyze::properties;
use redoubt_analyze::query::TargetEntry;
use redoubt_analyze::query::{CommandType, Expr, OnConflict, Var};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, TupleDesc, types};

impl Builder<'_> {
    /// Builds the routing of a partitioned table's new rows to its partitions. `row` holds the values of an INSERT.
    pub(crate) fn routing(
        &mut self,
        root: &ModifyTable,
        target: &Target,
        row: &[TargetEntry],
    ) -> PgResult<Routing> {
        let mut leaves = Vec::new();
        let router = self.router(root, target, target.relid, row, &mut leaves)?;
        Ok(Routing { router, leaves })
    }

    fn router(
        &mut self,
        root: &ModifyTable,
        target: &Target,
        relid: Oid,
        row: &[TargetEntry],
        leaves: &mut Vec<RoutedTable>,
    ) -> PgResult<Router> {
        let facts = self.ctx.catalog.partition_facts(relid)?;
        let PartitionFacts { name, desc, key, .. } = &*facts;
        let (partitions, table) = match self.only_partition(&facts, target, row) {
            Some(at) => (&facts.partitions[at..=at], facts.table.of_one()),
            None => (&facts.partitions[..], facts.table.clone()),
        };
        self.ctx.catalog.open_ahead(&Vec::from_iter(partitions.iter().map(|table| table.relid)))?;
        let mut program = Program::default();
        let mut keys = Vec::with_capacity(key.columns.len());
        for column in &key.columns {
            let mut expr = column.expr.clone();
            // The key refers to this table's own columns, but rows arrive in the layout of the statement's target.
            crate::planner::over_columns(&mut expr, desc, &target.desc);
            let expr = self.over_row(&expr, target.new_range)?;
            let value = self.compile(&expr)?;
            program.append(value.program);
            let hash = match key.strategy {
                crate::partition::PartitionStrategy::Hash => Some(self.partition_hash(column)?),
                _ => None,
            };
            let attno = if let Expr::Var(var) = &column.expr { var.attno } else { 0 };
            keys.push(RouterKey {
                attno,
                slot: value.slot,
                type_oid: column.type_oid,
                text: column.text.clone(),
                hash,
            });
        }
        let mut places = Vec::with_capacity(partitions.len());
        for partition in partitions {
            places.push(match partition.relkind {
                'p' => {
                    RouterPlace::Further(Box::new(self.router(root, target, partition.relid, row, leaves)?))
                }
                _ => {
                    let leaf = self.routed_table(root, target, partition.clone())?;
                    leaves.push(leaf);
                    RouterPlace::Leaf(leaves.len() - 1)
                }
            });
        }
        Ok(Router { relid, name: name.clone(), program, keys, table, places })
    }

    /// Returns the partition that all rows go to, if their key is constant. The other partitions then need not be
    /// opened or locked.
    fn only_partition(&self, facts: &PartitionFacts, target: &Target, row: &[TargetEntry]) -> Option<usize> {
        if facts.key.strategy == crate::partition::PartitionStrategy::Hash
            || facts.key.columns.iter().any(|column| column.user_order.is_some())
        {
            return None;
        }
        let mut key = Vec::new();
        for column in &facts.key.columns {
            let attno = target.desc.position(&column.text).filter(|_| column.attno > 0)? as i16 + 1;
            let value = &row.iter().find(|entry| entry.target_attno == attno)?.expr;
            let varies =
                |node: &Expr| matches!(node, Expr::Var(_) | Expr::SubLink(_) | Expr::FieldSelect { .. });
            match value {
                Expr::Const { value, .. } => {
                    key.push(value.clone());
                    key.last_mut()?.conform(self.ctx.env).ok()?;
                }
                _ if crate::planner::conditions::pruning::has_parameter(value)
                    && properties::is_immutable(value)
                    && !redoubt_analyze::visit::any(value, &mut |node, _| varies(node)) => {}
                _ => return None,
            }
        }
        if key.len() < facts.key.columns.len() {
            self.prunable_partitions.update(|count| count + facts.partitions.len());
            return None;
        }
        facts.table.find(&key, 0)
    }

    /// Adds ON CONFLICT to each partition, using the partition's own parts of the arbiter indexes.
    pub(crate) fn route_conflicts(
        &mut self,
        conflict: &OnConflict,
        target: &Target,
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
            let rules = node.rules.clone();
            let own = Target {
                range: node.range,
                relid: node.relid,
                desc: rules.desc.clone(),
                new_range: self.row_range(node.range, node.new_row.0, rules.desc.len()),
                new_row: node.new_row.0,
                rules,
            };
            if conflict.do_update {
                renumber_clause(&mut clause, target, &own.desc)?;
                // The updated row may no longer belong to this partition.
                node.partition = self.partition_filter(&own)?;
            }
            node.conflict = Some(self.conflict(clause, target.range, &own, node)?);
        }
        Ok(())
    }

    fn partition_hash(
        &mut self,
        column: &crate::partition::PartitionColumn,
    ) -> PgResult<(redoubt_functions::ScalarFn, crate::program::SiteId)> {
        let function = self.ctx.catalog.extended_hash(column.family, column.class_type)?;
        let (function, proc_oid) = function
            .ok_or_else(|| PgError::unsupported("partitioning by hash codes of a type without them"))?;
        let site = self.site(CallSite {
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
    fn routed_table(
        &mut self,
        root: &ModifyTable,
        target: &Target,
        partition: crate::facts::TreeTable,
    ) -> PgResult<RoutedTable> {
        let range = self.ranges.len();
        let entry = PlanRange {
            alias: partition_alias(self, target.range),
            column_names: partition.desc.attrs.iter().map(|attr| attr.name.clone()).collect(),
            columns: (1..=partition.desc.len() as i16)
                .map(|attno| crate::facts::column_type(&partition.desc, attno))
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
        self.local_index.push(usize::MAX);
        let own = self.target_at(range)?;
        let mut node = ModifyTable::for_table(&own, root);
        node.operation = CommandType::Insert;
        self.compile_rules(&mut node, &own)?;
        node.shown = shown_columns(&target.desc, &own);
        // Routing has already checked the partition constraint, unless a trigger changes the row afterwards.
        if !own.rules.triggers.iter().any(|trigger| trigger.is_before_row(TriggerEvent::Insert)) {
            node.partition = None;
        }
        let given = same_columns(&target.desc, target.new_row, &own.desc, own.new_row);
        let returned = match root.shows_rows() {
            true => given.iter().map(|(from, to)| (*to, *from)).collect(),
            false => Vec::new(),
        };
        Ok(RoutedTable { node, given, returned })
    }
}

fn partition_alias(builder: &Builder<'_>, item: usize) -> std::sync::Arc<str> {
    builder.ranges[item].alias.clone()
}

/// Returns the slots and types of a member table's row, in the column order of the statement's target.
pub(crate) fn shown_columns(target: &TupleDesc, own: &Target) -> Vec<(Slot, Oid)> {
    let columns = target.attrs.iter().filter(|column| !column.dropped);
    let place = |column: &redoubt_functions::Attribute| {
        Some((own.new_row.plus(own.desc.position(&column.name)?), column.type_oid))
    };
    columns.filter_map(place).collect()
}

/// Rewrites DO UPDATE, which refers to the columns of the statement's target, to refer to a partition's columns.
fn renumber_clause(clause: &mut OnConflict, target: &Target, own: &TupleDesc) -> PgResult<()> {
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

/// Pairs of slots of the columns that two rows have in common.
pub(crate) fn same_columns(from: &TupleDesc, first: Slot, to: &TupleDesc, other: Slot) -> Vec<(Slot, Slot)> {
    let columns = from.attrs.iter().enumerate().filter(|(_, column)| !column.dropped);
    let pair = |(at, column): (usize, &redoubt_functions::Attribute)| {
        Some((first.plus(at), other.plus(to.position(&column.name)?)))
    };
    columns.filter_map(pair).collect()
}

impl ModifyTable {
    /// Returns the node for one member table, with the statement-level settings of the tree's `root`.
    pub(crate) fn for_table(own: &Target, root: &ModifyTable) -> ModifyTable {
        ModifyTable {
            ctid: root.ctid,
            old_row: Some(RowSlots(own.new_row)),
            named: Some(root.rules.clone()),
            returning: root.returning,
            sets_tag: root.sets_tag,
            ..ModifyTable::new(own, root.child, root.operation)
        }
    }

    /// A node with nothing compiled yet.
    pub(crate) fn new(own: &Target, child: crate::node::NodeId, operation: CommandType) -> ModifyTable {
        ModifyTable {
            child,
            operation,
            relid: own.relid,
            range: own.range,
            ctid: None,
            new_row: RowSlots(own.new_row),
            old_row: None,
            assigned: Vec::new(),
            rules: own.rules.clone(),
            named: None,
            generated: Program::default(),
            required: Vec::new(),
            condition: None,
            reads_earlier_rows: false,
            partition: None,
            checks: Vec::new(),
            view_checks: Vec::new(),
            policy_checks: Vec::new(),
            indexes: Vec::new(),
            indexed: vec![false; own.desc.len()],
            unread: Vec::new(),
            referable: vec![false; own.desc.len()],
            conflict: None,
            merge: Vec::new(),
            has_source: None,
            returned: Default::default(),
            returning: false,
            returning_system: Vec::new(),
            sets_tag: false,
            recheck: Default::default(),
            tree: None,
            shown: Vec::new(),
            routing: None,
        }
    }
}
