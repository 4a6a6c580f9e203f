//! The extended query protocol: prepared statements and portals.

use crate::eviction::SyntaxTree;
use crate::portal::{check_bind_counts, check_types_known, columns_have_formats, with_formats};
use crate::portals::{Portal, PortalState};
use crate::session::Session;
use redoubt_analyze::{Params, is_moment_unknown_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Statement, StatementKind, TransactionStatement, UtilityStatement};
use redoubt_statement::block::BlockState;
use redoubt_statement::cached_analysis::CachedAnalysis;
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::plan_cache::{CachedPlan, EvictedPlan};
use redoubt_statement::run::PlannedStatement;
use redoubt_statement::running::changes_rows;
use redoubt_statement::scope::StatementScope;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A prepared statement.
pub(crate) struct PreparedStatement {
    pub(crate) text: Arc<str>,
    /// The statement's byte range in `text`, or `None` for an empty query.
    pub(crate) text_range: Option<Range<usize>>,
    /// The parsed statement, if it is a utility statement.
    pub(crate) utility: Option<Box<Statement>>,
    /// The parsed statement, if it is plannable (not a utility statement).
    pub(crate) plannable_tree: Option<SyntaxTree>,
    /// The parameter types that the client declared. 0 means that the type is to be inferred.
    pub(crate) declared_types: Vec<Oid>,
    /// The cached plan, with the conditions under which it stays valid.
    pub(crate) cached_plan: parking_lot::Mutex<Option<Box<CachedPlan>>>,
    pub(crate) evicted_plan: parking_lot::Mutex<Option<EvictedPlan>>,
    /// Whether `evicted_plan` is set. It lets Bind skip locking `evicted_plan`.
    pub(crate) has_evicted_plan: AtomicBool,
    /// The parameter types and result columns that Describe reports. They are fixed when the statement is prepared.
    pub(crate) param_types: Arc<[Oid]>,
    pub(crate) columns: Arc<[OutputColumn]>,
    /// Whether the description is provisional, because a moment of the past is a parameter and the client has not asked
    /// for it yet. See [`crate::moment_parameters`].
    pub(crate) awaits_moment: AtomicBool,
    /// Why a statement that awaits its moment cannot be described with today's tables.
    pub(crate) describe_error: Option<PgError>,
    /// The result columns in the formats requested by the latest Bind.
    pub(crate) formatted_columns: parking_lot::Mutex<Option<Arc<[OutputColumn]>>>,
    /// When the statement was prepared, in microseconds since 2000-01-01 UTC.
    pub(crate) prepared_at_us: i64,
    /// The cached result of analysis. `None` for the unnamed statement, which is usually parsed again for each
    /// execution.
    pub(crate) analysis: Option<CachedAnalysis>,
    /// Whether the statement was created by PREPARE rather than by a Parse message.
    pub(crate) is_from_sql_prepare: bool,
    /// How many times the cached generic plan has been used.
    pub(crate) generic_plans: AtomicU64,
    /// How many times a custom plan has been made for specific parameter values.
    pub(crate) custom_plans: AtomicU64,
}

impl PreparedStatement {
    /// Creates a prepared statement that has not been described or planned yet. `is_in_text` is whether `statement` can
    /// be recovered by parsing `text` again.
    pub(crate) fn new(
        name: &str,
        text: &str,
        statement: Option<Statement>,
        is_in_text: bool,
    ) -> PreparedStatement {
        let dml = statement.as_ref().and_then(|statement| statement.kind.as_dml());
        PreparedStatement {
            text: text.into(),
            text_range: statement.as_ref().map(|statement| statement.text_range.clone()),
            utility: statement.filter(|_| dml.is_none()).map(Box::new),
            plannable_tree: dml.map(|dml| SyntaxTree::new(dml, is_in_text)),
            declared_types: Vec::new(),
            cached_plan: parking_lot::Mutex::default(),
            evicted_plan: parking_lot::Mutex::default(),
            has_evicted_plan: false.into(),
            param_types: Arc::from([]),
            columns: Arc::from([]),
            awaits_moment: false.into(),
            describe_error: None,
            formatted_columns: parking_lot::Mutex::default(),
            prepared_at_us: 0,
            analysis: (!name.is_empty()).then(CachedAnalysis::default),
            is_from_sql_prepare: false,
            generic_plans: 0.into(),
            custom_plans: 0.into(),
        }
    }

