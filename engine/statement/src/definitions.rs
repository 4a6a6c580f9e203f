//! What a plan has built in of its tables, for a plan that waits to be started while other statements run: that of a bound
//! portal, or of a cursor that changes rows. Its tables are not in use yet, so the session's own DDL may change them.

use crate::in_use::{named_tables, plans_of, written_tables};
use crate::run::Planned;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_buffer::RelNode;
use redoubt_catalog::rows::{PgAttribute, PgTrigger};
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The definitions of a plan's tables at one time. Names are left out, because a plan does not depend on them.
#[derive(PartialEq)]
pub struct TableDefinitions(BTreeMap<Oid, Option<Definition>>);

#[derive(PartialEq)]
struct Definition {
    storage: RelNode,
    columns: Vec<Column>,
    /// Each with its storage.
    indexes: Vec<(Oid, Option<RelNode>)>,
    /// Sorted by OID.
    constraints: Vec<Oid>,
    /// In the order of firing.
    triggers: Vec<Trigger>,
    /// The children of the table and of each of its ancestors, with their bounds. A default partition's depends on its siblings.
    family: Vec<(Oid, Option<Arc<str>>)>,
}

/// The type, its modifier and collation, and whether the column is NOT NULL, generated or dropped.
type Column = (Oid, i32, Oid, bool, char, bool);

/// The OID, the function, the events, whether it is enabled, and whether it is deferrable and deferred.
type Trigger = (Oid, Oid, i16, char, bool, bool);

fn column(row: &PgAttribute) -> Column {
    (row.atttypid, row.atttypmod, row.attcollation, row.attnotnull, row.attgenerated, row.attisdropped)
}

fn trigger(row: &PgTrigger) -> Trigger {
    (row.oid, row.tgfoid, row.tgtype, row.tgenabled, row.tgdeferrable, row.tginitdeferred)
}

impl Definition {
    fn of(catalog: &CatalogView<'_>, table: &Relation, is_named: bool) -> PgResult<Definition> {
        let mut indexes = Vec::new();
        for index in &table.indexes {
            indexes.push((*index, catalog.relation_by_oid(*index)?.map(|index| index.node)));
        }
        let mut constraints = Vec::from_iter(table.constraints.iter().map(|row| row.oid));
        constraints.sort_unstable();
        let mut family = Vec::from_iter(catalog.all_children_of(table.oid)?.iter().map(|row| row.inhrelid));
        let mut parents = if is_named { table.parents.clone() } else { Vec::new() };
        while let Some(parent) = parents.pop() {
            family.extend(catalog.all_children_of(parent)?.iter().map(|row| row.inhrelid));
            parents.extend(catalog.relation_by_oid(parent)?.iter().flat_map(|parent| &parent.parents));
        }
        let with_bound = |oid: Oid| {
            let member = catalog.relation_by_oid(oid)?;
            PgResult::Ok((oid, member.and_then(|member| member.class.relpartbound.clone())))
        };
        Ok(Definition {
            storage: table.node,
            columns: table.attributes.iter().map(column).collect(),
            indexes,
            constraints,
            triggers: table.triggers.iter().map(|row| trigger(row)).collect(),
            family: family.into_iter().map(with_bound).collect::<PgResult<_>>()?,
        })
    }
}

impl TableDefinitions {
    /// Reads the definitions as they are now.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    pub fn of(tx: Transaction<'_>, plan: &Plan) -> PgResult<TableDefinitions> {
        let scope = StatementScope::latest(tx)?;
        let (catalog, mut definitions) = (scope.catalog(), BTreeMap::new());
        // The ancestors of a partition matter only if the statement names it. Otherwise its root is among the tables.
        let named = Vec::from_iter(plans_of(plan).flat_map(|plan| &plan.permissions).map(|used| used.relid));
        for oid in plans_of(plan).flat_map(|plan| named_tables(plan).chain(written_tables(plan))) {
            let table = catalog.relation_by_oid(oid)?;
            let definition = table.map(|table| Definition::of(&catalog, &table, named.contains(&oid)));
            definitions.insert(oid, definition.transpose()?);
        }
        Ok(TableDefinitions(definitions))
    }

    /// Calls `plan_again` and returns the new plan, if the tables of `old` no longer have these definitions.
    ///
    /// # Errors
    /// Those of planning; `55000` if a name in the statement means another table by now.
    pub fn replace_if_outdated(
        &self,
        tx: Transaction<'_>,
        old: &Plan,
        plan_again: impl FnOnce() -> PgResult<Planned>,
    ) -> PgResult<Option<Planned>> {
        if *self == TableDefinitions::of(tx, old)? {
            return Ok(None);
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
