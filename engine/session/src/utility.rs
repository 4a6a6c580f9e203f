//! Dispatches utility statements, which are executed directly rather than planned.

mod checkpoint;

use crate::session::Session;
use redoubt_commands::options::{self};
use redoubt_commands::{copy, ddl, table_locks, vacuum};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_routines::routine;
use redoubt_sql::tree::{
    AlterTableCommand, DiscardTarget, ObjectType, SetAction, SetStatement, TransactionStatement,
    UtilityStatement,
};
use redoubt_statement::block::{BlockState, ControlStatement, TransactionAction};
use redoubt_statement::client::Client;
use redoubt_statement::host::TransactionControl as _;
use redoubt_statement::run::BoundParams;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::not_top_level_error;

impl Session {
    /// Runs a top-level utility statement from the client, and returns its command tag.
    pub(crate) fn run_client_utility(
        &mut self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        if let UtilityStatement::Transaction(statement) = utility {
            return self.run_transaction_statement(statement);
        }
        self.transaction_block.check_not_failed()?;
        self.check_utility_read_only(utility)?;
        if matches!(
            utility,
            UtilityStatement::Vacuum(_)
                | UtilityStatement::Cluster { .. }
                | UtilityStatement::Repack(_)
                | UtilityStatement::CreateIndex(_)
        ) {
            // A row version only counts as dead once its deletion is durably committed.
            self.txns().space().pool().wait_durable(self.info.backend.last_temporary_commit_lsn())?;
        }
        // ANALYZE of a single table must not commit if that would close portals that are bound in the same pipeline.
        let has_portals = || !self.portals.is_empty() || !self.cursors.borrow().is_empty();
        match utility {
            UtilityStatement::Vacuum(vacuum)
                if vacuum.is_vacuum
                    || self.transaction_block.state() == BlockState::Idle
                        && self.info.backend.top_xid().is_none()
                        && !(vacuum.relations.len() == 1 && has_portals()) =>
            {
                vacuum::vacuum(&mut self.transaction_steps(), vacuum)?;
                return Ok(utility.command_tag());
            }
            UtilityStatement::Cluster { verbose, relation: None, .. } => {
                vacuum::cluster_all(&mut self.transaction_steps(), *verbose)?;
                return Ok(utility.command_tag());
            }
            UtilityStatement::Repack(repack) => {
                return vacuum::repack(&mut self.transaction_steps(), repack).map(|()| utility.command_tag());
            }
            UtilityStatement::AlterTable(alter) if alter.concurrently => {
                self.instance.recover_sequences()?;
                return self.run_multi_transaction_utility(utility, |s| {
                    ddl::alter_table_concurrently(&mut s.transaction_steps(), alter)
                });
            }
            UtilityStatement::CreateIndex(create) if create.concurrently => {
                return self.run_multi_transaction_utility(utility, |s| {
                    ddl::create_index_concurrently(&mut s.transaction_steps(), create)
                });
            }
            UtilityStatement::Reindex { kind, options, name }
                if ddl::ReindexOptions::read(options)?.concurrently =>
            {
                return self.run_multi_transaction_utility(utility, |s| {
                    ddl::reindex_concurrently(&mut s.transaction_steps(), *kind, name.as_ref(), options)
                });
            }
            UtilityStatement::AlterTable(alter)
                if ddl::detach_concurrently(&mut self.transaction_steps(), alter)? =>
            {
                return Ok(utility.command_tag());
            }
            UtilityStatement::Drop(drop) if drop.concurrently => {
                return self.run_multi_transaction_utility(utility, |s| {
                    ddl::drop_index_concurrently(&mut s.transaction_steps(), drop)
                });
            }
            _ => {}
        }
        self.run_bound_utility(utility, text, bound, client)
    }

    /// Rejects statements that create, alter or drop objects in a read-only transaction (`PreventCommandIfReadOnly`).
    ///
    /// # Errors
    /// Fails with `25006` if the statement is not allowed.
    pub(crate) fn check_utility_read_only(&self, utility: &UtilityStatement) -> PgResult<()> {
        if is_non_ddl(utility) {
            return self.check_utility_in_recovery(utility);
        }
        self.tx().ensure_transaction()?;
        if !self.settings.bool(Parameter::TransactionReadOnly) {
            return Ok(());
        }
        let message = format!("cannot execute {} in a read-only transaction", utility.command_tag());
        Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// Runs a utility statement, possibly from inside a function, and returns its command tag. Statements that end
    /// transactions are not handled here.
    pub(crate) fn run_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.run_bound_utility(utility, text, BoundParams::default(), client)
    }

