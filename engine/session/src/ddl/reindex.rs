//! REINDEX: indexes are made again from their tables, and take their own places when the transaction commits.

use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::memory::FIRST_NORMAL_OID;
use redoubt_catalog::rows::PgClass;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{DefElem, ObjectName, ReindexKind};
use redoubt_txn::LockMode;

impl Session {
    /// REINDEX INDEX, TABLE, SCHEMA and DATABASE. The last leaves the system catalogs' indexes as they are.
    pub(crate) fn reindex(
        &self,
        kind: ReindexKind,
        options: &[DefElem],
        name: Option<&ObjectName>,
    ) -> PgResult<()> {
        if let Some(option) = options.first() {
            return Err(PgError::unsupported(format!("REINDEX ({})", option.name.as_str().to_uppercase())));
        }
        let name = name.ok_or_else(|| PgError::internal("REINDEX names something"))?;
        match kind {
            ReindexKind::Index => {
                self.ensure_transaction()?;
                self.reindex_index(name)
            }
            ReindexKind::Table => {
                self.ensure_transaction()?;
                let table = self.lock_existing(name, LockMode::Share)?;
                if !matches!(table.kind, 'r' | 'm' | 'p') {
                    let message = format!("\"{}\" is not a table or materialized view", table.name);
                    return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
                }
                let access = Access::current(self)?;
                self.check_object_owner(&access, ObjectAddress::relation(table.oid), false)?;
                if table.kind == 'p' {
                    self.check_outside("REINDEX TABLE")?;
                    return self
                        .reindex_each(access.catalog().tree_of(table.oid)?.into_iter().map(|(oid, _)| oid));
                }
                self.reindex_table(&table)
            }
            ReindexKind::Schema | ReindexKind::Database => {
                self.check_outside(if kind == ReindexKind::Schema {
                    "REINDEX SCHEMA"
                } else {
                    "REINDEX DATABASE"
                })?;
                self.ensure_transaction()?;
                self.reindex_each(self.tables_to_reindex(kind, name)?)
            }
            ReindexKind::System => Err(PgError::unsupported("REINDEX SYSTEM")),
        }
    }

    fn reindex_index(&self, name: &ObjectName) -> PgResult<()> {
        let access = Access::current(self)?;
        let seen = access.relation_named(name)?;
        let Some(index) = access.catalog().index_by_oid(seen.oid)? else {
            let message = format!("\"{}\" is not an index", seen.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        };
        self.check_object_owner(&access, ObjectAddress::relation(seen.oid), false)?;
        refuse_system(&seen)?;
        if seen.kind == 'I' {
            return Err(PgError::unsupported("REINDEX of a partitioned index"));
        }
        // Whoever uses an index has locked its table alone.
        self.lock_relation(&access, index.table, LockMode::AccessExclusive)?;
        let found = self.lock_existing(name, LockMode::AccessExclusive)?;
        if found.oid != seen.oid {
            let message = format!("relation \"{}\" was replaced while it was waited for", seen.name);
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        self.rebuild_index(index.table, index.oid)
    }

    fn reindex_table(&self, table: &Relation) -> PgResult<()> {
        refuse_system(table)?;
        let access = Access::current(self)?;
        // The trees that readers are in are about to go.
        self.lock_relation(&access, table.oid, LockMode::AccessExclusive)?;
        self.check_not_in_use(table, "REINDEX")?;
        let table = Access::current(self)?.relation(table.oid)?;
        if table.indexes.is_empty() {
            self.note(
                code::SUCCESSFUL_COMPLETION,
                format!("table \"{}\" has no indexes to reindex", table.name),
            );
            return Ok(());
        }
        self.rebuild_indexes(table.oid)
    }

    /// Each table in a transaction of its own, so that one is locked at a time. Those that have gone are passed over.
    fn reindex_each(&self, tables: impl IntoIterator<Item = Oid>) -> PgResult<()> {
        for oid in tables {
            self.lock_relation(&Access::current(self)?, oid, LockMode::AccessExclusive)?;
            let table = Access::current(self)?.catalog().relation_by_oid(oid)?;
            if let Some(table) = table.filter(|table| table.has_storage() && !table.indexes.is_empty()) {
                self.reindex_table(&table)?;
            }
            self.end_in_procedure(true, false)?;
        }
        Ok(())
    }

    /// The tables of a schema or of the database, if the user owns that.
    pub(super) fn tables_to_reindex(&self, kind: ReindexKind, name: &ObjectName) -> PgResult<Vec<Oid>> {
        let (access, name) = (Access::current(self)?, name.last().as_str());
        let mut classes = access.catalog().scan::<PgClass>()?;
        let whole = if kind == ReindexKind::Schema {
            let schema = access.schema_named(name)?;
            classes.retain(|class| class.relnamespace == schema);
            ObjectAddress::new(class::NAMESPACE, schema)
        } else if name == access.database_name() {
            classes.retain(|class| class.oid >= FIRST_NORMAL_OID);
            ObjectAddress::new(class::DATABASE, self.facts.database)
        } else {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "can only reindex the currently open database",
            ));
        };
        self.check_object_owner(&access, whole, false)?;
        classes.retain(|class| {
            matches!(class.relkind, 'r' | 'm')
                && (class.relpersistence != 't' || access.own_temporary_schema() == Some(class.relnamespace))
        });
        classes.sort_by_key(|class| class.oid);
        Ok(classes.into_iter().map(|class| class.oid).collect())
    }
}

/// The trees of system catalogs are found by number, before there is a catalog to look into.
fn refuse_system(relation: &Relation) -> PgResult<()> {
    if relation.oid >= FIRST_NORMAL_OID {
        return Ok(());
    }
    Err(PgError::unsupported("REINDEX of system catalogs"))
}
