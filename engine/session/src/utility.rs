//! Statements that are carried out, not planned.

use crate::access::Access;
use crate::block::{Action, Control, State};
use crate::client::Client;
use crate::options::option_boolean;
use crate::portal::Bound;
use crate::session::Session;
use crate::settings::Parameter;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    DiscardTarget, IsolationLevel, ObjectType, SetAction, SetStatement, TransactionModes,
    TransactionStatement, UtilityStatement,
};

impl Session {
    /// Runs a utility statement of the client's own and gives its command tag.
    pub(crate) fn run_client_utility(
        &mut self,
        utility: &UtilityStatement,
        text: &str,
        bound: Bound<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        if let UtilityStatement::Transaction(statement) = utility {
            return self.transaction_statement(statement, client);
        }
        self.block.check_not_failed()?;
        self.check_utility_read_only(utility)?;
        match utility {
            UtilityStatement::Vacuum(vacuum) if vacuum.is_vacuum || self.check_outside("ANALYZE").is_ok() => {
                self.vacuum(vacuum, client)?;
                return Ok(utility.tag());
            }
            UtilityStatement::Cluster { verbose, relation: None, .. } => {
                self.cluster_all(*verbose, client)?;
                return Ok(utility.tag());
            }
            UtilityStatement::CreateIndex(create) if create.concurrently => {
                self.create_index_concurrently(create, client)?;
                return Ok(utility.tag());
            }
            UtilityStatement::Reindex { kind, options, name: Some(name) } if matches!(&options[..], [only] if &*only.name.name == "concurrently" && option_boolean(only)?) =>
            {
                self.reindex_concurrently(*kind, name, client)?;
                return Ok(utility.tag());
            }
            UtilityStatement::Drop(drop) if drop.concurrently => {
                self.drop_index_concurrently(drop, client)?;
                return Ok(utility.tag());
            }
            UtilityStatement::Set(set) => {
                if let Some(level) = self.isolation_in(set)? {
                    self.choose_isolation(level, false)?;
                }
            }
            _ => {}
        }
        self.run_bound_utility(utility, text, bound, client)
    }

    /// A transaction that only reads makes, changes and drops nothing (`PreventCommandIfReadOnly`).
    ///
    /// # Errors
    /// `25006`.
    fn check_utility_read_only(&self, utility: &UtilityStatement) -> PgResult<()> {
        if defines_nothing(utility) {
            return Ok(());
        }
        self.ensure_transaction()?;
        if !self.settings.bool(Parameter::TransactionReadOnly) {
            return Ok(());
        }
        let message = format!("cannot execute {} in a read-only transaction", utility.tag());
        Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// Runs a utility statement, which may be one of a function's, and gives its command tag. What ends transactions
    /// is not among them.
    pub(crate) fn run_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.run_bound_utility(utility, text, Bound::default(), client)
    }

