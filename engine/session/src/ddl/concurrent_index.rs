//! CREATE INDEX, DROP INDEX and REINDEX with CONCURRENTLY: nobody who reads or writes the table waits.
//!
//! A new index is in the catalogs, empty, before it is filled. Once all have ended who may not know of it, every writer
//! maintains it, and a snapshot's rows are all that can be missing. Transactions with older snapshots never read through it
//! (`indcheckxmin`), so that they need not be waited for. A dropped one goes the other way: first nobody reads
//! through it, then nobody maintains it, then it is gone. PostgreSQL's `DefineIndex` and `index_drop` take one step more
//! for a new index, because there a sorted scan fills it before writers see it.
//!
//! What fails in between leaves an index that is not valid, as in PostgreSQL: it is to be dropped.

use super::create_index::method_of;
use super::recreate::{name_of, parsed_index};
use crate::access::Access;
use crate::client::Client;
use crate::instance::Instance;
use crate::session::Session;
use redoubt_access::IndexKind;
use redoubt_catalog::ddl::{Behavior, Ddl, ObjectAddress, class};
use redoubt_catalog::memory::FIRST_NORMAL_OID;
use redoubt_catalog::rows::PgIndex;
use redoubt_catalog::{IndexMethod, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreateIndex, Drop as DropStatement, DropBehavior, Ident, ObjectName, ReindexKind};
use redoubt_txn::{Backend, LockLife, LockMode, LockTag, LockWait};
use std::sync::Arc;

