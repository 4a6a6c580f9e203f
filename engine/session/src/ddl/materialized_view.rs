//! Materialized views: a view's query and a table with the rows that it had when it was last refreshed
//! (PostgreSQL's src/backend/commands/matview.c).

use super::create_table_as::new_columns;
use super::storage_options::table_options;
use super::stored_text::{canonical_query, with_analysis};
use crate::access::Access;
use crate::executor::Origin;
use crate::run::Planned;
use crate::session::Session;
use crate::vacuum::Changes;
use redoubt_access::{Direction, Heap, HeapScan, Liveness};
use redoubt_analyze::query::Query;
use redoubt_analyze::{Params, analyze_statement, references_of_query};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, NewRelation, PG_CATALOG};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::Relations;
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreateTableAs, CreateTableAsSource, DmlStatement, ObjectName};
use redoubt_txn::{Isolation, LockMode, LockWait, Txn};
use std::sync::Arc;

impl Session {
    /// CREATE MATERIALIZED VIEW; gives the command tag.
    pub(super) fn create_materialized_view(&self, create: &CreateTableAs) -> PgResult<String> {
        const TAG: &str = "CREATE MATERIALIZED VIEW";
        let into = &create.into;
        if create.if_not_exists && self.relation_is_there(into)? {
            return Ok(TAG.into());
        }
        let CreateTableAsSource::Query(raw) = &create.source else {
            return Err(PgError::internal("a materialized view has a query"));
        };
        let dml = DmlStatement::Select(raw.clone());
        let query: Query = loop {
            let access = Access::current(self)?;
            let query = with_analysis(&access, |context| analyze_statement(&dml, context))?.0;
            if !self.lock_referenced(&access, &references_of_query(&query))? {
                break query;
            }
        };
        let access = Access::current(self)?;
        let references = references_of_query(&query);
        if self.uses_temporary(&access, &references)? {
            let message = "materialized views must not use temporary tables or views";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let shown: Vec<_> = query.target_list.iter().filter(|entry| !entry.junk).collect();
        let columns =
            new_columns(&into.columns, shown.iter().map(|entry| (entry.name.clone(), entry.expr.ty())))?;
        let names: Vec<Arc<str>> = columns.iter().map(|column| column.name.clone()).collect();
        let place = self.place_for(&access, &into.name, into.persistence)?;
        let mut relation = NewRelation::new('m', place.namespace, &*place.name, self.facts.user_oid());
        relation.columns = columns;
        relation.options = table_options(None, &into.options)?;
        let text = canonical_query(&access, &query, &names)?;
        let ddl = Ddl::new(access.store(), &access.path);
        access.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
        let view = ddl.create_relation(&relation)?;
        ddl.set_view_query(view, &text, &references)?;
        drop(access);
        if !create.with_data {
            self.set_populated(view, false)?;
            return Ok(TAG.into());
        }
        Ok(format!("SELECT {}", self.refill(view)?))
    }

    /// REFRESH MATERIALIZED VIEW.
    pub(crate) fn refresh_materialized_view(
        &self,
        name: &ObjectName,
        concurrently: bool,
        with_data: bool,
    ) -> PgResult<()> {
        self.ensure_transaction()?;
        let view = self.lock_existing(
            name,
            if concurrently { LockMode::Exclusive } else { LockMode::AccessExclusive },
        )?;
        if view.kind != 'm' {
            let message = format!("\"{}\" is not a materialized view", view.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        let access = Access::current(self)?;
        self.check_owner(&access, &view)?;
        self.check_not_in_use(&view, "REFRESH MATERIALIZED VIEW")?;
        drop(access);
        if concurrently {
            self.check_concurrent_refresh(&view, with_data)?;
            return self.as_owner_of(view.oid, || self.replace_rows(&view));
        }
        self.set_populated(view.oid, with_data)?;
        if !with_data {
            return self.empty(view.oid);
        }
        self.refill(view.oid).map(|_| ())
    }

    /// Runs the query as the view's owner and puts its rows in the place of those that are there.
    fn refill(&self, view: Oid) -> PgResult<u64> {
        self.as_owner_of(view, || {
            let relation = self.current(view)?;
            let planned = self.plan_of_view(&relation)?;
            let access = Access::current(self)?;
            Ddl::new(access.store(), &access.path).replace_storage(view)?;
            let rows = self.fill_from(view, &planned, &[])?;
            self.rebuild_indexes(view)?;
            Ok(rows)
        })
    }

    fn check_concurrent_refresh(&self, view: &Relation, with_data: bool) -> PgResult<()> {
        if !view.class.relispopulated {
            let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if !with_data {
            return Err(PgError::new(
                code::SYNTAX_ERROR,
                "CONCURRENTLY and WITH NO DATA options cannot be used together",
            ));
        }
        let has_key = Access::current(self)?.catalog().indexes_of(view)?.iter().any(|index| {
            index.row.indisunique
                && index.row.indisvalid
                && index.predicate.is_none()
                && index.row.indexprs.is_none()
        });
        if has_key {
            return Ok(());
        }
        let message = format!("cannot refresh materialized view \"{}\" concurrently", self.qualified(view)?);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
            "Create a unique index with no WHERE clause on one or more columns of the materialized view.",
        ))
    }

    /// Deletes all rows and inserts the query's, so that others go on reading the old ones meanwhile.
    fn replace_rows(&self, view: &Relation) -> PgResult<()> {
        let (planned, txn) = (self.plan_of_view(view)?, self.txn());
        let heap = Access::current(self)?.open(view.oid)?.heap;
        // The lock keeps writers out, so these are all the living rows.
        let mut scan = HeapScan::new(heap.clone(), txn.latest_snapshot()?);
        let mut deleted = 0;
        if txn.isolation() != Isolation::ReadCommitted {
            refuse_unseen_refresh(&heap, txn)?;
        }
        while let Some((tid, _)) = scan.next(Direction::Forward)? {
            self.facts.backend.check_for_interrupts()?;
            heap.delete(txn, tid, LockWait::Block)?;
            deleted += 1;
        }
        let inserted = self.fill_from(view.oid, &planned, &[])?;
        txn.advance_command()?;
        let changes = Changes { inserted, deleted, ..Changes::default() };
        self.facts.instance.counters.changed((self.facts.database, view.oid), changes);
        self.current(view.oid)?.indexes.iter().try_for_each(|index| self.fill_gaps_of_index(view.oid, *index))
    }

    fn plan_of_view(&self, view: &Relation) -> PgResult<Planned> {
        let damaged = || PgError::internal(format!("materialized view \"{}\" has no query", view.name));
        let mut statements = redoubt_sql::parse(view.view_definition().ok_or_else(damaged)?)?;
        let dml = statements.pop().and_then(|statement| statement.kind.as_dml()).ok_or_else(damaged)?;
        let mut access = Access::current(self)?;
        access.path = vec![PG_CATALOG];
        let planned = self.plan_under(&access, &dml, &Params::fixed(Vec::new()), Origin::Client)?;
        self.check_privileges(&access, &planned)?;
        self.lock_tables(&access, &planned.plan)?;
        Ok(planned)
    }

    fn set_populated(&self, view: Oid, populated: bool) -> PgResult<()> {
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        ddl.change_relation(view, |row| row.relispopulated = populated)
    }

    /// Refuses to read a materialized view that has no rows yet.
    ///
    /// # Errors
    /// `55000`.
    pub(crate) fn check_populated(&self, relation: &Relation) -> PgResult<()> {
        if relation.class.relispopulated || relation.kind != 'm' {
            return Ok(());
        }
        let message = format!("materialized view \"{}\" has not been populated", relation.name);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .hint("Use the REFRESH MATERIALIZED VIEW command."))
    }
}

/// A transaction that still sees the rows from before another's refresh would see them beside its own.
fn refuse_unseen_refresh(heap: &Arc<Heap>, txn: &Txn) -> PgResult<()> {
    let mut seen = HeapScan::new(heap.clone(), txn.statement_snapshot()?);
    match seen.next(Direction::Forward)? {
        Some((tid, _)) if heap.liveness(txn, tid)? == Liveness::Dead => Err(PgError::new(
            code::T_R_SERIALIZATION_FAILURE,
            "could not serialize access due to concurrent delete",
        )),
        _ => Ok(()),
    }
}