    /// Dispatches a utility statement to its implementation. `bound` has the parameter values for the query or call
    /// that it contains.
    pub(crate) fn dispatch_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        match utility {
            UtilityStatement::Object(statement) => ddl::execute_object_statement(self.tx(), statement)?,
            UtilityStatement::Copy(copy) => {
                let tag = copy::copy(self.tx(), copy, client)?;
                return self.end_command(tag);
            }
            UtilityStatement::CreateTableAs(create) => {
                let tag = ddl::create_table_as(self.tx(), create, bound, None, |execute| {
                    self.bind_query(execute, Default::default())
                })?;
                return self.end_command(tag);
            }
            UtilityStatement::Set(set) => self.run_set_statement(set)?,
            UtilityStatement::AlterSystem(set) => self.alter_system(set)?,
            UtilityStatement::Show { name } => self.show(name.as_deref(), client)?,
            UtilityStatement::Explain(explain) => self.explain(explain, text, bound, client)?,
            UtilityStatement::CreateTable(create) => ddl::create_table(self.tx(), create)?,
            UtilityStatement::CreateIndex(create) => ddl::create_index(self.tx(), create)?,
            UtilityStatement::CreatePolicy(create) => ddl::create_policy(self.tx(), create)?,
            UtilityStatement::AlterPolicy(alter) => ddl::alter_policy(self.tx(), alter)?,
            UtilityStatement::CreateTrigger(create) => ddl::create_trigger(self.tx(), create)?,
            UtilityStatement::SetConstraints { names, deferred } => {
                self.tx().set_constraints(names, *deferred)?
            }
            UtilityStatement::AlterExtension { name, action } => {
                ddl::alter_extension(self.tx(), name.as_str(), action, &|utility, text| {
                    self.run_in_script(utility, text)
                })?
            }
            UtilityStatement::CreateExtension { name, if_not_exists, options } => {
                ddl::create_extension(
                    self.tx(),
                    name.as_str(),
                    *if_not_exists,
                    options,
                    &|utility, text| self.run_in_script(utility, text),
                )?;
            }
            UtilityStatement::Truncate { relations, restart_identity, behavior } => {
                ddl::truncate(self.tx(), relations, *restart_identity, *behavior)?;
            }
            UtilityStatement::AlterTable(alter) if alter.concurrently => {
                return Err(not_top_level_error("ALTER TABLE CONCURRENTLY"));
            }
            UtilityStatement::AlterTable(alter) => {
                if alter.commands.iter().any(may_alter_sequence) {
                    self.instance.recover_sequences()?;
                }
                ddl::alter_table(self.tx(), alter)?;
            }
            UtilityStatement::CreateSchema(create) => {
                // No subcommand of CREATE SCHEMA needs its source text.
                ddl::create_schema(self.tx(), create, &mut |element| {
                    self.run_schema_element(element, client)
                })?;
            }
            UtilityStatement::ReassignOwned { roles, new_role } => {
                ddl::reassign_owned(self.tx(), roles, new_role)?
            }
            UtilityStatement::DropOwned { roles, behavior } => ddl::drop_owned(self.tx(), roles, *behavior)?,
            UtilityStatement::CreateRole { kind, name, options } => {
                ddl::create_role(self.tx(), *kind, name, options)?
            }
            UtilityStatement::AlterRole { role, options } => ddl::alter_role(self.tx(), role, options)?,
            UtilityStatement::DropRole { roles, if_exists } => ddl::drop_roles(self.tx(), roles, *if_exists)?,
            UtilityStatement::GrantRole(grant) => ddl::grant_role(self.tx(), grant)?,
            UtilityStatement::AlterGroup { group, is_add: add, members } => {
                ddl::alter_group(self.tx(), group, *add, members)?
            }
            UtilityStatement::Grant(grant) => ddl::grant(self.tx(), grant)?,
            UtilityStatement::AlterDefaultPrivileges(alter) => {
                ddl::alter_default_privileges(self.tx(), alter)?
            }
            UtilityStatement::CreateView(create) => ddl::create_view(self.tx(), create)?,
            UtilityStatement::RefreshMaterializedView { concurrently, name, with_data } => {
                ddl::refresh_materialized_view(self.tx(), name, *concurrently, *with_data)?;
            }
            UtilityStatement::Reindex { kind, options, name } => {
                ddl::reindex(self.tx(), *kind, options, name.as_ref())?;
            }
            UtilityStatement::Comment { object, target, text } => {
                ddl::comment_on(self.tx(), *object, target, text.as_deref())?;
            }
            UtilityStatement::CreateSequence(create) => ddl::create_sequence(self.tx(), create)?,
            UtilityStatement::AlterSequence(alter) => {
                // The sequence's row is copied, so its pre-logged values must be skipped first.
                self.instance.recover_sequences()?;
                ddl::alter_sequence(self.tx(), alter)?;
            }
            UtilityStatement::Drop(drop) => ddl::drop_objects(self.tx(), drop)?,
            UtilityStatement::WaitForLsn { lsn, timeout_ms } => self.wait_for_lsn(lsn, *timeout_ms)?,
            UtilityStatement::Checkpoint => self.checkpoint()?,
            UtilityStatement::Vacuum(vacuum) => vacuum::analyze_tables(self.tx(), vacuum)?,
            UtilityStatement::Cluster { verbose, relation: Some(name), index } => {
                vacuum::cluster_table(self.tx(), *verbose, name, index.as_ref())?;
            }
            UtilityStatement::Repack(repack) => vacuum::repack_in_transaction(self.tx(), repack)?,
            UtilityStatement::Cluster { relation: None, .. } => return Err(not_top_level_error("CLUSTER")),
            UtilityStatement::Rename(rename) if rename.object == ObjectType::Database => {
                ddl::rename_database(self.tx(), self, rename.target.name.last_part(), &rename.new_name)?;
            }
            UtilityStatement::CreateFunction(create) => ddl::create_function(self.tx(), create)?,
            UtilityStatement::Call(call) => self.call_procedure(call, bound, client)?,
            UtilityStatement::Do { language, body, body_offset } => {
                routine::do_block(
                    self.routine_caller(),
                    language.as_ref(),
                    body,
                    *body_offset,
                    !self.tx().may_end_transactions(),
                )?;
            }
            UtilityStatement::AlterFunction(alter) => ddl::alter_function(self.tx(), alter)?,
            UtilityStatement::Rename(rename) if is_function(rename.object) => {
                ddl::rename_function(self.tx(), rename.object, &rename.target, &rename.new_name)?;
            }
            UtilityStatement::AlterOwner { object, target, new_owner } if is_function(*object) => {
                ddl::alter_function_owner(self.tx(), *object, target, new_owner)?;
            }
            UtilityStatement::AlterObjectSchema { object, target, new_schema, .. }
                if is_function(*object) =>
            {
                ddl::move_function(self.tx(), *object, target, new_schema)?;
            }
            UtilityStatement::CreateType(create) => ddl::create_type(self.tx(), create)?,
            UtilityStatement::CreateAggregate(create) => ddl::create_aggregate(self.tx(), create)?,
            UtilityStatement::TextSearch(statement) => ddl::execute_text_search_ddl(self.tx(), statement)?,
            UtilityStatement::CreateOperator(create) => ddl::create_operator(self.tx(), create)?,
            UtilityStatement::AlterOperator { target, options } => {
                ddl::alter_operator(self.tx(), target, options)?
            }
            UtilityStatement::CollationOrOpclass(statement) => {
                ddl::execute_collation_or_opclass_ddl(self.tx(), statement)?
            }
            UtilityStatement::Load { file } => ddl::load_library(self.tx(), file)?,
            UtilityStatement::SecurityLabel { provider, object, target, label } => {
                ddl::security_label(self.tx(), provider.as_deref(), *object, target, label.as_deref())?;
            }
            UtilityStatement::CreateCast(create) => ddl::create_cast(self.tx(), create)?,
            UtilityStatement::DropCast { source, target, if_exists, behavior } => {
                ddl::drop_cast(self.tx(), source, target, *if_exists, *behavior)?;
            }
            UtilityStatement::AlterEnum(alter) => ddl::alter_enum(self.tx(), alter)?,
            UtilityStatement::CreateDomain(create) => ddl::create_domain(self.tx(), create)?,
            UtilityStatement::AlterDomain { name, command } => ddl::alter_domain(self.tx(), name, command)?,
            UtilityStatement::Rename(rename) if is_type_or_domain(rename.relation_kind) => {
                ddl::execute_type_or_domain_rename(self.tx(), rename)?
            }
            UtilityStatement::AlterOwner { object, target, new_owner } if is_type_or_domain(*object) => {
                ddl::alter_type_owner(self.tx(), *object, &target.name, new_owner)?;
            }
            UtilityStatement::AlterObjectSchema { object, target, new_schema, .. }
                if is_type_or_domain(*object) =>
            {
                ddl::move_type(self.tx(), *object, &target.name, new_schema)?;
            }
            UtilityStatement::CreateDatabase { name, options } => {
                self.instance.recover_sequences()?;
                ddl::create_database(self.tx(), self, name, options)?
            }
            UtilityStatement::AlterDatabase { name, options } => {
                ddl::alter_database(self.tx(), name, options)?
            }
            UtilityStatement::AlterDatabaseSet { name, setting } => {
                ddl::alter_database_set(self.tx(), name, setting)?
            }
            UtilityStatement::AlterRoleSet { role, database, setting } => {
                ddl::alter_role_set(self.tx(), role.as_ref(), database.as_ref(), setting)?;
            }
            UtilityStatement::DropDatabase { name, if_exists, force } => {
                ddl::drop_database(self.tx(), self, name, *if_exists, *force)?;
            }
            UtilityStatement::AlterOwner { object: ObjectType::Database, target, new_owner } => {
                ddl::alter_database_owner(self.tx(), target.name.last_part(), new_owner)?;
            }
            UtilityStatement::Rename(rename) => ddl::rename(self.tx(), rename)?,
            UtilityStatement::AlterObjectSchema { object, target, if_exists, new_schema } => {
                ddl::set_schema(self.tx(), *object, target, *if_exists, new_schema.as_str())?;
            }
            UtilityStatement::AlterOwner { object, target, new_owner } => {
                ddl::alter_owner(self.tx(), *object, target, new_owner)?;
            }
            UtilityStatement::Discard(DiscardTarget::Sequences) => self.sequences.borrow_mut().discard(),
            UtilityStatement::Discard(DiscardTarget::Plans) => self.discard_plans(),
            UtilityStatement::Discard(DiscardTarget::Temp) => {
                self.tx().ensure_transaction()?;
                ddl::discard_temporary(self.tx())?;
            }
            UtilityStatement::Discard(DiscardTarget::All) => self.discard_all()?,
            UtilityStatement::Prepare { name, types, statement } => {
                self.prepare_named(name, types, statement, text)?;
            }
            UtilityStatement::Execute(execute) => {
                let tag = self.execute_named(execute, client)?;
                return self.end_command(tag);
            }
            UtilityStatement::Deallocate { name } => {
                self.deallocate(name.as_ref())?;
                return Ok(if name.is_none() { "DEALLOCATE ALL" } else { "DEALLOCATE" }.to_string());
            }
            UtilityStatement::DeclareCursor(declare) => self.declare_cursor(declare, text, bound)?,
            UtilityStatement::Fetch(fetch) => return self.end_command(self.fetch_cursor(fetch, client)?),
            UtilityStatement::ClosePortal { name } => {
                self.close_cursor(name.as_ref().map(|name| name.as_str()))?;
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
                table_locks::lock_named_tables(self.tx(), relations, *mode, *nowait)?
            }
            UtilityStatement::AlterDatabaseTablespace { name, tablespace } => {
                ddl::move_database(self.tx(), self, name, tablespace)?;
            }
            UtilityStatement::NotImplemented { statement_name: what } => {
                return Err(PgError::unsupported(what));
            }
            other => return Err(PgError::unsupported(other.command_tag())),
        }
        self.end_command(utility.command_tag())
    }

    /// Advances the command counter, so that the next statement sees what this one and its functions have written.
    fn end_command(&self, tag: String) -> PgResult<String> {
        self.txn.get().map_or(Ok(()), |txn| txn.advance_command()).map(|()| tag)
    }

    /// Runs a utility statement from an extension's script, discarding its rows.
    fn run_in_script(&self, utility: &UtilityStatement, text: &str) -> PgResult<()> {
        self.run_utility(utility, text, &mut redoubt_statement::captured_output::CapturedOutput::default())
            .map(drop)
    }

    /// Executes DISCARD PLANS.
    fn discard_plans(&self) {
        self.evict_prepared();
        self.state.discard_plans();
        self.unnamed_statement_cache.take();
    }

    /// Executes DISCARD ALL, which resets the session to its initial state.
    fn discard_all(&self) -> PgResult<()> {
        self.tx().check_outside_block("DISCARD ALL")?;
        self.close_cursor(None)?;
        self.tx().set_session_authorization(None, false)?;
        self.reset_all_settings()?;
        self.deallocate(None)?;
        self.unlisten(None)?;
        self.discard_plans();
        self.sequences.borrow_mut().discard();
        self.info.shared.engine.txns().locks().release_all_session_locks(&self.info.backend);
        self.tx().ensure_transaction()?;
        ddl::discard_temporary(self.tx())
    }

    fn run_transaction_statement(&mut self, statement: &TransactionStatement) -> PgResult<String> {
        let (control, modes) = match statement {
            TransactionStatement::Begin(modes) => {
                (ControlStatement::Begin { is_start_transaction: false }, Some(modes))
            }
            TransactionStatement::Start(modes) => {
                (ControlStatement::Begin { is_start_transaction: true }, Some(modes))
            }
            TransactionStatement::Commit { chain } => (ControlStatement::Commit { chain: *chain }, None),
            TransactionStatement::Rollback { chain } => (ControlStatement::Rollback { chain: *chain }, None),
            TransactionStatement::Savepoint(name) => (ControlStatement::Savepoint(name.as_str()), None),
            TransactionStatement::Release(name) => (ControlStatement::Release(name.as_str()), None),
            TransactionStatement::RollbackTo(name) => (ControlStatement::RollbackTo(name.as_str()), None),
            TransactionStatement::PrepareTransaction(gid)
                if self.transaction_block.is_client_transaction() && !self.is_in_failed_block() =>
            {
                return self.prepare_transaction(gid);
            }
            TransactionStatement::PrepareTransaction(_) => {
                (ControlStatement::Rollback { chain: false }, None)
            }
            TransactionStatement::CommitPrepared(name) => return self.finish_prepared(name, true),
            TransactionStatement::RollbackPrepared(name) => {
                return self.finish_prepared(name, false);
            }
        };
        let chained = matches!(
            control,
            ControlStatement::Commit { chain: true } | ControlStatement::Rollback { chain: true }
        )
        .then(|| self.current_modes());
        let outcome = self.transaction_block.apply_control_statement(control)?;
        outcome.warning.into_iter().for_each(|notice| self.emit_notice(notice));
        match outcome.action {
            TransactionAction::Nothing => {}
            TransactionAction::Start => self.tx().ensure_transaction()?,
            TransactionAction::Commit { .. } => {
                self.commit()?;
            }
            TransactionAction::Abort { .. } => {
                self.abort();
                self.info.backend.record_acknowledged_lsn(self.info.backend.nontransactional_change_lsn());
            }
            TransactionAction::StartSubtransaction(_) => {
                self.begin_subtransaction()?;
            }
            TransactionAction::Release(level) => {
                self.portals.release_savepoints(level - 1);
                while self.tx().subtransaction_depth() >= level {
                    self.commit_subtransaction();
                }
            }
            TransactionAction::RollbackTo(level) => {
                self.portals.close_since_savepoint(level);
                while self.tx().subtransaction_depth() >= level {
                    self.abort_subtransaction();
                }
                self.begin_subtransaction()?;
            }
        }
        let modes_set = modes.or(chained.as_ref()).map_or(Ok(()), |modes| self.set_modes(modes));
        // A refused BEGIN opens no block, so the error ends the transaction.
        if modes_set.is_err() && outcome.action == TransactionAction::Start {
            self.transaction_block.reset();
        }
        modes_set.map(|()| outcome.tag.to_string())
    }

    fn run_set_statement(&self, set: &SetStatement) -> PgResult<()> {
        match &set.action {
            SetAction::Value { name, values } => {
                let text = options::setting_text(self.tx(), name, values)?;
                self.change_setting(name, Some(&text), set.local)
            }
            SetAction::Default { name } | SetAction::Reset { name } => {
                self.change_setting(name, None, set.local)
            }
            SetAction::ResetAll => self.reset_all_settings(),
            SetAction::Transaction(modes) => {
                if !self.transaction_block.is_client_transaction() && self.state.modes.call_depth.get() == 0 {
                    let message = "SET TRANSACTION can only be used in transaction blocks";
                    let warning =
                        PgError::report(Severity::Warning, code::NO_ACTIVE_SQL_TRANSACTION, message);
                    self.emit_notice(warning);
                }
                self.set_modes(modes)
            }
            SetAction::SessionCharacteristics(modes) => self.set_characteristics(modes),
            SetAction::FromCurrent { name } => {
                self.change_setting(name, Some(&self.settings.show(name)?), set.local)
            }
            SetAction::TransactionSnapshot(name) => {
                self.tx().ensure_transaction()?;
                self.tx().txn_for_snapshot().import_snapshot(name, self.info.database).map_err(|error| {
                    let is_missing = error.code() == code::INVALID_PARAMETER_VALUE
                        && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F' | b'-'));
                    match is_missing && redoubt_version::Behavior::MissingSnapshotMessage.is_enabled() {
                        true => PgError::new(
                            code::UNDEFINED_OBJECT,
                            format!("snapshot \"{name}\" does not exist"),
                        ),
                        false => error,
                    }
                })
            }
        }
    }

    pub(crate) fn change_setting(&self, name: &str, text: Option<&str>, local: bool) -> PgResult<()> {
        if local
            && self.transaction_block.state() == BlockState::Idle
            && self.state.modes.call_depth.get() == 0
        {
            let message = "SET LOCAL can only be used in transaction blocks";
            let warning = PgError::report(Severity::Warning, code::NO_ACTIVE_SQL_TRANSACTION, message);
            self.emit_notice(warning);
        }
        self.assign_setting(name, text, local)
    }

    /// Assigns a setting, for SET and `set_config`.
    pub(crate) fn assign_setting(&self, name: &str, text: Option<&str>, local: bool) -> PgResult<()> {
        let parameter = Parameter::by_name(name);
        match parameter {
            Some(parameter)
                if text.is_none() && parameter.has_flag(redoubt_statement::settings::Flag::NoReset) =>
            {
                let message = format!("parameter \"{name}\" cannot be reset");
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            }
            Some(Parameter::DefaultTableAccessMethod) => {
                ddl::check_default_table_method(self.tx(), text.unwrap_or_default())?
            }
            Some(Parameter::TransactionIsolation) => return self.assign_isolation(text),
            Some(mode @ (Parameter::TransactionReadOnly | Parameter::TransactionDeferrable)) => {
                self.check_mode_setting(mode, text)?
            }
            // Start the transaction first, so that the new default only affects later transactions and not the rest of
            // this message.
            Some(Parameter::DefaultTransactionReadOnly) => self.tx().ensure_transaction()?,
            Some(Parameter::Role) => return self.tx().set_role(text, local),
            Some(Parameter::SessionAuthorization) => return self.tx().set_session_authorization(text, local),
            None => {
                self.tx().check_custom_setting_name(name)?;
                self.warn_once_about_unknown_setting(name)
            }
            _ => {}
        }
        let is_privileged = self.may_set_privileged_parameter(name)?;
        let text = text.map(|text| self.tx().canonical_setting(parameter, text)).transpose()?;
        self.settings.set(name, text.as_deref(), local, self.tx().setting_nesting_level(), is_privileged)?;
        self.check_access_mode(self.settings.bool(Parameter::TransactionReadOnly))?;
        if text.is_some() && parameter == Some(Parameter::Seed) {
            self.seed_random();
        }
        self.apply_timeouts();
        Ok(())
    }
}

