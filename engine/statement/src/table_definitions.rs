//! Detects changes to the table definitions that a plan relies on. A bound portal, or a cursor that changes rows, is
//! planned first and started later, and other statements may run in between. Its tables do not count as in use yet, so
//! the session's own DDL may change them.

use crate::in_use::{plan_and_rule_plans, range_table_relations, written_tables};
use crate::run::PlannedStatement;
use crate::running::changes_rows;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::Perms;
use redoubt_buffer::RelNode;
use redoubt_catalog::rows::{PgAttribute, PgTrigger};
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::{NodeKind, Plan};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A snapshot of the definitions of a plan's tables.
pub struct TableDefinitions {
    tables: BTreeMap<Oid, Option<TableDefinition>>,
    /// The column names of the plan's tables and row types. The plan does not depend on these names, but the meaning of
    /// the statement's text does.
    column_names: BTreeMap<Oid, Vec<Arc<str>>>,
}

struct TableDefinition {
    rel_node: RelNode,
    /// The table's columns, with `None` for a dropped column.
    columns: Vec<Option<ColumnDefinition>>,
    related_objects: TableRelatedObjects,
}

/// A table's indexes, constraints, triggers and related partitions.
#[derive(PartialEq)]
struct TableRelatedObjects {
    /// The indexes, each with its storage number.
    indexes: Vec<(Oid, Option<RelNode>)>,
    /// The constraint OIDs, sorted.
    constraints: Vec<Oid>,
    /// The triggers, in firing order.
    triggers: Vec<TriggerDefinition>,
    /// The table's children and ancestors, with their partition bounds. A default partition's siblings determine its
    /// bound, so they are included too.
    related_tables: Vec<(Oid, Option<Arc<str>>)>,
}

/// A column's type, type modifier, collation, NOT NULL flag and generation expression.
type ColumnDefinition = (Oid, i32, Oid, bool, Option<Arc<str>>);

/// A trigger's OID, function, event bits, enabled state, and deferrable and initially deferred flags.
type TriggerDefinition = (Oid, Oid, i16, char, bool, bool);

fn column_definition(table: &Relation, row: &PgAttribute) -> Option<ColumnDefinition> {
    let generation =
        table.defaults.iter().find(|default| default.attnum == row.attnum && row.attgenerated != '\0');
    let generation = generation.map(|default| default.expression.clone());
    (!row.attisdropped).then_some((row.atttypid, row.atttypmod, row.attcollation, row.attnotnull, generation))
}

fn trigger_definition(row: &PgTrigger) -> TriggerDefinition {
    (row.oid, row.tgfoid, row.tgtype, row.tgenabled, row.tgdeferrable, row.tginitdeferred)
}

fn scanned_indexes(plan: &Plan) -> BTreeSet<Oid> {
    let indexes =
        plan_and_rule_plans(plan).flat_map(|plan| &plan.nodes).filter_map(|node| match &node.kind {
            NodeKind::IndexScan(scan) => Some(scan.index.oid),
            NodeKind::BitmapIndexScan(scan) => Some(scan.index.oid),
            _ => None,
        });
    indexes.collect()
}

/// Whether dropping a table's column may change the meaning of the statement's text. It may if the statement uses the
/// column or the whole row, or uses a later column, which it may refer to by position.
fn drop_may_change_meaning(plan: &Plan, table: Oid, attno: i16) -> bool {
    plan_and_rule_plans(plan).any(|plan| {
        let checks = plan.permissions.iter().filter(|used| used.relid == table);
        let mut columns = checks.flat_map(|used| {
            used.selected_columns.iter().chain(&used.modified_columns).chain(&used.extra_updated_columns)
        });
        plan.row_type_source_relations.contains(&table) || columns.any(|used| *used == 0 || *used >= attno)
    })
}

impl TableDefinition {
    fn read(catalog: &CatalogView<'_>, table: &Relation, is_named: bool) -> PgResult<TableDefinition> {
        let mut indexes = Vec::new();
        for index in &table.indexes {
            indexes.push((*index, catalog.relation_by_oid(*index)?.map(|index| index.node)));
        }
        let mut constraints = Vec::from_iter(table.constraints.iter().map(|row| row.oid));
        constraints.sort_unstable();
        let mut family =
            Vec::from_iter(catalog.children_including_detaching(table.oid)?.iter().map(|row| row.inhrelid));
        let mut links =
            Vec::from_iter(table.parents.iter().filter(|_| is_named).map(|parent| (table.oid, *parent)));
        while let Some((child, parent)) = links.pop() {
            family.extend([child, parent]);
            let Some(parent) = catalog.relation_by_oid(parent)? else { continue };
            if parent.partition_key_row.as_ref().is_some_and(|row| row.partdefid == child) {
                family
                    .extend(catalog.children_including_detaching(parent.oid)?.iter().map(|row| row.inhrelid));
            }
            links.extend(parent.parents.iter().map(|above| (parent.oid, *above)));
        }
        let with_bound = |oid: Oid| {
            let member = catalog.relation_by_oid(oid)?;
            PgResult::Ok((oid, member.and_then(|member| member.class.relpartbound.clone())))
        };
        let related_objects = TableRelatedObjects {
            indexes,
            constraints,
            triggers: table.triggers.iter().map(|row| trigger_definition(row)).collect(),
            related_tables: family.into_iter().map(with_bound).collect::<PgResult<_>>()?,
        };
        Ok(TableDefinition {
            rel_node: table.node,
            columns: table.attributes.iter().map(|row| column_definition(table, row)).collect(),
            related_objects,
        })
    }