    /// The same with values for the parameters of the query or call in it.
    pub(crate) fn run_bound_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: Bound<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.check_utility_read_only(utility)?;
        match utility {
            UtilityStatement::Copy(copy) => {
                let tag = self.copy(copy, client)?;
                self.txn().advance_command()?;
                return Ok(tag);
            }
            UtilityStatement::CreateTableAs(create) => {
                let tag = self.create_table_as(create, bound)?;
                self.txn().advance_command()?;
                return Ok(tag);
            }
            UtilityStatement::Set(set) => self.set(set)?,
            UtilityStatement::AlterSystem(set) => self.alter_system(set)?,
            UtilityStatement::Show { name } => self.show(name.as_deref(), client)?,
            UtilityStatement::Explain(explain) => self.explain(explain, bound, client)?,
            UtilityStatement::CreateTable(create) => self.create_table(create)?,
            UtilityStatement::CreateIndex(create) => self.create_index(create)?,
            UtilityStatement::CreateTrigger(create) => self.create_trigger(create)?,
            UtilityStatement::SetConstraints { names, deferred } => self.set_constraints(names, *deferred)?,
            UtilityStatement::CreateExtension { name, if_not_exists, .. } => {
                self.create_extension(name.as_str(), *if_not_exists)?;
            }
            UtilityStatement::Truncate { relations, restart_identity, behavior } => {
                self.truncate(relations, *restart_identity, *behavior)?;
            }
            UtilityStatement::AlterTable(alter) => self.alter_table(alter)?,
            UtilityStatement::CreateSchema(create) => self.create_schema(create, client)?,
            UtilityStatement::ReassignOwned { roles, new_role } => self.reassign_owned(roles, new_role)?,
            UtilityStatement::DropOwned { roles, behavior } => self.drop_owned(roles, *behavior)?,
            UtilityStatement::CreateRole { kind, name, options } => self.create_role(*kind, name, options)?,
            UtilityStatement::AlterRole { role, options } => self.alter_role(role, options)?,
            UtilityStatement::DropRole { roles, if_exists } => self.drop_roles(roles, *if_exists)?,
            UtilityStatement::GrantRole(grant) => self.grant_role(grant)?,
            UtilityStatement::AlterGroup { group, add, members } => self.alter_group(group, *add, members)?,
            UtilityStatement::Grant(grant) => self.grant(grant)?,
            UtilityStatement::AlterDefaultPrivileges(alter) => self.alter_default_privileges(alter)?,
            UtilityStatement::CreateView(create) => self.create_view(create)?,
            UtilityStatement::RefreshMaterializedView { concurrently, name, with_data } => {
                self.refresh_materialized_view(name, *concurrently, *with_data)?;
            }
            UtilityStatement::Reindex { kind, options, name } => {
                self.reindex(*kind, options, name.as_ref())?;
            }
            UtilityStatement::Comment { object, target, text } => {
                self.comment_on(*object, target, text.as_deref())?;
            }
            UtilityStatement::CreateSequence(create) => self.create_sequence(create)?,
            UtilityStatement::AlterSequence(alter) => self.alter_sequence(alter)?,
            UtilityStatement::Drop(drop) => self.drop_objects(drop)?,
            UtilityStatement::Checkpoint => self.checkpoint()?,
            UtilityStatement::Vacuum(vacuum) => self.analyze_tables(vacuum)?,
            UtilityStatement::Cluster { verbose, relation: Some(name), index } => {
                self.cluster_table(*verbose, name, index.as_ref())?;
            }
            UtilityStatement::Cluster { relation: None, .. } => return Err(not_from_inside("CLUSTER")),
            UtilityStatement::Rename(rename) if rename.object == ObjectType::Database => {
                self.rename_database(rename.target.name.last(), &rename.new_name)?;
            }
            UtilityStatement::CreateFunction(create) => self.create_function(create)?,
            UtilityStatement::Call(call) => self.call_procedure(call, bound, client)?,
            UtilityStatement::Do { language, body, body_begins } => {
                self.do_block(language.as_ref(), body, *body_begins, !self.may_end_transactions())?;
            }
            UtilityStatement::AlterFunction(alter) => self.alter_function(alter)?,
            UtilityStatement::Rename(rename) if is_function(rename.object) => {
                self.rename_function(rename.object, &rename.target, &rename.new_name)?;
            }
            UtilityStatement::AlterOwner { object, target, new_owner } if is_function(*object) => {
                self.alter_function_owner(*object, target, new_owner)?;
            }
            UtilityStatement::AlterObjectSchema { object, target, new_schema, .. }
                if is_function(*object) =>
            {
                self.move_function(*object, target, new_schema)?;
            }
            UtilityStatement::CreateType(create) => self.create_type(create)?,
            UtilityStatement::CreateAggregate(create) => self.create_aggregate(create)?,
            UtilityStatement::CreateOperator(create) => self.create_operator(create)?,
            UtilityStatement::AlterOperator { target, options } => self.alter_operator(target, options)?,
            UtilityStatement::CreateCast(create) => self.create_cast(create)?,
            UtilityStatement::DropCast { source, target, if_exists, behavior } => {
                self.drop_cast(source, target, *if_exists, *behavior)?;
            }
            UtilityStatement::AlterEnum(alter) => self.alter_enum(alter)?,
            UtilityStatement::CreateDomain(create) => self.create_domain(create)?,
            UtilityStatement::AlterDomain { name, command } => self.alter_domain(name, command)?,
            UtilityStatement::Rename(rename) if is_type(rename.relation_kind) => {
                self.rename_in_type(rename)?
            }
            UtilityStatement::AlterOwner { object, target, new_owner } if is_type(*object) => {
                self.alter_type_owner(*object, &target.name, new_owner)?;
            }
            UtilityStatement::AlterObjectSchema { object, target, new_schema, .. } if is_type(*object) => {
                self.move_type(*object, &target.name, new_schema)?;
            }
            UtilityStatement::CreateDatabase { name, options } => self.create_database(name, options)?,
            UtilityStatement::AlterDatabase { name, options } => self.alter_database(name, options)?,
            UtilityStatement::AlterDatabaseSet { name, setting } => self.alter_database_set(name, setting)?,
            UtilityStatement::AlterRoleSet { role, database, setting } => {
                self.alter_role_set(role.as_ref(), database.as_ref(), setting)?;
            }
            UtilityStatement::DropDatabase { name, if_exists, force } => {
                self.drop_database(name, *if_exists, *force)?;
            }
            UtilityStatement::AlterOwner { object: ObjectType::Database, target, new_owner } => {
                self.alter_database_owner(target.name.last(), new_owner)?;
            }
            UtilityStatement::Rename(rename) => self.rename(rename)?,
            UtilityStatement::AlterObjectSchema { object, target, if_exists, new_schema } => {
                self.set_schema(*object, target, *if_exists, new_schema.as_str())?;
            }
            UtilityStatement::AlterOwner { object, target, new_owner } => {
                self.alter_owner(*object, target, new_owner)?;
            }
            UtilityStatement::Discard(DiscardTarget::Sequences) => self.sequences.borrow_mut().discard(),
            UtilityStatement::Discard(DiscardTarget::Plans) => self.discard_plans(),
            UtilityStatement::Discard(DiscardTarget::Temp) => {
                self.ensure_transaction()?;
                self.discard_temporary()?;
            }
            UtilityStatement::Discard(DiscardTarget::All) => self.discard_all()?,
            UtilityStatement::Prepare { name, types, statement } => {
                self.prepare_named(name, types, statement, text)?;
            }
            UtilityStatement::Execute(execute) => {
                let tag = self.execute_named(execute, client)?;
                self.txn().advance_command()?;
                return Ok(tag);
            }
            UtilityStatement::Deallocate { name } => {
                self.deallocate(name.as_ref())?;
                return Ok(if name.is_none() { "DEALLOCATE ALL" } else { "DEALLOCATE" }.to_string());
            }
            UtilityStatement::DeclareCursor(declare) => self.declare_cursor(declare, text, bound)?,
            UtilityStatement::Fetch(fetch) => return self.fetch_cursor(fetch, client),
            UtilityStatement::ClosePortal { name } => {
                self.close_cursor(name.as_ref())?;
                return Ok(if name.is_none() { "CLOSE CURSOR ALL" } else { "CLOSE CURSOR" }.to_string());
            }
            UtilityStatement::Listen { channel } => self.listen(channel.as_str())?,
            UtilityStatement::Unlisten { channel } => {
                self.unlisten(channel.as_ref().map(|name| name.as_str()))?
            }
            UtilityStatement::Notify { channel, payload } => {
                self.notify(channel.as_str(), payload.as_deref().unwrap_or(""))?;
            }
            UtilityStatement::Lock { relations, mode, nowait } => {
                self.lock_named_tables(relations, *mode, *nowait)?
            }
            UtilityStatement::NotYet { what } => return Err(PgError::unsupported(what)),
            other => return Err(PgError::unsupported(other.tag())),
        }
        if self.txn.get().is_some() {
            self.txn().advance_command()?;
        }
        Ok(utility.tag())
    }

    /// Fails for what must not run inside a block or a function (`VACUUM`, `CREATE DATABASE`).
    pub(crate) fn check_outside(&self, statement: &str) -> PgResult<()> {
        if self.routines.depth.get() > 0 {
            return Err(not_from_inside(statement));
        }
        self.block.check_outside(statement)
    }

    /// DISCARD PLANS. Those of prepared statements are tested each time anyway.
    fn discard_plans(&self) {
        self.statements.take();
        self.unnamed.take();
    }

    /// DISCARD ALL: the session is as it was when it began.
    fn discard_all(&self) -> PgResult<()> {
        self.check_outside("DISCARD ALL")?;
        self.close_cursor(None)?;
        self.set_session_authorization(None, false)?;
        let level = self.setting_level();
        self.settings.reset_all(level, self.facts.superuser());
        self.apply_timeouts();
        self.deallocate(None)?;
        self.unlisten(None)?;
        self.discard_plans();
        self.sequences.borrow_mut().discard();
        self.facts.instance.engine.txns().locks().release_session(&self.facts.backend);
        self.ensure_transaction()?;
        self.discard_temporary()
    }

    fn transaction_statement(
        &mut self,
        statement: &TransactionStatement,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        let (control, modes) = match statement {
            TransactionStatement::Begin(modes) => (Control::Begin { start: false }, Some(modes)),
            TransactionStatement::Start(modes) => (Control::Begin { start: true }, Some(modes)),
            TransactionStatement::Commit { chain } => (Control::Commit { chain: *chain }, None),
            TransactionStatement::Rollback { chain } => (Control::Rollback { chain: *chain }, None),
            TransactionStatement::Savepoint(name) => (Control::Savepoint(name.as_str()), None),
            TransactionStatement::Release(name) => (Control::Release(name.as_str()), None),
            TransactionStatement::RollbackTo(name) => (Control::RollbackTo(name.as_str()), None),
            TransactionStatement::PrepareTransaction(_) if self.block.status() == b'T' => {
                self.block.reset();
                self.abort();
                let error = PgError::new(
                    code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "prepared transactions are disabled",
                );
                return Err(error.hint("Set max_prepared_transactions to a nonzero value."));
            }
            TransactionStatement::PrepareTransaction(_) => (Control::Rollback { chain: false }, None),
            TransactionStatement::CommitPrepared(name) => return self.end_prepared("COMMIT PREPARED", name),
            TransactionStatement::RollbackPrepared(name) => {
                return self.end_prepared("ROLLBACK PREPARED", name);
            }
        };
        let isolation = self.settings.text(Parameter::TransactionIsolation).to_string();
        let outcome = self.block.control(control)?;
        outcome.warning.into_iter().for_each(|notice| self.notice(notice));
        match outcome.action {
            Action::Nothing => {}
            Action::Start => self.ensure_transaction()?,
            Action::Commit { chain } => {
                self.commit(client)?;
                self.chain(chain, &isolation)?;
            }
            Action::Abort { chain } => {
                self.abort();
                client.hold_until(self.facts.backend.permanent());
                self.chain(chain, &isolation)?;
            }
            Action::Push(_) => {
                self.begin_subtransaction()?;
            }
            Action::Release(level) => {
                while self.subtransactions() >= level {
                    self.commit_subtransaction();
                }
            }
            Action::RollbackTo(level) => {
                while self.subtransactions() >= level {
                    self.abort_subtransaction();
                }
                self.begin_subtransaction()?;
            }
        }
        if let Some(modes) = modes {
            if let Some(level) = modes.isolation {
                self.choose_isolation(level, true)?;
            }
            self.set_modes(modes)?;
        }
        Ok(outcome.tag.to_string())
    }

    /// No transaction can be prepared, so none is found.
    fn end_prepared(&self, statement: &str, name: &str) -> PgResult<String> {
        self.block.check_not_failed()?;
        self.check_outside(statement)?;
        let message = format!("prepared transaction with identifier \"{name}\" does not exist");
        Err(PgError::new(code::UNDEFINED_OBJECT, message))
    }

    /// Checkpoints are what this design does without: there is nothing to flush, but still not everybody may ask.
    fn checkpoint(&self) -> PgResult<()> {
        /// `pg_authid.oid` of `pg_checkpoint`.
        const PG_CHECKPOINT: Oid = 4544;
        self.ensure_transaction()?;
        if Access::current(self)?.catalog().has_privileges_of(self.facts.user_oid(), PG_CHECKPOINT)? {
            return Ok(());
        }
        let message = "must be superuser or have privileges of pg_checkpoint to do CHECKPOINT";
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
    }

    fn chain(&mut self, chain: bool, isolation: &str) -> PgResult<()> {
        if chain { self.start_like_last(isolation) } else { Ok(()) }
    }

    /// Starts a transaction that is read-only and deferrable if the last one was.
    fn start_like_last(&self, isolation: &str) -> PgResult<()> {
        let read_only = Some(self.settings.bool(Parameter::TransactionReadOnly));
        let deferrable = Some(self.settings.bool(Parameter::TransactionDeferrable));
        self.start_transaction(isolation)?;
        self.set_modes(&TransactionModes { isolation: None, read_only, deferrable })
    }

    /// The isolation level that a SET asks for, if it is about that.
    fn isolation_in(&self, set: &SetStatement) -> PgResult<Option<IsolationLevel>> {
        Ok(match &set.action {
            SetAction::Transaction(modes) if self.block.status() != b'I' => modes.isolation,
            SetAction::Value { name, values }
                if Parameter::by_name(name) == Some(Parameter::TransactionIsolation) =>
            {
                Some(isolation_level(&self.setting_text(name, values)?))
            }
            _ => None,
        })
    }

    /// Gives the transaction another isolation level: one that has done nothing yet can be replaced.
    fn choose_isolation(&mut self, level: IsolationLevel, beginning: bool) -> PgResult<()> {
        if level.as_str() == &*self.settings.text(Parameter::TransactionIsolation) {
            return Ok(());
        }
        if self.txn.get().is_some_and(|txn| txn.xid_if_assigned().is_some() || txn.nesting() > 1)
            || (!beginning && self.block.depth() > 0)
        {
            return Err(too_late_for_isolation());
        }
        let Some(txn) = self.txn.take() else { return self.start_transaction(level.as_str()) };
        txn.abort();
        drop(txn);
        self.start_like_last(level.as_str())
    }

    /// BEGIN's and SET TRANSACTION's modes.
    fn set_modes(&self, modes: &TransactionModes) -> PgResult<()> {
        if let Some(level) = modes.isolation
            && level.as_str() != &*self.settings.text(Parameter::TransactionIsolation)
        {
            return Err(too_late_for_isolation());
        }
        if let Some(read_only) = modes.read_only {
            self.settings.set_fact(Parameter::TransactionReadOnly, if read_only { "on" } else { "off" });
        }
        if let Some(deferrable) = modes.deferrable {
            self.settings.set_fact(Parameter::TransactionDeferrable, if deferrable { "on" } else { "off" });
        }
        Ok(())
    }

    fn set(&self, set: &SetStatement) -> PgResult<()> {
        match &set.action {
            SetAction::Value { name, values } => {
                let text = self.setting_text(name, values)?;
                self.change_setting(name, Some(&text), set.local)
            }
            SetAction::Default { name } | SetAction::Reset { name } => {
                self.change_setting(name, None, set.local)
            }
            SetAction::ResetAll => {
                let level = self.setting_level();
                self.settings.reset_all(level, self.facts.superuser());
                self.apply_timeouts();
                Ok(())
            }
            SetAction::Transaction(modes) => {
                if self.block.status() == b'I' {
                    let message = "SET TRANSACTION can only be used in transaction blocks";
                    let warning =
                        PgError::report(Severity::Warning, code::NO_ACTIVE_SQL_TRANSACTION, message);
                    self.notice(warning);
                    return Ok(());
                }
                self.set_modes(modes)
            }
            SetAction::SessionCharacteristics(modes) => self.set_characteristics(modes),
            SetAction::FromCurrent { name } => {
                self.change_setting(name, Some(&self.settings.show(name)?), set.local)
            }
            SetAction::TransactionSnapshot(name) => {
                self.ensure_transaction()?;
                self.txn().import_snapshot(name, self.facts.database)
            }
        }
    }

    pub(crate) fn setting_level(&self) -> u32 {
        match self.subtransactions() {
            0 if self.block.status() == b'I' => 0,
            open => open as u32 + 1,
        }
    }

    fn change_setting(&self, name: &str, text: Option<&str>, local: bool) -> PgResult<()> {
        if local && self.block.state() == State::Idle && self.routines.depth.get() == 0 {
            let message = "SET LOCAL can only be used in transaction blocks";
            let warning = PgError::report(Severity::Warning, code::NO_ACTIVE_SQL_TRANSACTION, message);
            self.notice(warning);
        }
        self.assign_setting(name, text, local)
    }

    /// What SET and `set_config` do.
    pub(crate) fn assign_setting(&self, name: &str, text: Option<&str>, local: bool) -> PgResult<()> {
        if let (Some(Parameter::TransactionIsolation), Some(level)) = (Parameter::by_name(name), text) {
            let isolation = Some(isolation_level(level));
            return self.set_modes(&TransactionModes { isolation, ..TransactionModes::default() });
        }
        match Parameter::by_name(name) {
            Some(Parameter::Role) => return self.set_role(text, local),
            Some(Parameter::SessionAuthorization) => return self.set_session_authorization(text, local),
            _ => {}
        }
        let level = self.setting_level();
        self.settings.set(name, text, local, level, self.facts.superuser())?;
        if text.is_some() && Parameter::by_name(name) == Some(Parameter::Seed) {
            self.seed_random();
        }
        self.apply_timeouts();
        Ok(())
    }

    fn set_characteristics(&self, modes: &TransactionModes) -> PgResult<()> {
        let on_off = |on: bool| if on { "on" } else { "off" };
        if let Some(level) = modes.isolation {
            self.change_setting("default_transaction_isolation", Some(level.as_str()), false)?;
        }
        if let Some(read_only) = modes.read_only {
            self.change_setting("default_transaction_read_only", Some(on_off(read_only)), false)?;
        }
        if let Some(deferrable) = modes.deferrable {
            self.change_setting("default_transaction_deferrable", Some(on_off(deferrable)), false)?;
        }
        Ok(())
    }
}