    fn columns_with_formats(&self, formats: &[i16]) -> PgResult<Arc<[OutputColumn]>> {
        if formats.is_empty() {
            return Ok(self.columns.clone());
        }
        match &mut *self.formatted_columns.lock() {
            Some(last) if columns_have_formats(last, formats) => Ok(last.clone()),
            other => Ok(other.insert(with_formats(&self.columns, formats)?).clone()),
        }
    }

    /// Whether `columns` match the result columns that were described to the client.
    pub(crate) fn matches_described_columns(&self, columns: &[OutputColumn]) -> bool {
        columns.len() == self.columns.len()
            && columns.iter().zip(&*self.columns).all(|(now, told)| {
                (now.type_oid, now.typmod) == (told.type_oid, told.typmod) && now.name == told.name
            })
    }
}

/// The parameter values of a Bind message, as sent by the client.
pub type BindValues<'a, 'v> = &'a mut dyn ExactSizeIterator<Item = Option<&'v [u8]>>;

impl Session {
    /// Handles a Parse message: prepares a statement under a name. The unnamed statement is replaced.
    ///
    /// # Errors
    /// Any error returned has already been sent to the client, and the connection must skip to Sync.
    pub fn parse(&mut self, name: &str, text: &str, types: &[Oid], client: &mut dyn Client) -> PgResult<()> {
        self.begin_message();
        let text = &*match self.to_standard_conforming_text(text) {
            Ok(text) => text,
            Err(error) => return self.finish_extended_command(Err(error), text, client),
        };
        self.report_running(text);
        let result = self.start_statement_timer().and_then(|()| self.prepare(name, text, types));
        if result.is_ok() {
            if self.may_log_statements() {
                self.log_parse(name, text);
            }
            client.parse_complete();
        } else if name.is_empty() {
            self.prepared.get_mut().remove(name);
        }
        self.finish_extended_command(result, text, client)
    }

    fn prepare(&mut self, name: &str, text: &str, types: &[Oid]) -> PgResult<()> {
        self.save_portals_before_statement()?;
        self.move_past_online_rewrites();
        self.has_unbound_parse = true;
        if name.is_empty() && self.reuse_unnamed_statement(text, types)? {
            return Ok(());
        }
        self.info.shared.metrics.count_parse();
        let mut statements = redoubt_sql::parse(text)?;
        if statements.len() > 1 {
            let message = "cannot insert multiple commands into a prepared statement";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        let statement = statements.pop();
        if self.is_in_failed_block() && !statement.as_ref().is_none_or(may_end_failed_block) {
            self.transaction_block.check_not_failed()?;
        }
        statement
            .iter()
            .flat_map(|statement| &statement.notices)
            .for_each(|notice| self.emit_notice_for_statement(notice, text));
        let has_notices = statement.as_ref().is_some_and(|statement| !statement.notices.is_empty());
        self.store_prepared(name, text, statement, types, false)?;
        if name.is_empty() && !has_notices && !self.tx().uses_hint_table() {
            let prepared = self.find_prepared(name)?;
            // Without a plan, there is no way to detect that the parameter types are out of date.
            if prepared.plannable_tree.is_some()
                || prepared.param_types.is_empty() && prepared.describe_error.is_none()
            {
                self.unnamed_statement_cache.borrow_mut().insert(text.to_string(), prepared);
            }
        }
        Ok(())
    }

    /// Reuses the unnamed statement that was last prepared from the same text. Drivers that do not name their
    /// statements send the text every time. Returns `false` if it cannot be reused, because the types differ or the
    /// plan is no longer valid.
    fn reuse_unnamed_statement(&self, text: &str, types: &[Oid]) -> PgResult<bool> {
        let known = self.unnamed_statement_cache.borrow_mut().get_mut(text).cloned();
        let Some(known) = known.filter(|known| known.declared_types == types && !self.is_in_failed_block())
        else {
            return Ok(false);
        };
        if known.plannable_tree.is_some() {
            self.tx().ensure_transaction()?;
            let is_good = match &*known.cached_plan.lock() {
                Some(cached) if cached.planned.constants_evaluated_at_us.is_some() => false,
                // Bind locks the partitions that its parameter values select.
                Some(cached) if cached.planned.reads_many_partitions() => {
                    cached.is_valid(&StatementScope::current(self.tx())?)
                }
                Some(cached) => self.tx().reuse_cached_plan(cached)?.is_some(),
                None => false,
            };
            if !is_good {
                return Ok(false);
            }
        }
        self.prepared.borrow_mut().insert(String::new(), known);
        Ok(true)
    }

    /// Prepares a statement and stores it under a name.
    ///
    /// # Errors
    /// Fails with `42P05` if the name is already in use, or if the statement is invalid.
    pub(crate) fn store_prepared(
        &self,
        name: &str,
        text: &str,
        statement: Option<Statement>,
        types: &[Oid],
        from_sql: bool,
    ) -> PgResult<()> {
        if !name.is_empty() && self.prepared.borrow().contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(PgError::new(code::DUPLICATE_PSTATEMENT, message));
        }
        // For a PREPARE inside a routine, `text` may differ from the text that was parsed.
        let is_in_text = self.state.modes.call_depth.get() == 0;
        let mut prepared = PreparedStatement {
            declared_types: types.to_vec(),
            prepared_at_us: self.info.statement_timestamp_us,
            is_from_sql_prepare: from_sql,
            ..PreparedStatement::new(name, text, statement, is_in_text)
        };
        match self.describe_new_statement(&mut prepared) {
            Err(error) if is_moment_unknown_error(&error) => self.describe_without_moment(&mut prepared)?,
            described => described?,
        }
        check_types_known(&prepared.param_types)?;
        self.prepared.borrow_mut().insert(name.to_string(), Arc::new(prepared));
        Ok(())
    }