    /// Whether a plan built for this table definition is still correct for the definition `now`. Dropped columns are
    /// harmless, and so are added ones unless the plan stores rows. New storage for the table invalidates only a query,
    /// whose snapshot may see no rows there; other plans find it when they run.
    fn is_compatible_with(&self, now: &TableDefinition, stores_rows: bool, is_query: bool) -> bool {
        self.related_objects == now.related_objects
            && (!is_query || self.rel_node == now.rel_node)
            && (!stores_rows || self.columns.len() == now.columns.len())
            && self.columns.iter().zip(&now.columns).all(|(old, new)| new.is_none() || old == new)
    }
}

impl TableDefinitions {
    /// Reads the current definitions of the plan's tables.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn capture(tx: Transaction<'_>, plan: &Plan) -> PgResult<TableDefinitions> {
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let (catalog, mut definitions) = (scope.catalog(), BTreeMap::new());
        // A partition's ancestors matter only if the statement names the partition directly. Otherwise its root is
        // among the tables.
        let named = Vec::from_iter(
            plan_and_rule_plans(plan).flat_map(|plan| &plan.permissions).map(|used| used.relid),
        );
        for oid in
            plan_and_rule_plans(plan).flat_map(|plan| range_table_relations(plan).chain(written_tables(plan)))
        {
            let table = catalog.relation_by_oid(oid)?;
            let definition = table.map(|table| TableDefinition::read(&catalog, &table, named.contains(&oid)));
            definitions.insert(oid, definition.transpose()?);
        }
        if !changes_rows(plan) {
            // Replanning would lose a query's snapshot, so compare only what the query reads.
            let scanned = scanned_indexes(plan);
            for TableDefinition { related_objects, .. } in definitions.values_mut().flatten() {
                related_objects.indexes.retain(|(index, _)| scanned.contains(index));
                related_objects.constraints.clear();
                related_objects.triggers.clear();
            }
        }
        let mut column_names = BTreeMap::new();
        for oid in definitions
            .keys()
            .chain(plan_and_rule_plans(plan).flat_map(|plan| &plan.row_type_source_relations))
        {
            let Some(relation) = catalog.relation_by_oid(*oid)? else { continue };
            column_names.insert(*oid, relation.attributes.iter().map(|row| row.attname.clone()).collect());
        }
        Ok(TableDefinitions { tables: definitions, column_names })
    }

    /// If the tables have changed so that `old` is no longer correct, calls `plan_again` and returns the new plan.
    ///
    /// # Errors
    /// Any error from planning. `55000` or `42804` if the statement's text may now refer to different tables or
    /// columns.
    pub fn replace_if_outdated(
        &self,
        tx: Transaction<'_>,
        old: &Plan,
        plan_again: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<Option<PlannedStatement>> {
        let current = TableDefinitions::capture(tx, old)?;
        let stores_rows = plan_and_rule_plans(old)
            .flat_map(|plan| &plan.permissions)
            .any(|used| used.perms.0 & Perms::INSERT.0 != 0 || !used.modified_columns.is_empty());
        let fits = |pair: (&Option<TableDefinition>, &Option<TableDefinition>)| match pair {
            (Some(before), Some(now)) => before.is_compatible_with(now, stores_rows, !changes_rows(old)),
            (before, _) => before.is_none(),
        };
        if self.tables.values().zip(current.tables.values()).all(fits) {
            return Ok(None);
        }
        let keeps_names = |(oid, names): (&Oid, &Vec<Arc<str>>)| {
            let Some(now) = current.column_names.get(oid) else { return true };
            let columns = current.tables.get(oid).and_then(Option::as_ref).map(|table| &table.columns);
            names.iter().enumerate().all(|(at, name)| {
                let is_dropped = columns.is_some_and(|columns| matches!(columns.get(at), Some(None)));
                now.get(at) == Some(name) || is_dropped && !drop_may_change_meaning(old, *oid, at as i16 + 1)
            })
        };
        if !self.column_names.iter().all(keeps_names) {
            let message = "a column of the statement has been dropped or renamed since its portal was opened";
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        let new = plan_again()?;
        let tables = |plan: &Plan| Vec::from_iter(plan.permissions.iter().map(|used| used.relid));
        let now = tables(&new.plan);
        if tables(old).iter().any(|table| !now.contains(table)) {
            let message = "a table of the statement has been replaced since its portal was opened";
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Ok(Some(new))
    }
}
