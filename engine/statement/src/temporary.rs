//! A session's temporary schema, `pg_temp_N` (PostgreSQL's namespace.c). Its objects use ordinary catalog rows,
//! but their pages are on this instance only. Only this session resolves them by name, and they are dropped when it ends.
//!
//! N is unique among the server's sessions. When the session ends, the schema's row remains for the next session that
//! gets the number, and its contents are dropped. The number is reused only if that succeeded, and only by sessions
//! whose snapshots see the drop. After a crash, the contents are dropped at server start, before any client can connect
//! (`Instance::drop_orphaned_temporary_objects`).

use crate::scope::StatementScope;
use crate::settings::{Parameter, SettingSource};
use crate::transaction::Transaction;
use redoubt_access::Engine;
use redoubt_buffer::{Fork, RelKey};
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::PgNamespace;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_page::{Lsn, PAGE_BYTES};
use redoubt_sql::tree::OnCommit;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name prefix of temporary schemas.
pub const TEMP_SCHEMA_PREFIX: &str = "pg_temp_";
/// The owner of temporary schemas: the bootstrap superuser, as in PostgreSQL.
pub const SCHEMA_OWNER: Oid = 10;

/// The allocator of temporary schema numbers. Each number maps to the LSN since which its schema has been empty, or to
/// `None` while a session uses it.
#[derive(Default)]
pub struct TempSchemaNumberAllocator(parking_lot::Mutex<BTreeMap<u32, Option<Lsn>>>);

/// A session's state for temporary objects.
#[derive(Default)]
pub struct TemporaryState {
    /// The temporary schema's number and name, assigned on first use.
    schema_number_and_name: RefCell<Option<(u32, Arc<str>)>>,
    /// The ON COMMIT action of each table, in creation order. Entries of dropped tables are removed at the next commit.
    pub on_commit_actions: RefCell<Vec<(Oid, OnCommit)>>,
    pool_request: OnceCell<PoolRequest>,
}

/// A session's request for a larger pool of temporary relations. It is withdrawn when the session ends.
struct PoolRequest {
    engine: Arc<Engine>,
    key: u32,
}

impl Drop for PoolRequest {
    fn drop(&mut self) {
        self.engine.space().request_temporary_pool_pages(self.key, None);
    }
}

impl TempSchemaNumberAllocator {
    /// Allocates the smallest free temporary schema number. A released number counts as free only if its schema was
    /// emptied at or before the LSN `seen`.
    fn allocate(&self, seen: Lsn) -> u32 {
        let mut numbers = self.0.lock();
        let is_free = |number: &u32| {
            numbers.get(number).is_none_or(|empty_since| empty_since.is_some_and(|since| since <= seen))
        };
        let number = (1..).find(is_free).expect("numbers do not end");
        numbers.insert(number, None);
        number
    }

    fn release(&self, number: u32, empty_since: Lsn) {
        self.0.lock().insert(number, Some(empty_since));
    }
}

impl TemporaryState {
    /// Returns the name of the session's temporary schema, if the session has used it.
    #[inline]
    pub fn schema_name(&self) -> Option<Arc<str>> {
        self.schema_number_and_name.borrow().as_ref().map(|(_, name)| name.clone())
    }

    /// Fails if the session has a temporary schema, because temporary objects cannot move to another instance.
    pub(crate) fn check_session_may_move(&self) -> Result<(), &'static str> {
        let TemporaryState { schema_number_and_name, on_commit_actions: _, pool_request: _ } = self;
        if schema_number_and_name.borrow().is_some() { Err("temporary objects") } else { Ok(()) }
    }

    /// Registers a table's ON COMMIT action.
    pub fn register_on_commit(&self, table: Oid, action: OnCommit) {
        if matches!(action, OnCommit::DeleteRows | OnCommit::Drop) {
            self.on_commit_actions.borrow_mut().push((table, action));
        }
    }
}