/// Whether a statement by itself makes, changes and drops no object.
pub(crate) fn defines_nothing(utility: &UtilityStatement) -> bool {
    use UtilityStatement as U;
    matches!(
        utility,
        // What these do is looked at when they do it.
        U::Copy(_) | U::Explain(_) | U::Execute(_) | U::Do { .. } | U::Call(_) | U::DeclareCursor(_)
            // These are the session's own affair, or leave what tables say as it is.
            | U::Transaction(_) | U::Set(_) | U::Show { .. } | U::Prepare { .. } | U::Deallocate { .. }
            | U::Fetch(_) | U::ClosePortal { .. } | U::Lock { .. } | U::Discard(_) | U::Checkpoint
            | U::AlterSystem(_) | U::Load { .. } | U::Listen { .. } | U::Unlisten { .. } | U::Notify { .. }
            | U::SetConstraints { .. } | U::Vacuum(_) | U::Cluster { .. } | U::Reindex { .. } | U::NotYet { .. }
    )
}

fn isolation_level(text: &str) -> IsolationLevel {
    match text.to_ascii_lowercase().as_str() {
        "repeatable read" => IsolationLevel::RepeatableRead,
        "read committed" => IsolationLevel::ReadCommitted,
        "read uncommitted" => IsolationLevel::ReadUncommitted,
        _ => IsolationLevel::Serializable,
    }
}

fn too_late_for_isolation() -> PgError {
    let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
    PgError::new(code::ACTIVE_SQL_TRANSACTION, message)
}

fn is_function(object: ObjectType) -> bool {
    matches!(
        object,
        ObjectType::Function | ObjectType::Procedure | ObjectType::Routine | ObjectType::Aggregate
    )
}

fn is_type(object: ObjectType) -> bool {
    matches!(object, ObjectType::Type | ObjectType::Domain)
}

/// The refusal of a statement that only the client itself may give, where a function or another statement does.
pub(crate) fn not_from_inside(statement: &str) -> PgError {
    let message = format!("{statement} cannot be executed from a function");
    PgError::new(code::ACTIVE_SQL_TRANSACTION, message)
}