/// Whether a statement does not itself create, alter or drop any object.
pub(crate) fn is_non_ddl(utility: &UtilityStatement) -> bool {
    use UtilityStatement as U;
    matches!(
        utility,
        // The statements that these run are checked when they are executed.
        U::Copy(_) | U::Explain(_) | U::Execute(_) | U::Do { .. } | U::Call(_) | U::DeclareCursor(_)
            // These only affect the session, or do not change the logical contents of tables.
            | U::Transaction(_) | U::Set(_) | U::Show { .. } | U::Prepare { .. } | U::Deallocate { .. }
            | U::Fetch(_) | U::ClosePortal { .. } | U::Lock { .. } | U::Discard(_) | U::Checkpoint
            | U::WaitForLsn { .. }
            | U::AlterSystem(_) | U::Load { .. } | U::Listen { .. } | U::Unlisten { .. } | U::Notify { .. }
            | U::SetConstraints { .. } | U::Vacuum(_) | U::Cluster { .. } | U::Repack(_) | U::Reindex { .. }
            | U::NotImplemented { .. }
    )
}

fn is_function(object: ObjectType) -> bool {
    matches!(
        object,
        ObjectType::Function | ObjectType::Procedure | ObjectType::Routine | ObjectType::Aggregate
    )
}

fn is_type_or_domain(object: ObjectType) -> bool {
    matches!(object, ObjectType::Type | ObjectType::Domain)
}

/// Whether an ALTER TABLE subcommand may alter the sequence of an identity column.
fn may_alter_sequence(command: &AlterTableCommand) -> bool {
    matches!(command, AlterTableCommand::SetIdentity { .. } | AlterTableCommand::AlterType { .. })
}