impl Transaction<'_> {
    /// Returns the session's temporary schema, creating it if necessary.
    ///
    /// # Errors
    /// `42501` if the role may not create temporary tables in the database.
    pub fn get_or_create_temp_schema(self, scope: &StatementScope<'_>) -> PgResult<Oid> {
        self.check_may_create_temp_objects(scope)?;
        self.txn().mark_used_temp_objects();
        self.apply_temp_buffers();
        let name = match self.state.temporary_objects.schema_name() {
            Some(name) => name,
            None => {
                let (number, name) = self.allocate_empty_temp_schema(scope)?;
                *self.state.temporary_objects.schema_number_and_name.borrow_mut() =
                    Some((number, name.clone()));
                name
            }
        };
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        match scope.catalog().namespace_by_name(&name)? {
            Some(row) => Ok(row.oid),
            None => ddl.create_schema(&name, SCHEMA_OWNER, true),
        }
    }

    /// Enlarges the pool of temporary relations to `temp_buffers`, if that has been set. Any role may set it, so it
    /// counts only up to `redoubt.statement_memory`.
    fn apply_temp_buffers(self) {
        let (_, _, source) = self.settings.borrow().pg_settings_values(Parameter::TempBuffers);
        let request = &self.state.temporary_objects.pool_request;
        if source == SettingSource::Default && request.get().is_none() {
            return;
        }
        let most = self.settings.int(Parameter::StatementMemory) as usize / (PAGE_BYTES / 1024);
        let pages = (self.settings.int(Parameter::TempBuffers) as usize).min(most);
        let PoolRequest { engine, key } = request.get_or_init(|| PoolRequest {
            engine: self.session_info.shared.engine.clone(),
            key: self.session_info.backend.pid().cast_unsigned(),
        });
        engine
            .space()
            .request_temporary_pool_pages(*key, (source != SettingSource::Default).then_some(pages));
    }

    /// Allocates a number whose schema is empty or does not exist. A schema with leftovers, as in a copy of a database,
    /// keeps its number until the next start drops them.
    fn allocate_empty_temp_schema(self, scope: &StatementScope<'_>) -> PgResult<(u32, Arc<str>)> {
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        loop {
            let number = self.session_info.shared.temp_schema_numbers.allocate(scope.catalog_lsn());
            let name: Arc<str> = format!("{TEMP_SCHEMA_PREFIX}{number}").into();
            let schema = scope.catalog().namespace_by_name(&name)?;
            let contents =
                schema.map(|row| ddl.find_dependents(ObjectAddress::new(class::NAMESPACE, row.oid)));
            if contents.transpose()?.is_none_or(|contents| contents.is_empty()) {
                return Ok((number, name));
            }
        }
    }

    fn check_may_create_temp_objects(self, scope: &StatementScope<'_>) -> PgResult<()> {
        self.check_not_restricted("create temporary table")?;
        if self.has_database_privilege(scope, Privileges::TEMPORARY)? {
            return Ok(());
        }
        let name = &self.session_info.database_name;
        let message = format!("permission denied to create temporary tables in database \"{name}\"");
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
    }

    /// Reserves the temporary schemas that already exist in this database, so that none of them is assigned to a
    /// session.
    pub fn reserve_existing_temp_schemas(self) -> PgResult<()> {
        let schemas = StatementScope::current(self)?.catalog().scan::<PgNamespace>()?;
        let numbers = schemas
            .iter()
            .filter_map(|row| row.nspname.strip_prefix(TEMP_SCHEMA_PREFIX)?.parse::<u32>().ok());
        self.session_info.shared.temp_schema_numbers.0.lock().extend(numbers.map(|number| (number, None)));
        Ok(())
    }

    /// Releases the session's temporary schema for use by another session. `empty_since` is the LSN of the commit that
    /// emptied it.
    pub fn release_temporary_schema(self, empty_since: Lsn) {
        if let Some((number, _)) = self.state.temporary_objects.schema_number_and_name.take() {
            self.session_info.shared.temp_schema_numbers.release(number, empty_since);
        }
    }
}

impl Transaction<'_> {
    /// Rejects reading or writing another session's temporary table.
    ///
    /// # Errors
    /// `0A000` if the table belongs to another session.
    pub fn check_not_other_session_temp(
        self,
        scope: &StatementScope<'_>,
        relation: &redoubt_catalog::Relation,
    ) -> PgResult<()> {
        scope.check_may_act_on_temp(relation, "access")
    }
}

impl StatementScope<'_> {
    /// Rejects another session's temporary table. `action` is the verb for the message.
    ///
    /// # Errors
    /// `0A000` if the table belongs to another session.
    pub fn check_may_act_on_temp(&self, relation: &redoubt_catalog::Relation, action: &str) -> PgResult<()> {
        if !relation.persistence.is_temporary() || self.session_temp_schema() == Some(relation.namespace) {
            return Ok(());
        }
        let message = format!("cannot {action} temporary tables of other sessions");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    /// The session's temporary schema, if it has one.
    pub fn session_temp_schema(&self) -> Option<Oid> {
        self.temporary_schema
    }

    /// Returns the length of a fork of any session's temporary table or index. It is 0 if this instance does not have
    /// the storage: on a reader, after a crash, or because its session has just dropped it.
    pub fn temporary_block_count(&self, relation: &redoubt_catalog::Relation, fork: Fork) -> u32 {
        let storage = self.engine().space().relation_if_open(RelKey { node: relation.node, fork });
        storage.map_or(0, |storage| storage.nblocks())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temp_schema_number_is_reused_only_by_snapshots_that_see_the_schema_empty() {
        let numbers = TempSchemaNumberAllocator::default();
        assert_eq!((numbers.allocate(Lsn::new(5)), numbers.allocate(Lsn::new(5))), (1, 2));
        numbers.release(1, Lsn::new(9));
        // An older snapshot would still see the previous session's tables in that schema.
        assert_eq!(numbers.allocate(Lsn::new(8)), 3);
        assert_eq!(numbers.allocate(Lsn::new(9)), 1);
    }
}
