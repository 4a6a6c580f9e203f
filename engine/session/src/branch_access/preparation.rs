//! Prepares a new branch or moment before anybody can connect to it.

use super::private_login::{local_session, maintenance_session};
use super::roles::ParentRoles;
use crate::cron::run::run_without_client;
use crate::instance::Instance;
use crate::login::read_shared_catalogs;
use redoubt_buffer::{EVENT_LOG_NODE, LOAD_HISTORY_NODE, RelKey};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::names::quote_qualified;
use redoubt_catalog::rows::{
    PgClass, PgDatabase, PgNamespace, PgStatistic, PgStatisticExtData, PgSubscription,
};
use redoubt_catalog::{CatalogView, RelKind, index_oids as index};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::branches::InitScript;
use redoubt_txn::CommitOrigin;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The stack size of the thread that runs the init script, the same as that of sessions.
const STACK_BYTES: usize = 16 << 20;
/// With `row_security` off, a statement fails if a policy would hide rows from it, and so leave them unmasked.
const SCRIPT_SETTINGS: [(&str, &str); 2] = [("application_name", "branch init"), ("row_security", "off")];

impl Instance {
    /// Removes what a new clone must not inherit, and runs its init script as the given role. `roles` is the parent's
    /// [`Instance::describe_roles`]. Blocks until the result is durable.
    ///
    /// # Errors
    /// Returns the error of the first step or statement that fails. The branch must then not be opened.
    pub fn prepare_branch(
        self: &Arc<Self>,
        roles: Option<&str>,
        init: Option<(&InitScript, Oid)>,
    ) -> PgResult<()> {
        assert!(BranchMode::current().is_some(), "only a branch or a moment is prepared");
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("prepare".into()).stack_size(STACK_BYTES);
            let running =
                thread.spawn_scoped(scope, || self.run_preparation(roles, init)).map_err(|error| {
                    PgError::new(code::INSUFFICIENT_RESOURCES, format!("could not start a thread: {error}"))
                })?;
            running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn run_preparation(
        self: &Arc<Self>,
        roles: Option<&str>,
        init: Option<(&InitScript, Oid)>,
    ) -> PgResult<()> {
        let engine = &self.shared.engine;
        // Prepared transactions go first, because they may hold any lock.
        for prepared in engine.txns().prepared_transactions() {
            engine.txns().finish_prepared(
                &prepared.gid,
                false,
                CommitOrigin::default(),
                |_| Ok(()),
                |_| (),
            )?;
        }
        for slot in engine.txns().replication_slots() {
            engine.txns().acquire_slot(&slot.definition.name, 0)?.remove()?;
        }
        if BranchMode::is_moment() {
            return Ok(());
        }
        for node in [LOAD_HISTORY_NODE, EVENT_LOG_NODE] {
            if let Some(relation) = engine.space().relation(RelKey::main(node))? {
                engine.pool().wait_durable(engine.space().truncate(&relation, 0)?)?;
            }
        }
        let databases = read_shared_catalogs(self, |catalog| catalog.scan::<PgDatabase>())?;
        let any_database =
            &databases.first().ok_or_else(|| PgError::internal("there is no database"))?.datname;
        let mut session = maintenance_session(self, any_database)?;
        session.change_catalogs(detach_subscriptions)?;
        session.commit_durably()?;
        drop(session);
        if let Some(roles) = roles {
            let roles: ParentRoles =
                serde_json::from_str(roles).map_err(|error| PgError::internal(error.to_string()))?;
            if init.is_some_and(|(_, owner)| !roles.contains(owner)) {
                return Err(PgError::new(
                    code::UNDEFINED_OBJECT,
                    "the role that runs the init script has been dropped",
                ));
            }
            roles.apply(self, any_database)?;
        }
        if let Some((script, owner)) = init {
            self.run_init_script(script, owner).map_err(|error| {
                error.context(format!("while running the init script in database \"{}\"", script.database))
            })?;
            self.rebuild_statistics(&script.database)?;
        }
        engine.pool().wait_durable(engine.txns().last_commit_lsn())
    }

    /// Runs the statements one by one, as psql does, so that the script may contain VACUUM.
    fn run_init_script(self: &Arc<Self>, script: &InitScript, owner: Oid) -> PgResult<()> {
        let at_line = |error: PgError, offset: usize| {
            let line = script.sql.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
            error.context(format!("line {line} of the init script"))
        };
        let statements = redoubt_sql::parse(&script.sql).map_err(|error| {
            let offset = error.fields().position.unwrap_or(0);
            at_line(error, offset)
        })?;
        let mut session = local_session(self, owner, &script.database, &SCRIPT_SETTINGS)?;
        for statement in statements {
            let text = script.sql[statement.text_range.clone()].trim_start();
            run_without_client(&mut session, text, "an init script")
                .map_err(|error| at_line(error, statement.text_range.end - text.len()))?;
        }
        let txns = self.shared.engine.txns();
        if session.transaction_status() != b'I' || !txns.prepared_transactions().is_empty() {
            return Err(PgError::new(
                code::ACTIVE_SQL_TRANSACTION,
                "the init script has left a transaction open",
            ));
        }
        self.shared.engine.pool().wait_durable(txns.last_commit_lsn())
    }

    /// Replaces the statistics of the script's database, which hold samples of the unmasked values. They are deleted
    /// first, because ANALYZE keeps those of an empty table and of a column whose target is 0.
    fn rebuild_statistics(self: &Arc<Self>, database: &str) -> PgResult<()> {
        let mut session = maintenance_session(self, database)?;
        let mut tables = Vec::new();
        session.change_catalogs(|ddl| {
            tables = table_names(ddl.catalog_view())?;
            delete_statistics(ddl)
        })?;
        session.commit_durably()?;
        if run_without_client(&mut session, "ANALYZE", "an init script").is_ok() {
            return Ok(());
        }
        // One table ends the whole statement, for example if it has a foreign partition. It stays without statistics.
        for table in tables {
            if let Err(error) =
                run_without_client(&mut session, &format!("ANALYZE {table}"), "an init script")
            {
                tracing::warn!(%error, table, "could not analyze a table after the init script");
            }
        }
        Ok(())
    }
}

/// Returns the quoted names of the tables that a plain ANALYZE processes.
fn table_names(catalog: CatalogView<'_>) -> PgResult<Vec<String>> {
    let mut classes = catalog.scan::<PgClass>()?;
    classes.retain(|class| {
        matches!(class.relkind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable)
            && !class.relpersistence.is_temporary()
    });
    let name = |class: &PgClass| {
        let schema = catalog.row_by_oid::<PgNamespace>(class.relnamespace)?;
        Ok(quote_qualified(Some(&schema.nspname), &class.relname))
    };
    classes.iter().map(name).collect()
}

/// Disables the subscriptions and makes them forget their slots, which are the parent's.
fn detach_subscriptions(ddl: &Ddl<'_>) -> PgResult<()> {
    for row in ddl.catalog_view().scan::<PgSubscription>()? {
        ddl.update_by_oid(index::SUBSCRIPTION_OID, row.oid, |row: &mut PgSubscription| {
            (row.subenabled, row.subslotname) = (false, None);
        })?;
    }
    Ok(())
}

fn delete_statistics(ddl: &Ddl<'_>) -> PgResult<()> {
    let catalog = ddl.catalog_view();
    for table in BTreeSet::from_iter(catalog.scan::<PgStatistic>()?.iter().map(|row| row.starelid)) {
        ddl.remove_all::<PgStatistic>(index::STATISTIC_RELID, &[Datum::Oid(table)])?;
    }
    for object in BTreeSet::from_iter(catalog.scan::<PgStatisticExtData>()?.iter().map(|row| row.stxoid)) {
        ddl.remove_all::<PgStatisticExtData>(index::STATISTIC_EXT_DATA, &[Datum::Oid(object)])?;
    }
    Ok(())
}