    /// Finds a statement's parameter types and result columns, and caches its plan if it can.
    fn describe_new_statement(&self, prepared: &mut PreparedStatement) -> PgResult<()> {
        if prepared.plannable_tree.is_some() {
            self.transaction_block.check_not_failed()?;
            self.tx().ensure_transaction()?;
            let params = Params::with_inferred_types(prepared.declared_types.clone());
            (prepared.param_types, prepared.columns) =
                match self.tx().plan_for_cache(|| self.plan_prepared(prepared, &params, &[])) {
                    Ok((planned, cached)) => {
                        prepared.cached_plan = parking_lot::Mutex::new(cached.map(Box::new));
                        (planned.param_types, planned.columns)
                    }
                    // These errors belong at execution time, not at prepare time.
                    Err(error)
                        if [
                            code::INSUFFICIENT_PRIVILEGE,
                            code::DIVISION_BY_ZERO,
                            // ON CONFLICT may find its partial index once the parameters have values.
                            code::INVALID_COLUMN_REFERENCE,
                            code::NUMERIC_VALUE_OUT_OF_RANGE,
                            code::READ_ONLY_SQL_TRANSACTION,
                        ]
                        .contains(&error.code()) =>
                    {
                        self.describe_unplanned(prepared.syntax_tree()?, params.for_describe_only())?
                    }
                    Err(error) => return Err(error),
                };
        } else if let Some(statement) = &prepared.utility
            && (prepared.is_from_sql_prepare
                || !prepared.declared_types.is_empty()
                || prepared.text.contains('$'))
        {
            prepared.param_types = self.parameters_of_utility(&statement.kind, &prepared.declared_types)?;
        }
        Ok(())
    }

