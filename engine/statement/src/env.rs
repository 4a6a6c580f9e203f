//! The environment through which functions access the session and the catalogs during a statement.

use crate::scope::StatementScope;
use crate::session_info::SessionInfo;
use crate::settings::{Parameter, ParameterKind};
use crate::transaction::Transaction;
use redoubt_analyze::RowSecurity;
use redoubt_analyze::properties::FunctionEffect;
use redoubt_analyze::query::Query;
use redoubt_catalog::CatalogView;
use redoubt_catalog::rows::PgExtension;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::collation::{self, Collation};
use redoubt_functions::extension::StatementCache;
use redoubt_functions::random::Prng;
use redoubt_functions::text_search::{TsDictionary, TsMapping};
use redoubt_functions::{
    CallContext, Datum, EnumValue, Env, Oid, RangeType, RegKind, RelationUse, Rows,
    Settings as FormatSettings, TupleDesc, TypeRef,
};
use redoubt_plan::{CatalogReader, PlanCatalog};
use redoubt_txn::LockMode;
use std::any::Any;
use std::sync::Arc;

/// One statement's environment.
pub struct StatementEnv<'a> {
    /// The statement's transaction.
    pub tx: Transaction<'a>,
    /// The statement's snapshot and search path.
    pub scope: &'a StatementScope<'a>,
    /// Information about the server, the database and the user.
    pub session_info: &'a SessionInfo,
    /// The view of the catalogs that the statement's functions use.
    pub catalog: CatalogView<'a>,
    /// The search path.
    pub search_path: &'a [Oid],
    /// Format settings that override the session's, such as the fixed ones used for text stored in the catalogs.
    pub formats: Option<Arc<FormatSettings>>,
    /// The relations that analysis locks in this environment.
    pub locking: RelationLocking,
}

/// Which relations analysis locks as it comes to them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RelationLocking {
    /// None: a stored definition is being read, or the caller takes the locks.
    None,
    /// Those that the text names, as a new definition needs.
    Named,
    /// Also those in views, as a statement needs that will be planned.
    All,
}

