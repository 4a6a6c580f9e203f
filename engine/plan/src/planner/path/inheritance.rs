//! Paths for inheritance trees and partitioned tables.
//!
//! The join search treats a FROM item over such a tree as one relation, whose paths combine those of its member tables
//! (`expand_inherited_rtentry` and `set_append_rel_pathlist` in PostgreSQL's inherit.c and allpaths.c). Each member has
//! its own range-table entry, for EXPLAIN and for its indexes. Its columns share the parent's slots.

use super::base::range_width;
use super::index_paths::is_index_predicate_implied;
use crate::builder::ChildColumns;
use crate::metadata::{MemberTable, Rewrite, column_type};
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::EquivalenceMember;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::inspect;
use crate::planner::level::{BaseRel, BaseRelKind, LevelPlanner};
use crate::planner::path::{self, Path, PathKey, PathKind, order_satisfies};
use crate::planner::relset::RelSet;
use crate::range::{PlanRange, RangeKind};
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::TupleDesc;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Returns the kind of base relation for a table: a single table, or a tree if it has partitions or inheritance
    /// children.
    pub(crate) fn table_kind(
        &mut self,
        range: usize,
        local: usize,
        clauses: &[Rc<Clause>],
    ) -> PgResult<BaseRelKind> {
        let entry = &self.query.rtable[local];
        let RteKind::Relation { relid, relkind, .. } = entry.kind else {
            return Err(PgError::internal("only a table has tables that inherit from it"));
        };
        let tables = match entry.only {
            true => None,
            false if relkind == RelKind::PartitionedTable => {
                Some(self.builder.prune_partitions(range, relid, clauses)?)
            }
            false => self.builder.ctx.catalog.inheritance_tree(relid)?,
        };
        let members: Option<Vec<_>> =
            tables.as_ref().map(|tables| tables.iter().map(|table| table.relid).collect());
        self.builder.ctx.catalog.prefetch_relations(members.as_deref().unwrap_or(&[relid]))?;
        match tables {
            Some(tables) => {
                let members = tables.into_iter().map(|table| self.add_member_table(range, local, table));
                Ok(BaseRelKind::InheritanceTree { members: members.collect::<PgResult<_>>()? })
            }
            // With ONLY, a partitioned table has no rows.
            None if relkind == RelKind::PartitionedTable => {
                Ok(BaseRelKind::InheritanceTree { members: Vec::new() })
            }
            None => Ok(BaseRelKind::Table { relid, size: self.builder.ctx.catalog.relation_size(relid)? }),
        }
    }

    /// Registers one partition or inheritance child as a base relation that takes no part in the join search.
    fn add_member_table(
        &mut self,
        parent_rt_index: usize,
        local: usize,
        table: MemberTable,
    ) -> PgResult<usize> {
        let range = self.builder.ranges.len();
        let item = &self.builder.ranges[parent_rt_index];
        let RangeKind::Relation { desc, .. } = &item.kind else {
            return Err(PgError::internal("a tree's item is a table"));
        };
        let attnos: Vec<i16> = desc
            .attrs
            .iter()
            .map(|attr| match attr.dropped {
                true => 0,
                false => table.desc.position(&attr.name).map_or(0, |at| at as i16 + 1),
            })
            .collect();
        let columns = ChildColumns { parent_rt_index, attnos, desc: desc.clone() };
        // Column aliases of the parent also apply to the member's columns.
        let names = table.desc.attrs.iter().enumerate().map(|(at, attr)| {
            columns
                .parent_attno(at as i16 + 1)
                .map_or_else(|| attr.name.clone(), |attno| item.column_names[attno as usize - 1].clone())
        });
        let entry = PlanRange {
            alias: item.alias.clone(),
            column_names: names.collect(),
            column_types: (1..=table.desc.len() as i16)
                .map(|attno| column_type(&table.desc, attno))
                .collect(),
            kind: RangeKind::Relation { relid: table.relid, relkind: table.relkind, desc: table.desc },
            sample: item.sample.clone(),
            parent: Some(parent_rt_index),
        };
        let used = self.builder.used_columns(parent_rt_index);
        let used = used.into_iter().filter_map(|attno| columns.child_attno(attno)).collect();
        self.builder.ranges.push(entry);
        self.builder.local_range_indexes.push(local);
        self.builder.referenced_columns.insert(range, used);
        self.builder.child_columns.insert(range, columns);
        self.local_rt_indexes.insert(range);
        let size = self.builder.ctx.catalog.relation_size(table.relid)?;
        let mut base = BaseRel::new(range, BaseRelKind::Table { relid: table.relid, size });
        base.width = range_width(self.builder, range)?;
        self.estimate_base_rel_size(&mut base, local)?;
        self.base_rels.insert(range, base);
        Ok(range)
    }

    /// Plans the scans of an inheritance parent and all of its descendant tables, and combines them.
    pub(crate) fn plan_inheritance_tree(&mut self, range: usize, members: &[usize]) -> PgResult<()> {
        let restrictions = self.base_rels[&range].restrictions.clone();
        self.add_child_equivalences(range, members)?;
        let mut live = Vec::with_capacity(members.len());
        for &member in members {
            let clauses = self.translate_clauses_to_member(&restrictions, range, member)?;
            if self.is_excluded(member, &clauses)? {
                continue;
            }
            self.base_rels.get_mut(&member).expect("registered").restrictions = clauses;
            self.plan_base_rel(member)?;
            live.push(member);
        }
        let rows: f64 = live.iter().map(|member| self.base_rels[member].rows).sum();
        let widths: f64 = live
            .iter()
            .map(|member| f64::from(self.base_rels[member].width) * self.base_rels[member].rows)
            .sum();
        let base = self.base_rels.get_mut(&range).expect("registered");
        base.rows = if live.is_empty() { 1.0 } else { clamp_rows(rows) };
        base.tuples = base.rows;
        if rows > 0.0 {
            base.width = (widths / rows).round() as i32;
        }
        let paths = if live.is_empty() {
            vec![self.empty_path(range)]
        } else {
            self.inheritance_tree_paths(range, &live)?
        };
        self.base_rels.get_mut(&range).expect("registered").paths = paths;
        self.split_for_partitionwise_planning(range, &live)
    }

    /// Returns the paths that read the given partitions or inheritance children of a FROM item.
    pub(crate) fn inheritance_tree_paths(&mut self, range: usize, live: &[usize]) -> PgResult<Vec<Rc<Path>>> {
        let mut paths = Vec::new();
        self.add_cheapest_append_paths(range, live, &mut paths)?;
        if self.builder.is_enabled(Rewrite::OrderedAppend) {
            self.add_ordered_append_paths(range, live, &mut paths)?;
        }
        self.add_parameterized_append_paths(range, live, &mut paths)?;
        Ok(paths)
    }

    /// Returns a path that produces no rows.
    pub(crate) fn empty_path(&self, range: usize) -> Rc<Path> {
        Rc::new(Path {
            kind: PathKind::Result { conditions: vec![crate::planner::prep::fold::bool_const(false)] },
            relids: RelSet::single(range),
            required_outer: RelSet::new(),
            rows: 0.0,
            startup_cost: 0.0,
            total_cost: 0.0,
            width: self.base_rels[&range].width,
            order: Vec::new(),
        })
    }

    /// Adds the columns of each partition or inheritance child to the equivalence classes of the parent's columns, so
    /// that the order of the child's indexes can be used.
    fn add_child_equivalences(&mut self, range: usize, members: &[usize]) -> PgResult<()> {
        for class in 0..self.equivalence_classes.len() {
            // A tree is planned again for each `min` and `max`.
            let is_added = |known: &EquivalenceMember| {
                members.first().is_some_and(|first| known.relids.contains(*first))
            };
            if self.equivalence_classes[class].is_volatile
                || self.equivalence_classes[class].members.iter().any(is_added)
            {
                continue;
            }
            let own: Vec<EquivalenceMember> = self.equivalence_classes[class]
                .members
                .iter()
                .filter(|member| member.relids.only_member() == Some(range))
                .cloned()
                .collect();
            for &member in members {
                for known in &own {
                    let expr = self.builder.map_to_child_table(&known.expr, range, member);
                    let relids = RelSet::single(member);
                    self.equivalence_classes[class].members.push(EquivalenceMember {
                        expr,
                        relids,
                        ..known.clone()
                    });
                }
            }
        }
        Ok(())
    }

    /// Translates conditions on the parent to conditions on one partition or inheritance child.
    fn translate_clauses_to_member(
        &mut self,
        clauses: &[Rc<Clause>],
        range: usize,
        member: usize,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let mut own = Vec::with_capacity(clauses.len());
        for clause in clauses {
            let expr = self.builder.map_to_child_table(&clause.expr, range, member);
            let mut copy = self.make_clause(
                expr,
                clause.is_pushed_down,
                clause.is_outer_join_delayed,
                None,
                clause.outer_relids.clone(),
            )?;
            copy.is_pseudoconstant = clause.is_pseudoconstant;
            copy.security_level = clause.security_level;
            own.push(Rc::new(copy));
        }
        Ok(own)
    }

    fn add_cheapest_append_paths(
        &self,
        range: usize,
        live: &[usize],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let mut children = Vec::with_capacity(live.len());
        for member in live {
            let best = path::cheapest_total(&self.base_rels[member].paths);
            children.push(best.cloned().ok_or_else(no_path_error)?);
        }
        self.add_path(paths, self.append_path(range, children, RelSet::new(), Vec::new(), Vec::new()));
        if self.tuple_fraction > 0.0 {
            let quick =
                live.iter().map(|member| path::cheapest_startup(&self.base_rels[member].paths).cloned());
            if let Some(children) = quick.collect::<Option<Vec<_>>>() {
                self.add_path(
                    paths,
                    self.append_path(range, children, RelSet::new(), Vec::new(), Vec::new()),
                );
            }
        }
        Ok(())
    }

    /// Adds Merge Append paths for each order that an index of some child table provides. Children without that order
    /// are sorted (`generate_orderedappend_paths`).
    fn add_ordered_append_paths(
        &mut self,
        range: usize,
        live: &[usize],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let mut orders: Vec<Vec<PathKey>> = Vec::new();
        for path in live.iter().flat_map(|member| &self.base_rels[member].paths) {
            if !path.order.is_empty() && path.required_outer.is_empty() && !orders.contains(&path.order) {
                orders.push(path.order.clone());
            }
        }
        for order in orders {
            for by_startup in [true, false] {
                let mut children = Vec::with_capacity(live.len());
                for member in live {
                    let known = &self.base_rels[member].paths;
                    let fitting: Vec<Rc<Path>> = known
                        .iter()
                        .filter(|path| path.required_outer.is_empty() && order_satisfies(&path.order, &order))
                        .cloned()
                        .collect();
                    let cheapest = if by_startup { path::cheapest_startup } else { path::cheapest_total };
                    let child = match cheapest(&fitting) {
                        Some(path) => path.clone(),
                        None => {
                            let best = path::cheapest_total(known).cloned().ok_or_else(no_path_error)?;
                            self.sort_path(&best, &order, 0.0)?
                        }
                    };
                    children.push(child);
                }
                let path = match self.are_range_partitioned_by_key(range, live, &order[0])? {
                    true => self.ordered_append_path(range, children, order.clone())?,
                    false => self.merge_append_path(range, children, order.clone())?,
                };
                self.add_path(paths, path);
            }
        }
        Ok(())
    }

    /// Whether the tables in `live` are partitions of a table that is range-partitioned by this key alone. `live` lists
    /// them in the order of their bounds.
    fn are_range_partitioned_by_key(&self, range: usize, live: &[usize], key: &PathKey) -> PgResult<bool> {
        let (RangeKind::Relation { relid, relkind: RelKind::PartitionedTable, desc }, 2..) =
            (&self.builder.ranges[range].kind, live.len())
        else {
            return Ok(false);
        };
        let facts = self.builder.ctx.catalog.partition_info(*relid)?;
        let ([column], crate::partition::PartitionStrategy::Range) =
            (&facts.key.columns[..], facts.key.strategy)
        else {
            return Ok(false);
        };
        let mut expr = column.expr.clone();
        map_columns_by_name(&mut expr, &facts.desc, desc);
        self.builder.fold_key_expr(&mut expr)?;
        let (expr, class) = (
            super::index_paths::rebind_index_expr(&expr, range),
            &self.equivalence_classes[self.canonical_class(key.equivalence_class)],
        );
        let is_key = |member: &EquivalenceMember| {
            member.expr == *crate::planner::conditions::equivalence::strip_relabel(&expr)
        };
        // The default partition and subpartitions have no position of their own among the bounds.
        let mut bounded = facts
            .lookup
            .ordered_partitions()
            .iter()
            .filter(|at| Some(**at) != facts.lookup.default_partition());
        let is_next = |member: &usize| {
            bounded.any(|at| matches!(self.base_rels[member].kind, BaseRelKind::Table { relid, .. } if relid == facts.partitions[*at].relid))
        };
        Ok((key.family, class.collation) == (column.family, column.collation)
            && class.members.iter().any(is_key)
            && column.can_infer_partition(self.builder.ctx.env)?
            && live.iter().all(is_next))
    }

    /// Builds a path that appends the sorted paths of disjoint range partitions in order.
    fn ordered_append_path(
        &self,
        range: usize,
        mut children: Vec<Rc<Path>>,
        order: Vec<PathKey>,
    ) -> PgResult<Path> {
        if order[0].descending {
            children.reverse();
        }
        // Any of them may have to start before the first row is found.
        let startup_cost = children.iter().map(|child| child.startup_cost).sum();
        let keys = self.sort_items(&order, &RelSet::single(range))?;
        let kind = PathKind::MergeAppend {
            children: children.clone(),
            parent_range: range,
            keys,
            is_disjoint: true,
        };
        Ok(Path { kind, startup_cost, ..self.append_path(range, children, RelSet::new(), order, Vec::new()) })
    }

    /// Adds parameterized Append paths, if an index of some partition or inheritance child can use the parameters.
    fn add_parameterized_append_paths(
        &mut self,
        range: usize,
        live: &[usize],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        for outer in
            super::parameterization::outer_rel_sets_with_pairwise_unions(&self.joinable_rel_sets(range))
        {
            let tested = self.parameterized_clauses(range, &outer)?;
            let mut children = Vec::with_capacity(live.len());
            let mut indexed = false;
            for &member in live {
                let joins = self.translate_clauses_to_member(&tested, range, member)?;
                let (child, by_index) = self.parameterized_scan(member, &joins, &outer)?;
                children.push(child);
                indexed |= by_index;
            }
            if indexed {
                let scans = self.builder.scans_per_outer_row(range, &tested, live.len())? as f64;
                let most =
                    |of: fn(&Path) -> f64| scans * children.iter().map(|child| of(child)).fold(0.0, f64::max);
                let (rows, total_cost) = (most(|child| child.rows), most(|child| child.total_cost));
                let all = self.append_path(range, children, outer, Vec::new(), tested);
                let is_pruned = scans < live.len() as f64 && total_cost < all.total_cost;
                self.add_path(
                    paths,
                    if is_pruned { Path { rows: rows.min(all.rows), total_cost, ..all } } else { all },
                );
            }
        }
        Ok(())
    }

    /// Whether a partition or inheritance child has a parameterized index scan that carries no cost penalty for being
    /// disabled.
    pub(crate) fn has_enabled_parameterized_scan(&mut self, range: usize, member: usize) -> PgResult<bool> {
        for outer in
            super::parameterization::outer_rel_sets_with_pairwise_unions(&self.joinable_rel_sets(range))
        {
            let tested = self.parameterized_clauses(range, &outer)?;
            let joins = self.translate_clauses_to_member(&tested, range, member)?;
            let (scan, by_index) = self.parameterized_scan(member, &joins, &outer)?;
            if by_index && scan.startup_cost < super::order::DISABLE_COST {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the cheapest scan of a partition or inheritance child that also tests the given join conditions, and
    /// whether it uses an index for them.
    fn parameterized_scan(
        &mut self,
        member: usize,
        joins: &[Rc<Clause>],
        outer: &RelSet,
    ) -> PgResult<(Rc<Path>, bool)> {
        let mut clauses = self.base_rels[&member].restrictions.clone();
        clauses.extend(joins.iter().cloned());
        if let Some(table) = self.builder.remote_tables.get(&member) {
            return Ok((
                Rc::new(self.remote_scan_path(member, &clauses, outer)?),
                table.uses_remote_estimate,
            ));
        }
        let mut paths = Vec::new();
        for index in self.base_rels[&member].indexes.clone().iter().filter(|index| index.valid) {
            let own = self.base_rels[&member].restrictions.clone();
            if !self.base_rels[&member].may_scan_index(index)
                || !is_index_predicate_implied(self.builder, member, index, &own)?
            {
                continue;
            }
            let conditions = self.match_clauses(member, index, &clauses)?;
            let driven = conditions.iter().any(|condition| {
                joins.iter().any(|join| Rc::ptr_eq(join, &condition.clause))
                    || condition.is_implied_by_condition && condition.clause.relids.len() > 1
            });
            if driven {
                self.add_index_scans(member, index, &conditions, &clauses, outer.clone(), &mut paths)?;
            }
        }
        paths.extend(self.parameterized_bitmap_path(member, joins, outer)?.map(Rc::new));
        self.base_rels[&member].mark_hint_if_followed(&paths);
        let indexed = paths.iter().min_by(|a, b| a.total_cost.total_cmp(&b.total_cost)).cloned();
        let mut whole = self.seq_scan_path(member, &clauses)?;
        whole.required_outer = outer.clone();
        whole.rows = clamp_rows(self.base_rels[&member].rows * self.clauses_selectivity(joins)?);
        Ok(match indexed {
            Some(path) if path.total_cost <= whole.total_cost => (path, true),
            _ => (Rc::new(whole), false),
        })
    }

    /// Builds an Append path (`cost_append`).
    pub(crate) fn append_path(
        &self,
        range: usize,
        children: Vec<Rc<Path>>,
        outer: RelSet,
        order: Vec<PathKey>,
        enforced_clauses: Vec<Rc<Clause>>,
    ) -> Path {
        let rows: f64 = children.iter().map(|child| child.rows).sum();
        let run: f64 = children.iter().map(|child| child.total_cost).sum();
        let single = children.len() == 1;
        // PostgreSQL's APPEND_CPU_COST_MULTIPLIER is 0.5. A single child needs no Append node.
        let own = if single { 0.0 } else { 0.5 * self.builder.ctx.settings.cpu_tuple_cost * rows };
        Path {
            relids: RelSet::single(range),
            required_outer: outer.union(&self.base_rels[&range].lateral_relids),
            rows,
            startup_cost: children[0].startup_cost,
            total_cost: run + own,
            width: self.base_rels[&range].width,
            order: if single { children[0].order.clone() } else { order },
            kind: PathKind::Append { children, parent_range: Some(range), enforced_clauses },
        }
    }

    /// Builds a Merge Append path (`cost_merge_append`).
    pub(crate) fn merge_append_path(
        &self,
        range: usize,
        children: Vec<Rc<Path>>,
        order: Vec<PathKey>,
    ) -> PgResult<Path> {
        if children.len() == 1 {
            return Ok(self.append_path(range, children, RelSet::new(), order, Vec::new()));
        }
        let settings = self.builder.ctx.settings;
        let comparison = 2.0 * settings.cpu_operator_cost;
        let count = children.len() as f64;
        let levels = count.max(2.0).log2();
        let rows: f64 = children.iter().map(|child| child.rows).sum();
        let startup = comparison * count * levels;
        let run = rows * (comparison * levels + 0.5 * settings.cpu_tuple_cost);
        let keys = self.sort_items(&order, &RelSet::single(range))?;
        Ok(Path {
            relids: RelSet::single(range),
            required_outer: RelSet::new(),
            rows,
            startup_cost: startup + children.iter().map(|child| child.startup_cost).sum::<f64>(),
            total_cost: startup + run + children.iter().map(|child| child.total_cost).sum::<f64>(),
            width: self.base_rels.get(&range).map_or(children[0].width, |base| base.width),
            order,
            kind: PathKind::MergeAppend { children, parent_range: range, keys, is_disjoint: false },
        })
    }
}

impl crate::builder::Builder<'_> {
    /// Rewrites an expression over an inheritance parent to refer to one of its partitions or children.
    pub(crate) fn map_to_child_table(&self, expr: &Expr, item: usize, member: usize) -> Expr {
        let mut expr = expr.clone();
        let columns = &self.child_columns[&member];
        inspect::replace_vars(&mut expr, &mut |var| {
            if var.rt != item {
                return None;
            }
            let attno = columns.child_attno(var.attno)?;
            Some(Expr::Var(Var { rt: member, attno, ..*var }))
        });
        expr
    }
}

fn no_path_error() -> PgError {
    PgError::internal("failed to find a path for a table of an inheritance tree")
}

/// Rewrites an expression over one table (range-table entry 0) for another table, matching columns by name.
pub(crate) fn map_columns_by_name(expr: &mut Expr, from: &TupleDesc, to: &TupleDesc) {
    inspect::replace_vars(expr, &mut |var| {
        let name = &from.attrs.get(var.attno.checked_sub(1)? as usize)?.name;
        let attno = to.position(name)? as i16 + 1;
        Some(Expr::Var(Var { attno, ..*var }))
    });
}