    /// Returns the statement's cached plan if the catalogs have not changed since it was made, and otherwise replans.
    /// The parameter types stay as they were described to the client.
    ///
    /// # Errors
    /// Fails with `0A000` if the result columns differ from those described to the client.
    pub(crate) fn revalidate_or_replan<'s>(
        &'s self,
        scope: &mut StatementScope<'s>,
        prepared: &PreparedStatement,
    ) -> PgResult<PlannedStatement> {
        if let Some(cached) = &*prepared.cached_plan.lock()
            && self.tx().revalidate_in_scope(cached, scope, || StatementScope::current(self.tx()))?
        {
            return Ok(cached.planned.clone());
        }
        // When the text is parsed again, its parameters may get different types.
        self.unnamed_statement_cache.borrow_mut().remove(&prepared.text);
        let params = Params::with_fixed_types(prepared.param_types.to_vec());
        let (planned, cached) = self.tx().plan_for_cache(|| self.plan_prepared(prepared, &params, &[]))?;
        prepared.check_columns(&planned)?;
        *prepared.cached_plan.lock() = cached.map(Box::new);
        Ok(planned)
    }

    /// Sends a RowDescription in the simple protocol, and returns the columns in the formats in which rows must be
    /// sent. In the extended protocol, Describe has already sent the description and Bind has set the formats.
    pub(crate) fn begin_result_rows(
        &self,
        columns: &Arc<[OutputColumn]>,
        client: &mut dyn Client,
    ) -> PgResult<Arc<[OutputColumn]>> {
        // The portal's formats do not apply to the statements of a routine that it calls.
        match self.portal_formats.as_ref().filter(|_| self.state.modes.call_depth.get() == 0) {
            Some(formats) => with_formats(columns, formats),
            None => {
                client.row_description(columns)?;
                Ok(columns.clone())
            }
        }
    }

    /// Handles a Bind message: creates a portal from a statement and parameter values.
    ///
    /// # Errors
    /// Same as [`Session::parse`].
    pub fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        formats: &[i16],
        values: BindValues<'_, '_>,
        result_formats: &[i16],
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let known = self.prepared.get_mut().get(statement).cloned();
        let text = known.as_ref().map_or("", |prepared| &prepared.text);
        // The transaction may begin here, so update the timestamp.
        self.begin_message();
        self.report_running(text);
        let result = self.start_statement_timer().and_then(|()| {
            let prepared =
                known.as_ref().ok_or_else(|| crate::prepared::statement_not_found_error(statement))?;
            self.make_portal(prepared, portal, statement, formats, values, result_formats)
        });
        if result.is_ok() {
            client.bind_complete();
        }
        self.finish_extended_command(result, text, client)
    }

    fn make_portal(
        &mut self,
        prepared: &Arc<PreparedStatement>,
        portal: &str,
        statement: &str,
        formats: &[i16],
        values: BindValues<'_, '_>,
        result_formats: &[i16],
    ) -> PgResult<()> {
        if portal.is_empty() {
            self.portals.close_unnamed();
        } else if self.portals.get(portal).is_some() || self.cursors.get_mut().contains_key(portal) {
            return Err(PgError::new(code::DUPLICATE_CURSOR, format!("cursor \"{portal}\" already exists")));
        }
        self.save_portals_before_statement()?;
        if prepared.awaits_moment.load(Ordering::Relaxed) {
            let values = Vec::from_iter(values);
            let described = self.describe_as_of_moment(prepared, statement, formats, &values)?;
            let values = &mut values.into_iter();
            return self.make_portal(&described, portal, statement, formats, values, result_formats);
        }
        // A statement that was just parsed keeps the columns that it was parsed with.
        if !std::mem::take(&mut self.has_unbound_parse) {
            self.move_past_online_rewrites();
        }
        check_bind_counts(statement, formats.len(), values.len(), prepared.param_types.len())?;
        let mut bound = Box::new(Portal {
            columns: prepared.columns_with_formats(result_formats)?,
            formats: if prepared.plannable_tree.is_some() { Box::default() } else { result_formats.into() },
            planned_statement: None,
            params: self.portals.take_spare_params(),
            savepoint_level: self.transaction_block.savepoint_depth(),
            state: PortalState::Bound,
            bound_at_us: self.info.statement_timestamp_us,
            sent_row_count: 0,
            snapshot: None,
            table_definitions_at_bind: None,
            statement: None,
            held_rows: None,
            name_and_params_for_log: None,
            prepared: prepared.clone(),
        });
        if self.is_in_failed_block()
            && !prepared.utility.as_deref().map_or(prepared.plannable_tree.is_none(), may_end_failed_block)
        {
            self.transaction_block.check_not_failed()?;
        }
        let has_params = !prepared.param_types.is_empty();
        if prepared.plannable_tree.is_some() || has_params {
            self.transaction_block.check_not_failed()?;
            self.tx().ensure_transaction()?;
            let mut scope = StatementScope::current(self.tx())?;
            if has_params {
                self.read_params(&scope, &prepared.param_types, formats, values, &mut bound.params)?;
            }
            if prepared.plannable_tree.is_some() {
                bound.planned_statement =
                    Some(self.plan_for_execution(&mut scope, prepared, &bound.params)?);
                bound.snapshot = Some(scope.snapshot);
            }
        }
        if self.may_log_statements() {
            let parameters = self.format_parameters_for_log(bound.bound_params())?;
            bound.name_and_params_for_log =
                Some(self.log_bind(statement, portal, &prepared.text, parameters));
        }
        if let Some(planned) =
            bound.planned_statement.take_if(|planned| !portal.is_empty() && !changes_rows(&planned.plan))
        {
            return self.bind_cursor(portal, planned, bound.params, bound.columns, &prepared.text);
        }
        self.portals.insert(portal, bound);
        Ok(())
    }

    /// Handles a Describe message for a prepared statement.
    ///
    /// # Errors
    /// Same as [`Session::parse`].
    pub fn describe_statement(&mut self, name: &str, client: &mut dyn Client) -> PgResult<()> {
        let described = self.find_prepared(name).and_then(|prepared| {
            prepared.fix_description()?;
            let columns = self.result_columns(&prepared)?;
            if u16::try_from(prepared.param_types.len()).is_err() {
                let message = "a statement with more than 65535 parameters cannot be described";
                return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
            }
            client.parameter_description(&prepared.param_types);
            describe_columns(columns.as_deref(), client)
        });
        self.finish_extended_command(described, "", client)
    }

    /// Handles a Describe message for a portal.
    ///
    /// # Errors
    /// Same as [`Session::parse`].
    pub fn describe_portal(&mut self, name: &str, client: &mut dyn Client) -> PgResult<()> {
        let described = match self.portals.get(name) {
            Some(portal) if portal.planned_statement.is_some() => {
                Some(match portal.prepared.returns_rows() {
                    true => client.send_reusable_row_description(&portal.columns),
                    false => describe_columns(None, client),
                })
            }
            _ => None,
        };
        if let Some(described) = described {
            return self.finish_extended_command(described, "", client);
        }
        let utility = self.portals.get(name).map(|portal| (portal.prepared.clone(), portal.formats.clone()));
        let columns = match utility {
            None => self.with_cursor_for_portal(name, |cursor| Some(cursor.columns.clone())),
            Some((prepared, formats)) => self
                .result_columns(&prepared)
                .and_then(|columns| columns.map(|columns| with_formats(&columns, &formats)).transpose()),
        };
        let described = columns.and_then(|columns| describe_columns(columns.as_deref(), client));
        self.finish_extended_command(described, "", client)
    }

    /// Handles a Close message for a statement or portal. Closing one that does not exist is not an error.
    ///
    /// # Errors
    /// Never fails.
    pub fn close(&mut self, statement: bool, name: &str, client: &mut dyn Client) -> PgResult<()> {
        if statement {
            self.prepared.borrow_mut().remove(name);
        } else {
            self.close_portal(name);
        }
        client.close_complete();
        Ok(())
    }

    /// Handles a Sync message: ends the batch and, outside a transaction block, its transaction.
    ///
    /// # Errors
    /// Returns only fatal errors.
    pub fn sync(&mut self, client: &mut dyn Client) -> PgResult<()> {
        self.stop_statement_timer();
        self.has_unbound_parse = false;
        let result = self.commit_implicit_transaction();
        let settled = self.finish_command(result, "", client);
        self.report_idle();
        settled
    }

    /// Like [`Session::finish_command`], but also returns the error, so that the connection skips to Sync.
    #[inline]
    pub(crate) fn finish_extended_command(
        &mut self,
        result: PgResult<()>,
        text: &str,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        result.map_err(|error| self.fail_extended_command(error, text, client))
    }

    #[cold]
    fn fail_extended_command(&mut self, error: PgError, text: &str, client: &mut dyn Client) -> PgError {
        self.stop_statement_timer();
        self.finish_command(Err(error.clone()), text, client).err().unwrap_or(error)
    }

    pub(crate) fn find_prepared(&self, name: &str) -> PgResult<Arc<PreparedStatement>> {
        self.prepared
            .borrow()
            .get(name)
            .cloned()
            .ok_or_else(|| crate::prepared::statement_not_found_error(name))
    }

    /// Whether the transaction block has failed, so that only statements that end it are accepted.
    pub fn is_in_failed_block(&self) -> bool {
        self.transaction_block.state() == BlockState::Failed
    }
}

fn may_end_failed_block(statement: &Statement) -> bool {
    use TransactionStatement::{Commit, PrepareTransaction, Rollback, RollbackTo};
    let StatementKind::Utility(utility) = &statement.kind else { return false };
    matches!(
        **utility,
        UtilityStatement::Transaction(
            Commit { .. } | Rollback { .. } | RollbackTo(_) | PrepareTransaction(_)
        )
    )
}

fn describe_columns(columns: Option<&[OutputColumn]>, client: &mut dyn Client) -> PgResult<()> {
    match columns {
        Some(columns) => client.row_description(columns)?,
        None => client.no_data(),
    }
    Ok(())
}