impl StatementEnv<'_> {
    /// Applies the current user's row security policies to a query.
    ///
    /// # Errors
    /// Same as [`RowSecurity::apply`].
    pub fn apply_policies(&self, query: &mut Query) -> PgResult<RowSecurity<'_>> {
        let allowed = self.tx.settings.bool(Parameter::RowSecurity);
        let mut security = RowSecurity::new(self.catalog, self, self.session_info.user_oid(), allowed);
        security.apply(query)?;
        Ok(security)
    }

    /// Calls `run` with the current search path, which reflects any `set_config` call earlier in the same statement.
    fn with_current_search_path<T>(&self, run: impl FnOnce(&StatementEnv<'_>) -> PgResult<T>) -> PgResult<T> {
        if std::ptr::eq(self.search_path, &*self.scope.search_path)
            && let Some(scope) = self.scope.with_updated_search_path()?
        {
            return run(&StatementEnv {
                scope: &scope,
                search_path: &scope.search_path,
                formats: self.formats.clone(),
                ..*self
            });
        }
        run(self)
    }

    /// Lets a procedure's last commit become durable before a function that could tell the difference, such as
    /// `pg_current_wal_lsn`. That is any volatile function whose effect is unknown.
    #[inline]
    fn wait_for_passed_commit_before(&self, call: &CallContext<'_>) -> PgResult<()> {
        let Some(txn) = self.tx.txn.get().filter(|txn| txn.has_passed_commit_in_flight()) else {
            return Ok(());
        };
        let is_unaffected = self.scope.function_properties(call.function_oid)?.is_some_and(|function| {
            !function.is_volatile() || function.effect == FunctionEffect::GeneratesNextValue
        });
        if is_unaffected { Ok(()) } else { txn.wait_for_passed_commit() }
    }

    /// Looks up an object that a value refers to, retrying with the latest catalogs if it is not found. The value may
    /// be newer than the statement's catalogs: it can come from a row that the statement waited for, or from a volatile
    /// function.
    pub fn look_up_with_latest_catalog_fallback<T>(
        &self,
        look_up: impl Fn(CatalogView<'_>) -> PgResult<Option<T>>,
    ) -> PgResult<Option<T>> {
        match look_up(self.catalog)? {
            None if self.scope.has_stale_catalogs() => {
                look_up(StatementScope::with_latest_snapshot(self.tx)?.catalog())
            }
            found => Ok(found),
        }
    }
}

impl Env for StatementEnv<'_> {
    fn settings(&self) -> Arc<FormatSettings> {
        // A `set_config` call earlier in the same statement already applies.
        match &self.formats {
            Some(formats) => formats.clone(),
            None => self.tx.settings.formats(),
        }
    }

    fn is_recreating_definition(&self) -> bool {
        self.tx.state.modes.is_recreating_definition.get()
    }

    fn transaction_timestamp_us(&self) -> i64 {
        self.session_info.transaction_timestamp_us.get()
    }

    fn statement_timestamp_us(&self) -> i64 {
        self.session_info.statement_timestamp_us
    }

    fn type_info(&self, oid: Oid) -> PgResult<Option<TypeRef>> {
        self.look_up_with_latest_catalog_fallback(|catalog| catalog.type_info(oid))
    }

    fn collation(&self, oid: Oid) -> PgResult<Collation> {
        match oid {
            0 | collation::DEFAULT_OID => Ok(self.tx.settings.borrow().formats().collation),
            _ => self.catalog.collation(oid),
        }
    }

    fn text_search_version(&self) -> PgResult<redoubt_functions::text_search::TextSearchVersion> {
        self.catalog.text_search_version()
    }

    fn is_binary_coercible(&self, source: Oid, target: Oid) -> PgResult<bool> {
        self.catalog.is_binary_coercible(source, target)
    }

    fn composite_desc(&self, type_oid: Oid) -> PgResult<TupleDesc> {
        self.catalog.composite_desc(type_oid)
    }

    fn ts_mapping(&self, config: Oid) -> PgResult<Arc<TsMapping>> {
        self.catalog.ts_mapping(config)
    }

    fn ts_dictionary(&self, oid: Oid) -> PgResult<Arc<TsDictionary>> {
        self.catalog.ts_dictionary(oid)
    }

    fn range_type(&self, oid: Oid) -> PgResult<Option<RangeType>> {
        self.look_up_with_latest_catalog_fallback(|catalog| catalog.range_type(oid))
    }

    fn enum_by_label(&self, type_oid: Oid, label: &str) -> PgResult<Option<EnumValue>> {
        self.tx.state.modes.session_reads.record();
        let found =
            self.look_up_with_latest_catalog_fallback(|catalog| catalog.enum_by_label(type_oid, label))?;
        if found.as_ref().is_some_and(|member| self.tx.catalog.is_new_enum_label(member.oid)) {
            let message =
                format!("unsafe use of new value \"{label}\" of enum type {}", self.type_name(type_oid, -1)?);
            return Err(PgError::new(code::UNSAFE_NEW_ENUM_VALUE_USAGE, message)
                .hint("New enum values must be committed before they can be used."));
        }
        Ok(found)
    }

    fn enum_label(&self, member: Oid) -> PgResult<Option<Arc<str>>> {
        self.look_up_with_latest_catalog_fallback(|catalog| catalog.enum_label(member))
    }

    fn enum_members(&self, type_oid: Oid) -> PgResult<Vec<EnumValue>> {
        let members = self.catalog.enum_members(type_oid)?;
        Ok(members.iter().map(|row| EnumValue { oid: row.oid, sort_order: row.enumsortorder }).collect())
    }

    fn applies_replicated_row(&self) -> bool {
        self.tx.applies_replicated_row()
    }

    fn json_cast(&self, type_oid: Oid) -> PgResult<Option<(redoubt_functions::ScalarFn, Oid)>> {
        let cast = self.catalog.cast(type_oid, redoubt_functions::types::JSON)?;
        let Some(cast) = cast.filter(|cast| cast.castfunc != 0) else { return Ok(None) };
        let (view, search_path) = (self.catalog, self.search_path);
        let reader = redoubt_plan::CatalogReader { view, env: self, search_path, host: self.scope };
        reader.support_function(cast.castfunc).map(Some)
    }

    fn check_domain(&self, domain: Oid, value: &Datum) -> PgResult<()> {
        self.tx.state.modes.session_reads.record();
        self.check_domain_value(domain, value)
    }

    fn reg_lookup(&self, kind: RegKind, text: &str) -> PgResult<Option<Oid>> {
        if kind == RegKind::Class
            && let [.., schema, _] = &redoubt_catalog::regnames::split_name(text)?[..]
            && let Some(schema) = self.scope.schema_oid(schema)?
        {
            self.tx.state.modes.session_reads.record();
            self.scope.check_schema_usage(schema)?;
        }
        self.with_current_search_path(|env| {
            env.look_up_with_latest_catalog_fallback(|catalog| {
                catalog.resolve_reg_name(kind, text, env.search_path)
            })
        })
        .map_err(|error| if kind == RegKind::Type { prefer_parser_error(error, text) } else { error })
    }

    fn reg_not_found_error(&self, kind: RegKind, text: &str) -> PgError {
        self.catalog.reg_not_found_error(kind, text)
    }

    fn reg_name(&self, kind: RegKind, oid: Oid) -> PgResult<Option<String>> {
        self.with_current_search_path(|env| {
            env.look_up_with_latest_catalog_fallback(|catalog| {
                catalog.format_reg_name(kind, oid, env.search_path)
            })
        })
    }

    fn type_name(&self, oid: Oid, typmod: i32) -> PgResult<String> {
        self.format_type(oid, (typmod >= 0).then_some(typmod))
    }

    fn format_type(&self, oid: Oid, typmod: Option<i32>) -> PgResult<String> {
        self.with_current_search_path(|env| env.catalog.format_type(oid, typmod, env.search_path))
    }

    fn check_schema_usage(&self, schema: Oid, path: &[Oid]) -> PgResult<()> {
        if std::ptr::eq(path, self.search_path) { self.scope.check_schema_usage(schema) } else { Ok(()) }
    }

    fn lock_relation(&self, relation: Oid, usage: RelationUse, is_in_view: bool) -> PgResult<bool> {
        if self.locking == RelationLocking::None || self.locking == RelationLocking::Named && is_in_view {
            return Ok(false);
        }
        let mode = match usage {
            RelationUse::Read => LockMode::AccessShare,
            RelationUse::LockRows => LockMode::RowShare,
            RelationUse::Write => LockMode::RowExclusive,
        };
        let lsn_before = self.scope.catalog_lsn();
        if !self.tx.lock_relation(self.scope, relation, mode)? {
            return Ok(false);
        }
        self.scope.has_new_lock.set(true);
        Ok(self.scope.catalog_lsn() != lsn_before)
    }

    fn wait_for_row_type(&self, relation: Oid) -> PgResult<()> {
        match self.locking {
            RelationLocking::None => Ok(()),
            _ => self.tx.wait_for_row_type_changes(&[relation]).map(drop),
        }
    }

    fn real_parameter(&self, name: &str) -> PgResult<f64> {
        let parameter =
            Parameter::by_name(name).ok_or_else(|| PgError::internal(format!("no parameter {name}")))?;
        Ok(match parameter.definition().kind {
            ParameterKind::Int(..) => self.tx.settings.int(parameter) as f64,
            // An enum setting is returned as its index in the list of choices.
            ParameterKind::Enum(choices) => {
                let chosen = self.tx.settings.text(parameter);
                choices.iter().take_while(|choice| ***choice != *chosen).count() as f64
            }
            _ => self.tx.settings.real(parameter),
        })
    }

    fn text_parameter(&self, name: &str) -> PgResult<Arc<str>> {
        self.tx.state.modes.session_reads.record();
        self.tx.settings.show(name).map(Arc::from)
    }

    fn run_select(&self, context: &CallContext<'_>, text: &str) -> PgResult<(Vec<Oid>, Vec<Vec<Datum>>)> {
        self.tx.host.run_query_text(self, context, text)
    }

    fn statement_cache(&self) -> Option<&StatementCache> {
        Some(&self.scope.function_cache)
    }

    fn extension_schema(&self, extension: &str) -> PgResult<Option<String>> {
        let row = self.catalog.scan::<PgExtension>()?.into_iter().find(|row| *row.extname == *extension);
        row.map_or(Ok(None), |row| self.reg_name(RegKind::Namespace, row.extnamespace))
    }

    fn column_statistics_summary(
        &self,
        table: Oid,
        column: &str,
        inherited: bool,
    ) -> PgResult<Option<Vec<f32>>> {
        let Some(table) = self.catalog.relation_by_oid(table)? else { return Ok(None) };
        let Some(attno) = self.scope.attno_if_fully_readable(&table, column)? else { return Ok(None) };
        let facts =
            CatalogReader { view: self.catalog, env: self, search_path: self.search_path, host: self.scope };
        let of_tree = facts.inherited_stats(table.oid, attno)?.filter(|_| inherited);
        Ok(of_tree.or(facts.column_stats(table.oid, attno)?).map(|stats| stats.type_specific_stats.clone()))
    }

    fn column_gist_key(
        &self,
        table: Oid,
        column: &str,
        inherited: bool,
        symbols: &[&str],
    ) -> PgResult<Option<Vec<u8>>> {
        self.scope.column_gist_key(table, column, inherited, symbols)
    }

    fn with_rng(&self, draw: &mut dyn FnMut(&mut Prng)) {
        draw(&mut self.tx.state.random.borrow_mut());
    }

    fn check_interrupts(&self) -> PgResult<()> {
        self.session_info.backend.check_for_interrupts()
    }

    fn send_notice(&self, report: PgError) {
        self.tx.notice(report);
    }

    fn is_immutable_when_inlined(&self, expr: &dyn Any) -> PgResult<bool> {
        expr.downcast_ref().map_or(Ok(false), |expr| crate::inline::is_immutable_when_inlined(self, expr))
    }

    fn open_past_table(&self, request: &dyn Any) -> PgResult<Arc<dyn Any + Send + Sync>> {
        let request =
            request.downcast_ref().ok_or_else(|| PgError::internal("not a request for a past table"))?;
        Ok(Arc::new(self.describe_past_table(request)?))
    }

    fn as_any(&self) -> &dyn Any {
        self.session_info
    }

    fn call_session_function(
        &self,
        function: &dyn Any,
        context: &CallContext<'_>,
        args: &[Datum],
    ) -> PgResult<Datum> {
        self.wait_for_passed_commit_before(context)?;
        match function.downcast_ref::<SessionFn>() {
            Some(function) => self.with_current_search_path(|env| function(env, context, args)),
            None => Err(PgError::internal("a function of another crate was called through the session")),
        }
    }

    fn call_session_srf(
        &self,
        function: &dyn Any,
        context: &CallContext<'_>,
        args: &[Datum],
    ) -> PgResult<Rows> {
        self.wait_for_passed_commit_before(context)?;
        match function.downcast_ref::<SessionSetFn>() {
            Some(function) => self.with_current_search_path(|env| function(env, context, args)),
            None => Err(PgError::internal("a function of another crate was called through the session")),
        }
    }
}

/// A function that reads the session or the catalogs.
pub type SessionFn = fn(&StatementEnv<'_>, &CallContext<'_>, &[Datum]) -> PgResult<Datum>;

/// A set-returning function that reads the session or the catalogs.
pub type SessionSetFn = fn(&StatementEnv<'_>, &CallContext<'_>, &[Datum]) -> PgResult<Rows>;

/// Replaces the catalog's generic error for a malformed type name with the SQL parser's error, which says where the
/// problem is.
fn prefer_parser_error(error: PgError, name: &str) -> PgError {
    if error.code() != code::SYNTAX_ERROR || name.trim().is_empty() {
        return error;
    }
    let closer = redoubt_sql::parse_type_name(name).err().filter(|own| own.code() == code::SYNTAX_ERROR);
    closer.map_or(error, |own| own.context(format!("invalid type name \"{name}\"")))
}
