//! Locks each relation when analysis comes to it, before its definition is read. The environment takes the locks, and
//! only for a statement or a new definition. The analyzer's view of the catalogs advances with them.

use crate::analyzer::{Analyzer, QueryLevel};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, RelationUse, TupleDesc};
use redoubt_sql::tree as ast;
use redoubt_version::is_built_in;
use std::sync::Arc;

impl Analyzer<'_> {
    /// Looks up a relation by name and locks it (`RangeVarGetRelid`). The previous holder of the lock may have dropped
    /// or renamed the relation, so the name is looked up again if the catalogs have changed.
    pub(crate) fn find_and_lock_relation(
        &self,
        name: &ast::ObjectName,
        usage: RelationUse,
    ) -> PgResult<Option<Arc<Relation>>> {
        loop {
            let Some(relation) = self.find_relation(name)? else { return Ok(None) };
            if !self.lock_relation(relation.oid, usage)? {
                return Ok(Some(relation));
            }
        }
    }

    /// Locks a relation. Returns whether the catalogs have changed meanwhile.
    pub(crate) fn lock_relation(&self, relation: Oid, usage: RelationUse) -> PgResult<bool> {
        self.env.lock_relation(relation, usage, !self.expanding_views.is_empty())
    }

    /// Returns the fields of a composite type, after any transaction that is changing them has ended.
    pub(crate) fn row_type_desc(&self, type_oid: Oid) -> PgResult<TupleDesc> {
        let base_type = self.catalog.base_type(type_oid, -1)?.0;
        let relation = self.catalog.require_type_info(base_type)?.relation_oid;
        if relation != 0 && !is_built_in(relation) {
            self.env.wait_for_row_type(relation)?;
        }
        self.catalog.composite_desc(type_oid)
    }
}

impl QueryLevel {
    /// Notes which FROM items have their rows locked, so that their tables get the stronger lock at once.
    pub(crate) fn note_locking_clauses(&mut self, clauses: &[ast::Locking]) {
        for clause in clauses {
            if clause.locked_relations.is_empty() {
                self.from_use = RelationUse::LockRows;
            }
            self.locked_names
                .extend(clause.locked_relations.iter().map(|name| name.last_part().name.clone()));
        }
    }

    /// What the statement does with the FROM item of this name (`isLockedRefname`).
    pub(crate) fn use_of_item(&self, name: &str) -> RelationUse {
        let is_named = self.locked_names.iter().any(|locked| **locked == *name);
        if is_named { RelationUse::LockRows } else { self.from_use }
    }
}