impl Session {
    /// CREATE INDEX CONCURRENTLY.
    pub(crate) fn create_index_concurrently(
        &mut self,
        create: &CreateIndex,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        self.check_outside("CREATE INDEX CONCURRENTLY")?;
        self.ensure_transaction()?;
        let table = self.lock_existing(&create.relation.name, LockMode::ShareUpdateExclusive)?;
        if table.kind == 'p' {
            let message = format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if table.class.relpersistence == 't' {
            // Nobody else can see it.
            return self.make_index(&CreateIndex { concurrently: false, ..create.clone() }).map(drop);
        }
        if method_of(&Access::current(self)?, create)?.kind() == Some(IndexKind::Gist) {
            return Err(PgError::unsupported("CREATE INDEX CONCURRENTLY of GiST and SP-GiST indexes"));
        }
        let Some(index) = self.make_index(create)? else { return Ok(()) };
        let held = TableHeld::by(self, &table)?;
        self.commit(client)?;
        self.ensure_transaction()?;
        self.fill_beside_writers(&held, (table.oid, index))?;
        self.mark_index(index, |row| (row.indisvalid, row.indcheckxmin) = (true, true))
    }

    /// Fills an index that is there for writers, once all of them know of it. If that fails, they need not maintain it any
    /// more, nor be refused for its sake.
    fn fill_beside_writers(&mut self, held: &TableHeld, (table, index): (Oid, Oid)) -> PgResult<()> {
        let filled = held.wait_for_users(LockMode::Share);
        let Err(error) = filled.and_then(|()| self.fill_gaps_of_index(table, index)) else { return Ok(()) };
        self.abort();
        self.ensure_transaction()?;
        self.mark_index(index, |row| row.indisready = false)?;
        self.commit_unanswered()?;
        Err(error)
    }

    /// DROP INDEX CONCURRENTLY.
    pub(crate) fn drop_index_concurrently(
        &mut self,
        statement: &DropStatement,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        self.check_outside("DROP INDEX CONCURRENTLY")?;
        let refuse = |what: &str| {
            let message = format!("DROP INDEX CONCURRENTLY does not support {what}");
            Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
        };
        let [target] = &statement.targets[..] else { return refuse("dropping multiple objects") };
        if statement.behavior == DropBehavior::Cascade {
            return refuse("CASCADE");
        }
        self.ensure_transaction()?;
        let access = Access::current(self)?;
        let found = match self.find_object(&access, statement.object, target) {
            Ok(address) => access.catalog().index_by_oid(address.object)?,
            Err(_) => None,
        };
        let Some(index) = found else {
            // What is not there is told in the same words, and may be no error.
            return self.drop_objects(&DropStatement { concurrently: false, ..statement.clone() });
        };
        let (address, table) = (ObjectAddress::relation(index.oid), access.relation(index.table)?);
        if table.kind == 'p' {
            let message = format!("cannot drop partitioned index \"{}\" concurrently", index.name);
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if table.class.relpersistence == 't' {
            drop(access);
            return self.drop_objects(&DropStatement { concurrently: false, ..statement.clone() });
        }
        self.check_may_drop(&access, address)?;
        drop(access);
        let held = TableHeld::by(self, &table)?;
        if Access::current(self)?.catalog().index_by_oid(index.oid)?.is_none() {
            // Somebody was faster.
            return self.drop_objects(&DropStatement { concurrently: false, ..statement.clone() });
        }
        self.try_to_drop(address)?;
        self.mark_index(index.oid, |row| row.indisvalid = false)?;
        self.next_step(client, &held)?;
        self.mark_index(index.oid, |row| (row.indisready, row.indislive) = (false, false))?;
        self.next_step(client, &held)?;
        self.drop_address(address)
    }

    /// REINDEX INDEX CONCURRENTLY and REINDEX TABLE CONCURRENTLY.
    pub(crate) fn reindex_concurrently(
        &mut self,
        kind: ReindexKind,
        name: &ObjectName,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        self.check_outside("REINDEX CONCURRENTLY")?;
        self.ensure_transaction()?;
        if matches!(kind, ReindexKind::Schema | ReindexKind::Database) {
            return self.reindex_all_concurrently(kind, name, client);
        }
        let access = Access::current(self)?;
        let found = access.relation_named(name)?;
        let indexes = match kind {
            ReindexKind::Index if found.kind == 'i' => vec![found.oid],
            ReindexKind::Table if matches!(found.kind, 'r' | 'm') => found.indexes.to_vec(),
            ReindexKind::Index | ReindexKind::Table if matches!(found.kind, 'I' | 'p') => {
                return Err(PgError::unsupported("REINDEX CONCURRENTLY of partitioned tables and indexes"));
            }
            ReindexKind::Index | ReindexKind::Table => {
                let what =
                    if kind == ReindexKind::Index { "an index" } else { "a table or materialized view" };
                let message = format!("\"{}\" is not {what}", found.name);
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
            }
            _ => return Err(PgError::unsupported("REINDEX SYSTEM")),
        };
        self.check_object_owner(&access, ObjectAddress::relation(found.oid), false)?;
        if found.oid < FIRST_NORMAL_OID {
            let message = "cannot reindex system catalogs concurrently";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        drop(access);
        for (at, index) in indexes.into_iter().enumerate() {
            if at > 0 {
                self.commit(client)?;
                self.ensure_transaction()?;
            }
            self.replace_index(index, client)?;
        }
        Ok(())
    }

    /// A schema or a database: table by table; who has gone when it is his turn is passed over.
    fn reindex_all_concurrently(
        &mut self,
        kind: ReindexKind,
        name: &ObjectName,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let tables = self.tables_to_reindex(kind, name)?;
        if tables.iter().any(|oid| *oid < FIRST_NORMAL_OID) {
            let message = "cannot reindex system catalogs concurrently, skipping all";
            self.warn(code::FEATURE_NOT_SUPPORTED, message.to_string());
        }
        for oid in tables.into_iter().filter(|oid| *oid >= FIRST_NORMAL_OID) {
            let table = Access::current(self)?.catalog().relation_by_oid(oid)?;
            let indexes = table.map_or_else(Vec::new, |table| table.indexes.to_vec());
            for index in indexes {
                self.replace_index(index, client)?;
                self.commit(client)?;
                self.ensure_transaction()?;
            }
        }
        Ok(())
    }

    /// Makes an index anew beside the old one. When both are complete, they change trees, and the old tree goes.
    fn replace_index(&mut self, index: Oid, client: &mut dyn Client) -> PgResult<()> {
        let access = Access::current(self)?;
        let Some(old) = access.catalog().index_by_oid(index)? else { return Ok(()) };
        let held = TableHeld::by(self, &*access.relation(old.table)?)?;
        drop(access);
        let access = Access::current(self)?;
        // It may have gone while the lock was waited for.
        let Some(old) = access.catalog().index_by_oid(index)? else { return Ok(()) };
        let table = access.relation(old.table)?;
        if table.class.relpersistence == 't' {
            drop(access);
            return self.rebuild_index(table.oid, index);
        }
        if old.row.indisexclusion {
            return Err(PgError::unsupported("REINDEX CONCURRENTLY of an exclusion constraint's index"));
        }
        if matches!(method_kind(old.method), Some(IndexKind::Gist) | None) {
            return Err(PgError::unsupported("REINDEX CONCURRENTLY of GiST and SP-GiST indexes"));
        }
        let mut create = parsed_index(&access, &old)?;
        (create.concurrently, create.if_not_exists) = (true, false);
        create.name = Some(Ident { name: format!("{}_ccnew", old.name).into(), pos: 0 });
        create.relation.name = name_of(&self.schema_of(&table)?, &table.name);
        drop(access);
        let made = self.make_index(&create)?;
        let new = made.ok_or_else(|| PgError::internal("no index was made in the place of another"))?;
        // Who defers a check does so in both.
        self.mark_index(new, |row| row.indimmediate = old.row.indimmediate)?;
        self.commit(client)?;
        self.ensure_transaction()?;
        self.fill_beside_writers(&held, (table.oid, new))?;
        self.exchange_trees(index, new)?;
        self.next_step(client, &held)?;
        self.mark_index(new, |row| (row.indisready, row.indislive) = (false, false))?;
        self.next_step(client, &held)?;
        self.drop_address(ObjectAddress::relation(new))
    }

    /// Writers maintain both trees, whichever index they take them for.
    fn exchange_trees(&self, old: Oid, new: Oid) -> PgResult<()> {
        let access = Access::current(self)?;
        let node = |oid: Oid| {
            let index = access.catalog().index_by_oid(oid)?;
            index.map(|index| index.node.0).ok_or_else(|| PgError::internal("an index has gone"))
        };
        let (old_node, new_node) = (node(old)?, node(new)?);
        let ddl = Ddl::new(access.store(), &access.path);
        ddl.change_relation(old, |row| row.relfilenode = new_node)?;
        ddl.change_relation(new, |row| row.relfilenode = old_node)?;
        ddl.change_index(old, |row| (row.indisvalid, row.indcheckxmin) = (true, true))
    }

    /// Makes a change visible to all, and waits until nobody goes by what was before.
    fn next_step(&mut self, client: &mut dyn Client, held: &TableHeld) -> PgResult<()> {
        self.commit(client)?;
        self.ensure_transaction()?;
        held.wait_for_users(LockMode::AccessExclusive)
    }

    /// Fails if something needs the object, before anything is done to it.
    fn try_to_drop(&self, address: ObjectAddress) -> PgResult<()> {
        self.begin_subtransaction()?;
        let outcome = self.drop_address(address);
        self.abort_subtransaction();
        outcome
    }

    fn drop_address(&self, address: ObjectAddress) -> PgResult<()> {
        assert_eq!(address.class, class::RELATION, "an index is a relation");
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        ddl.drop_objects(&[address], Behavior::Restrict).map(drop)
    }

    fn mark_index(&self, index: Oid, change: impl FnOnce(&mut PgIndex)) -> PgResult<()> {
        let access = Access::current(self)?;
        Ddl::new(access.store(), &access.path).change_index(index, change)
    }
}

fn method_kind(method: Oid) -> Option<IndexKind> {
    IndexMethod::by_oid(method).and_then(|method| method.kind())
}

/// The lock that keeps other schema changes and VACUUM away over several transactions.
struct TableHeld {
    instance: Arc<Instance>,
    backend: Arc<Backend>,
    tag: LockTag,
}

impl TableHeld {
    fn by(session: &Session, table: &Relation) -> PgResult<Self> {
        let (instance, backend) = (session.facts.instance.clone(), session.facts.backend.clone());
        let tag = LockTag::Relation { database: session.facts.database, relation: table.oid };
        let locks = instance.engine.txns().locks();
        locks.acquire(&backend, tag, LockMode::ShareUpdateExclusive, LockLife::Session, LockWait::Block)?;
        Ok(TableHeld { instance, backend, tag })
    }

    /// Waits until all have ended who use the table now in a way that conflicts with `mode`. Who comes later sees what was
    /// committed: that is durable before anybody is waited for.
    fn wait_for_users(&self, mode: LockMode) -> PgResult<()> {
        let txns = self.instance.engine.txns();
        txns.space().pool().wait_durable(self.backend.dependency())?;
        txns.locks().wait_for_holders(&self.backend, self.tag, mode)
    }
}

impl Drop for TableHeld {
    fn drop(&mut self) {
        let locks = self.instance.engine.txns().locks();
        locks.release_one(&self.backend, self.tag, LockMode::ShareUpdateExclusive);
    }
}
